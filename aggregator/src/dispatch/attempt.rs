//! One member's attempt to deliver a notification or a batch of alerts. The outcomes are
//! serializable, because the member may be acting for the leader.
//!
//! Errors in an outcome end up in the replicated state, in components and in alerts, which viewers
//! can read. A receiver's response may echo its secrets, so a [`Failure`] gets only a summary.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tiercel_aggregator_config::SharedConfig;
use tiercel_alert::Text;
use tiercel_notify::{
    Archive, Batching, DeliveryError, InstrumentedNotifier, Notifier as _, Receiver as _,
    RejectedAlert, store_or_skip, store_test_alert,
};
use tiercel_panic::contain_future;
use tiercel_state::{ArchiveAlert, Notification, NotificationEvent};
use tracing::warn;

use super::crash_guard::{Crash, CrashGuard, Work};
use super::failover::Contact;
use super::feed::Feed;
use super::minimal_fallback::{Delivery, deliver};

/// The receiver settings that the leader needs in order to schedule attempts.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ReceiverSettings {
    pub(super) timeout: Duration,
    /// `None` unless the receiver is an archive.
    pub(super) batching: Option<Batching>,
    pub(super) wants_backfill: bool,
}

impl ReceiverSettings {
    /// Returns `None` if this member can't use the receiver.
    pub(super) fn find(config: &SharedConfig, receiver: &str, feed: Feed) -> Option<Self> {
        let archive = feed.archive(&config.receivers, receiver);
        let timeout = match &archive {
            Some(archive) => archive.timeout(),
            None => config.notifier(receiver)?.timeout(),
        };
        Some(Self {
            timeout,
            batching: archive.as_ref().map(|archive| archive.batching()),
            wants_backfill: archive.is_some_and(|archive| archive.wants_backfill()),
        })
    }
}

/// Why a member didn't make an attempt.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(super) enum Declined {
    #[error("cannot use this receiver; run `tiercelctl cluster doctor` for the reason")]
    Unusable,
    #[error("is not in sync with the cluster")]
    OutOfSync,
    #[error("is not responding")]
    NotResponding,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Outcome<T> {
    pub(super) result: Result<T, Failure>,
    pub(super) contact: Contact,
    /// A nonfatal error, such as a template that failed to render.
    pub(super) warning: Option<String>,
}

/// A delivered notification.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Delivered {
    /// The receiver's reference for the message.
    pub(super) reference: Option<Text>,
    /// Why the receiver got less than the full notification.
    pub(super) content_rejection: Option<String>,
}

/// The serializable form of a [`DeliveryError`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) message: String,
    pub(super) is_permanent: bool,
    pub(super) may_have_arrived: bool,
    /// The delay that the receiver requested.
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    pub(super) fn permanent(message: String) -> Self {
        Self {
            message,
            is_permanent: true,
            ..Self::default()
        }
    }

    /// Summarizes an error, and logs the full message if the summary omits anything.
    fn summarize(target: &str, error: &DeliveryError) -> Self {
        let mut message = error.summary();
        if message != error.to_string() {
            warn!(target, %error, "delivery attempt failed");
            message.push_str("; see the aggregator's log for details");
        }

        match *error {
            DeliveryError::Permanent { .. } => Self::permanent(message),
            DeliveryError::Retryable {
                after,
                may_have_arrived,
                ..
            } => Self {
                message,
                is_permanent: false,
                may_have_arrived,
                retry_after: after,
            },
        }
    }
}

impl<T> Outcome<T> {
    /// Creates an outcome that was decided without contacting the receiver.
    pub(super) fn unsent(result: Result<T, Failure>) -> Self {
        Self {
            result,
            contact: Contact::Inconclusive,
            warning: None,
        }
    }
}

pub(super) async fn notify(
    guard: &CrashGuard,
    notifier: &InstrumentedNotifier,
    notification: &Notification,
    deadline: Instant,
    suspect_content: bool,
) -> Outcome<Delivered> {
    let Delivery {
        result,
        content_rejection,
    } = deliver(guard, notifier, notification, deadline, suspect_content).await;

    // If even the minimal form of an alert is rejected, the cause may be this member's proxy or its
    // copy of a secret, so another member should make the next attempt.
    let is_rejected = matches!(result, Err(DeliveryError::Permanent { .. }));
    let contact = if is_rejected && notification.event == NotificationEvent::Alert {
        Contact::Failed
    } else {
        Contact::from_result(&result, notifier.sends(notification))
    };

    let summarize = |error| Failure::summarize(&notifier.target(), &error);
    Outcome {
        contact,
        warning: result.as_ref().ok().and_then(|_| notifier.take_warning()),
        result: result.map_err(summarize).map(|reference| Delivered {
            reference,
            content_rejection: content_rejection.map(|error| summarize(error).message),
        }),
    }
}

