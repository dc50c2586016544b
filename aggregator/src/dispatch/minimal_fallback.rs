//! Falls back to a minimal notification (only the priority, the agent name and a link) when a
//! receiver rejects a notification's content, as a web application firewall does when it sees an
//! attack payload. An attacker can control that content, and must not be able to use it to block
//! notifications.

use std::time::Instant;

use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, InstrumentedNotifier, RejectionKind};
use tiercel_state::Notification;

/// The result of a delivery attempt.
pub(super) struct Delivery {
    /// The receiver's reference for the message, or the delivery error.
    pub(super) result: Result<Option<Text>, DeliveryError>,
    /// Set if the receiver rejected the full notification but accepted the minimal one.
    pub(super) content_rejection: Option<DeliveryError>,
}

/// Sends a notification, falling back to its minimal form if the receiver rejects it. Errors that
/// look like an outage, such as HTTP 500, trigger the fallback only if `suspect_content` is set.
/// The caller sets it after the notification or its receiver has failed repeatedly.
pub(super) async fn deliver(
    notifier: &InstrumentedNotifier,
    notification: &Notification,
    deadline: Instant,
    suspect_content: bool,
) -> Delivery {
    let time_left = || deadline.saturating_duration_since(Instant::now());
    let without_fallback = |result| Delivery {
        result,
        content_rejection: None,
    };

    let error = match notifier.deliver_within(time_left(), notification).await {
        Ok(reference) => return without_fallback(Ok(reference)),
        Err(error) => error,
    };
    let may_be_content_rejection = error
        .rejection_kind()
        .is_some_and(|kind| kind == RejectionKind::ClientError || suspect_content);
    let must_not_retry = notifier.is_at_most_once() && error.may_have_arrived();
    if !may_be_content_rejection || must_not_retry {
        return without_fallback(Err(error));
    }

    // If the receiver rejects the minimal form too, the content isn't the cause.
    let retry = Notification {
        possible_duplicate: notification.possible_duplicate || error.may_have_arrived(),
        ..notification.clone()
    };
    let Ok(reference) = notifier.deliver_within(time_left(), &retry.minimal()).await else {
        return without_fallback(Err(error));
    };

    // Accepting the minimal form doesn't prove that the content was the cause, since an outage may
    // have just ended or may be intermittent. Retry the full notification to be sure.
    for _ in 0..RejectionKind::retries_to_confirm(suspect_content) {
        match notifier.deliver_within(time_left(), &retry).await {
            Err(error) if error.rejection_kind().is_some() => {}
            other => return without_fallback(other),
        }
    }

    // Only the minimal form got through, so the content is the cause.
    Delivery {
        result: Ok(reference),
        content_rejection: Some(error),
    }
}
