//! Falls back to a minimal notification (only the priority, the agent name and a link) when a
//! receiver rejects a notification's content, as a web application firewall does when it sees an
//! attack payload, or when rendering the content crashes. An attacker can control that content, and
//! must not be able to use it to block notifications.

use std::time::Instant;

use tiercel_alert::Text;
use tiercel_http_client::SummarizedError;
use tiercel_notify::{DeliveryError, InstrumentedNotifier, RejectionKind, dry_run};
use tiercel_panic::contain_future;
use tiercel_state::{Content, Finding, Notification};

use super::crash_guard::{Crash, CrashGuard, Work};

/// The result of a delivery attempt.
pub(super) struct Delivery {
    /// The receiver's reference for the message, or the delivery error.
    pub(super) result: Result<Option<Text>, DeliveryError>,
    /// Why the receiver got less than the full notification.
    pub(super) content_rejection: Option<DeliveryError>,
}

/// Sends as much of a notification as can be rendered without a crash.
pub(super) async fn deliver(
    guard: &CrashGuard,
    notifier: &InstrumentedNotifier,
    notification: &Notification,
    deadline: Instant,
    suspect_content: bool,
) -> Delivery {
    // Skip the guard's bookkeeping unless an earlier attempt may have crashed its member.
    let work = Work::Notify(notification.key);
    if !notification.possible_duplicate && !guard.suspects_an_alert() {
        let attempt = send(notifier, notification, deadline, suspect_content);
        if let Ok(delivery) = contain_future(&work, attempt).await {
            return delivery;
        }
    }

    let (screened, omission) = screen(guard, notification).await;
    let attempt = send(notifier, &screened, deadline, suspect_content);
    let crash = match (guard.run(work.clone(), attempt).await, omission) {
        (Ok(delivery), None) => return delivery,
        (Ok(delivery), Some(crash)) => return Delivery::incomplete(delivery.result, crash),
        (Err(crash), _) => crash,
    };

    let minimal = notification.minimal();
    let attempt = send(notifier, &minimal, deadline, suspect_content);
    let result = match contain_future(&work, attempt).await {
        Ok(delivery) => delivery.result,
        Err(panicked) => Err(permanent(panicked)),
    };
    Delivery::incomplete(result, crash)
}

impl Delivery {
    fn incomplete(result: Result<Option<Text>, DeliveryError>, crash: Crash) -> Self {
        Self {
            result,
            content_rejection: Some(permanent(crash)),
        }
    }
}

fn permanent(crash: impl ToString) -> DeliveryError {
    DeliveryError::Permanent {
        source: SummarizedError::in_own_words(crash.to_string()).into(),
    }
}

/// Removes the alerts that can't be rendered from a notification. Also returns the reason if the
/// notification was supposed to report one of them.
async fn screen(guard: &CrashGuard, notification: &Notification) -> (Notification, Option<Crash>) {
    let mut screened = notification.clone();
    let first_finding = screened
        .incident
        .as_mut()
        .and_then(|thread| thread.first_finding.take());
    let template = screened.clone();
    let render = |finding: &Finding| {
        let alone = Notification {
            content: Content::Finding(finding.clone()),
            ..template.clone()
        };
        guard.run(
            Work::Render(finding.alert_id),
            async move { dry_run(&alone) },
        )
    };

    // A reply only borrows its subject from the thread's first alert, so it can do without it.
    if let Some((thread, finding)) = screened.incident.as_mut().zip(first_finding) {
        thread.first_finding = render(&finding).await.is_ok().then_some(finding);
    }

    let mut omission = None;
    match &mut screened.content {
        Content::Finding(finding) => {
            if let Err(crash) = render(finding).await {
                return (notification.minimal(), Some(crash));
            }
        }
        // Without an example, a finding is still listed with its rule, priority and resource.
        Content::Group(group) => {
            for spread in &mut group.spreads {
                if let Some(example) = &spread.example
                    && let Err(crash) = render(example).await
                {
                    spread.example = None;
                    omission = Some(crash);
                }
            }
        }
        Content::RateLimitSummary(_) => {}
    }

    if omission.is_some() {
        screened.key = notification.substitute_key();
    }
    (screened, omission)
}

/// Sends a notification, falling back to its minimal form if the receiver rejects it. Errors that
/// look like an outage, such as HTTP 500, trigger the fallback only if `suspect_content` is set.
/// The caller sets it after the notification or its receiver has failed repeatedly.
async fn send(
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
