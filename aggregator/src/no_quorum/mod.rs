//! Notifications without a quorum: this node sends critical alerts of the agents that still reach
//! it to the configured receivers, each finding once and marked with `without_quorum`.
//!
//! Without a quorum nothing can be committed, so two separated nodes may send the same
//! notification. When there is a quorum again, the alerts are accepted as usual, their receivers
//! are marked as notified, and an alert reports what was sent.

mod state;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tiercel_aggregator_config::CurrentConfig;
use tiercel_alert::{Alert, FieldValue, Priority};
use tiercel_notify::DeliveryError;
use tiercel_raft::Cluster;
use tiercel_state::{Batch, Notification, State, StoredAlert, UnixMillis, internal_alert, rfc3339};
use tracing::{error, warn};
use uuid::Uuid;

use state::{NoQuorumState, PendingNotification, Summary};

/// Rule name of the alert that reports these notifications.
const RULE: &str = "Tiercel internal: notified without quorum";

/// Sends notifications while there is no quorum.
#[derive(Debug)]
pub struct NoQuorumNotifier {
    config: CurrentConfig,
    state: Mutex<NoQuorumState>,
}

impl NoQuorumNotifier {
    pub fn new(config: CurrentConfig) -> Self {
        Self {
            config,
            state: Mutex::new(NoQuorumState::new(Instant::now())),
        }
    }

    /// Notifies receivers about batches that cannot be committed, if this node has been without a
    /// leader for long enough. Must be called inside a tokio runtime.
    pub(crate) fn notify<'a>(
        self: &Arc<Self>,
        cluster: &Cluster,
        batches: impl Iterator<Item = &'a Batch>,
        alone_for: Duration,
    ) {
        let notifications = self.state().choose(
            &self.config.get().no_quorum,
            batches,
            alone_for,
            Instant::now(),
        );
        if notifications.is_empty() {
            return;
        }

        let now = cluster.now();
        let cluster_id = cluster.read(State::cluster_id).unwrap_or_default();
        for pending in notifications {
            tokio::spawn(self.clone().run(pending, now, cluster_id));
        }
    }

    /// Prepares batches for their commit: marks the receivers that this node has already notified
    /// without a quorum, so that the cluster does not notify them again.
    pub(crate) fn mark(&self, batches: &mut [Batch]) {
        self.state().mark(batches);
    }

    /// Returns an alert about the notifications that the cluster does not know of, once there is a
    /// quorum.
    pub(crate) fn unreported(&self, cluster: &Cluster, alone_for: Duration) -> Option<Alert> {
        let now = Instant::now();
        let summary = self
            .state()
            .poll(&self.config.get().no_quorum, alone_for, now)?;
        Some(alert(&summary, cluster, now))
    }

    /// Records that the cluster has stored the alert from [`unreported`](Self::unreported).
    pub(crate) fn reported(&self) {
        self.state().reported();
    }

    /// Returns the number of notifications that receivers got from this node without a quorum.
    pub(crate) fn delivered(&self) -> u64 {
        self.state().delivered()
    }

    /// Makes one attempt to send a notification, and records the result.
    async fn run(self: Arc<Self>, pending: PendingNotification, now: UnixMillis, cluster_id: Uuid) {
        let PendingNotification {
            receiver,
            alert_id,
            alert,
        } = pending;
        let config = self.config.get();
        let notification = Notification::about(alert_id, &alert, receiver.clone(), now);
        let (Some(notifier), Ok(notification)) = (config.notifier(&receiver), notification) else {
            error!(%receiver, rule = &*alert.rule, "failed to prepare notification without quorum");
            return;
        };

        // The key is the same on every member, so a receiver can drop the copies of other members.
        let key = key(cluster_id, &alert, &receiver);
        let notification = Notification {
            key,
            without_quorum: true,
            ..notification
        };

        // There is no claim that could expire, so the attempt needs no further deadline.
        let delivered = notifier.deliver_within(Duration::MAX, &notification).await;
        let has_arrived = match &delivered {
            Ok(_) => {
                warn!(%receiver, rule = &*alert.rule, hostname = &*alert.hostname, "sent notification without quorum");
                true
            }
            Err(error) => {
                warn!(%receiver, rule = &*alert.rule, %error, "failed to send notification without quorum");
                let may_have_arrived = matches!(
                    error,
                    DeliveryError::Retryable {
                        may_have_arrived: true,
                        ..
                    }
                );
                // With at-most-once delivery, an unknown result must not lead to a retry.
                may_have_arrived && notifier.is_at_most_once()
            }
        };

        self.state()
            .done(&alert, &receiver, has_arrived, Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, NoQuorumState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the key of a notification. It is the same on every member, so that a receiver that
/// detects duplicates by their key processes a finding only once.
fn key(cluster_id: Uuid, alert: &StoredAlert, receiver: &str) -> Uuid {
    let priority = [alert.priority.number()];
    Uuid::new_v5(
        &cluster_id,
        &[
            &alert.fingerprint.0.to_be_bytes(),
            &priority[..],
            receiver.as_bytes(),
        ]
        .concat(),
    )
}

/// The alert that reports the notifications of this node.
fn alert(summary: &Summary, cluster: &Cluster, now: Instant) -> Alert {
    let log_now = cluster.now();
    // Formats a time of the monotonic clock as the corresponding time of the log.
    let moment = |at: Instant| {
        let ago = u64::try_from(now.saturating_duration_since(at).as_millis()).unwrap_or(u64::MAX);
        rfc3339(UnixMillis(log_now.0.saturating_sub(ago)))
    };

    let node = cluster.node();
    let messages = summary.messages;
    let since = moment(summary.since);
    let until = moment(summary.until);
    let text = format!(
        "Aggregator {node} had no quorum and sent {messages} notifications about critical alerts, the first at \
         {since}, the last at {until}."
    );

    Alert {
        hostname: format!("aggregator {node}").into(),
        fields: vec![
            (
                "no_quorum.notifications".into(),
                FieldValue::Unsigned(messages),
            ),
            ("no_quorum.since".into(), FieldValue::Text(since.into())),
            ("no_quorum.until".into(), FieldValue::Text(until.into())),
        ],
        ..internal_alert(RULE, Priority::Notice, &text, log_now)
    }
}