/// Stores a batch in the archive called `name`. A permanent failure means that the batch as a whole
/// was rejected or caused a crash.
pub(super) async fn store(
    guard: &CrashGuard,
    name: Text,
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    suspect_content: bool,
) -> Outcome<Vec<RejectedAlert>> {
    let work = match alerts {
        [] => return Outcome::unsent(Ok(Vec::new())),
        [alert] => Work::Store {
            archive: name,
            alert: alert.alert_id,
        },
        [first, .., last] => Work::StoreBatch {
            archive: name,
            entries: first.log_index..=last.log_index,
        },
    };
    let attempt = async {
        let was_sent = alerts.iter().any(|alert| archive.selects(alert));
        let result = store_or_skip(archive, alerts, suspect_content).await;
        (result, was_sent)
    };
    let (result, was_sent) = match (guard.run(work, attempt).await, alerts) {
        (Ok(finished), _) => finished,
        (Err(crash), [alert]) => (skip(archive, alert, &crash).await, true),
        (Err(crash), _) => return Outcome::unsent(Err(Failure::permanent(crash.to_string()))),
    };

    Outcome {
        contact: Contact::from_result(&result, was_sent),
        warning: result.as_ref().ok().and_then(|_| archive.take_warning()),
        result: result.map_err(|error| Failure::summarize(&archive.target(), &error)),
    }
}

/// Gives up on an alert that causes a crash, provided that the archive works without it.
async fn skip(
    archive: &dyn Archive,
    alert: &ArchiveAlert,
    crash: &Crash,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    let rejected = RejectedAlert {
        alert_id: alert.alert_id.to_string(),
        reason: crash.to_string(),
        summary: crash.to_string(),
    };
    let attempt = contain_future("test alert", store_test_alert(archive, alert, &rejected));
    attempt
        .await
        .map_err(|panicked| DeliveryError::retryable(false, panicked))??;
    Ok(vec![rejected])
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use tiercel_alert::Priority;
    use tiercel_notify::Receivers;
    use tiercel_proto::Sequence;
    use tiercel_state::{Route, Sender, UnixMillis, direct_id, internal_alert};

    use super::*;
    use crate::dispatch::failover::Failover;
    use crate::ingest::Parser;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[derive(Debug)]
    struct RejectsEverything;

    impl tiercel_notify::Receiver for RejectsEverything {
        fn target(&self) -> String {
            "test".to_owned()
        }

        fn timeout(&self) -> Duration {
            TIMEOUT
        }
    }

    impl tiercel_notify::Notifier for RejectsEverything {
        fn deliver<'a>(
            &'a self,
            _: &'a Notification,
        ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
            let source = anyhow::anyhow!("invalid routing key");
            Box::pin(async { Err(DeliveryError::Permanent { source }) })
        }

        fn sends(&self, _: &Notification) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn rejected_alert_moves_to_another_member_but_rejected_update_does_not() {
        let mut receivers = Receivers::default();
        receivers.insert_notifier("pager".to_owned(), Box::new(RejectsEverything));
        let notifier = receivers.notifier("pager").unwrap();

        let at = UnixMillis(1_795_430_034_000);
        let parser = Parser::new(Route::root("pager".into(), Vec::new()));
        let alert = internal_alert(
            tiercel_alert::InternalRule::AgentOffline,
            Priority::Critical,
            "web-1 is offline.",
            at,
        );
        let alert = parser.parse_alert(&alert, Sender::cluster()).unwrap();
        let id = direct_id(&alert, Sequence(0));
        let mut notification = Notification::for_alert(id, &alert, "pager".into(), at).unwrap();

        let (leader, follower) = (1, 2);
        for (event, next) in [
            (NotificationEvent::Alert, follower),
            (NotificationEvent::Expired, leader),
        ] {
            notification.event = event;
            let now = Instant::now();
            let outcome = notify(
                &CrashGuard::default(),
                notifier,
                &notification,
                now + TIMEOUT,
                false,
            )
            .await;
            assert!(outcome.result.unwrap_err().is_permanent);

            let mut failover = Failover::new(leader);
            failover.record(leader, outcome.contact, now);
            assert_eq!(failover.order(vec![leader, follower], true, now)[0], next);
        }
    }
}
