//! Gets a notification past a server that refuses its text, as a web firewall does with that of an
//! attack. The intruder chooses that text, and must not be able to block the receiver with it.

use std::time::Instant;

use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, InstrumentedNotifier, Refusal};
use tiercel_state::Notification;

/// What has become of a notification.
pub(super) struct Delivery {
    /// How the receiver identifies the message, or why there is none.
    pub(super) result: Result<Option<Text>, DeliveryError>,
    /// Set if the receiver has refused the notification, and accepted only its minimal form.
    pub(super) refusal: Option<DeliveryError>,
}

/// Sends a notification, and its minimal form if the server refuses it. An error that looks like an
/// outage, such as status 500, counts as a refusal only if `doubts_outage` is set, which the caller
/// does after repeated failures of this notification or of its receiver.
pub(super) async fn deliver(
    notifier: &InstrumentedNotifier,
    notification: &Notification,
    deadline: Instant,
    doubts_outage: bool,
) -> Delivery {
    let time_left = || deadline.saturating_duration_since(Instant::now());
    let whole = |result| Delivery {
        result,
        refusal: None,
    };

    let error = match notifier.deliver_within(time_left(), notification).await {
        Ok(reference) => return whole(Ok(reference)),
        Err(error) => error,
    };
    let may_be_refused = error
        .refusal()
        .is_some_and(|refusal| refusal == Refusal::OfRequest || doubts_outage);
    let must_not_repeat = notifier.is_at_most_once() && error.may_have_arrived();
    if !may_be_refused || must_not_repeat {
        return whole(Err(error));
    }

    // If the server refuses the minimal form too, the text is not the cause.
    let again = Notification {
        possible_duplicate: notification.possible_duplicate || error.may_have_arrived(),
        ..notification.clone()
    };
    let Ok(reference) = notifier.deliver_within(time_left(), &again.minimal()).await else {
        return whole(Err(error));
    };

    // The minimal form was accepted, but that does not prove that the text was the cause: an outage
    // may have just ended, or may affect only some requests. So the whole notification is tried
    // again.
    for _ in 0..Refusal::repetitions(doubts_outage) {
        match notifier.deliver_within(time_left(), &again).await {
            Err(error) if error.refusal().is_some() => {}
            other => return whole(other),
        }
    }

    // Only the minimal form has got through, so the text is the cause.
    Delivery {
        result: Ok(reference),
        refusal: Some(error),
    }
}
