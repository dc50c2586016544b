//! Decides which alerts this node sends without a quorum, and tracks their delivery.
//!
//! This module does no I/O: time is an argument, and the notifications to send are returned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_aggregator_config::NoQuorum;
use tiercel_alert::{Fingerprint, Priority, Text, Timestamp, TokenBucket};
use tiercel_proto::{AlertId, Sequence};
use tiercel_state::{Batch, Item, Numbering, StoredAlert, direct_id};

/// Rate limit for notifications. Alerts beyond it trigger notifications when there is a quorum
/// again.
const PER_MINUTE_MAX: u32 = 10;
const MINUTE: Duration = Duration::from_secs(60);

/// Delay after a failed attempt. No timer is needed, because agents keep sending their unacked
/// alerts.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// How long sent notifications are kept after the quorum returns: until agents have sent all alerts
/// from their spools.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// A notification to send.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PendingNotification {
    pub(super) receiver: Text,
    pub(super) alert_id: AlertId,
    pub(super) alert: StoredAlert,
}

/// Notifications sent without a quorum.
#[derive(Debug)]
pub(super) struct NoQuorumState {
    /// Deliveries by finding, priority and receiver: each receiver is notified once about a
    /// finding, however long the outage lasts, and again if its priority changes. The rate limit
    /// bounds the size: a day without a quorum adds at most 14,400 entries.
    notifications: BTreeMap<(Fingerprint, Priority, Text), NotificationState>,
    token_bucket: TokenBucket,
    /// The time from which the timestamps of the token bucket are counted.
    started_at: Instant,
    /// Delivered notifications since the start.
    delivered: u64,
    /// Summary that has not been reported to the cluster yet.
    unreported: Option<Summary>,
    /// When the quorum returned; `None` during an outage.
    outage_ended_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NotificationState {
    Sending,
    Delivered,
    Failed { at: Instant },
}

/// Summary of the notifications that a node sent without a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Summary {
    /// When the first notification was delivered.
    pub(super) since: Instant,
    /// When the last notification was delivered.
    pub(super) until: Instant,
    /// Number of delivered notifications.
    pub(super) messages: u64,
}

impl NoQuorumState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            notifications: BTreeMap::new(),
            token_bucket: TokenBucket::new(
                f64::from(PER_MINUTE_MAX) / MINUTE.as_secs_f64(),
                PER_MINUTE_MAX.into(),
            ),
            started_at: now,
            delivered: 0,
            unreported: None,
            outage_ended_at: None,
        }
    }

    /// Selects the notifications that this node sends by itself, because the cluster cannot commit
    /// these batches: one for each critical finding and configured receiver, within a rate limit.
    /// `alone_for` is how long this node has been without a leader.
    pub(super) fn choose<'a>(
        &mut self,
        config: &NoQuorum,
        batches: impl Iterator<Item = &'a Batch>,
        alone_for: Duration,
        now: Instant,
    ) -> Vec<PendingNotification> {
        if alone_for < config.after {
            return Vec::new();
        }

        // The outage continues: reset the timer that clears the record of sent notifications.
        self.outage_ended_at = None;

        // The token bucket enforces the rate limit. Its clock counts from `started_at`.
        let elapsed = now.saturating_duration_since(self.started_at);
        let bucket_time = Timestamp(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX));

        // A smaller priority value is more severe, so this selects critical and above.
        let critical_alerts = batches
            .flat_map(alerts)
            .filter(|(_, alert)| alert.priority <= Priority::Critical);

        let mut notifications = Vec::new();
        for (alert_id, alert) in critical_alerts {
            for target in alert.targets.iter() {
                if !config.receivers.contains(&target.receiver) {
                    continue;
                }
                let key = (alert.fingerprint, alert.priority, target.receiver.clone());
                let is_due = match self.notifications.get(&key) {
                    None => true,
                    Some(NotificationState::Sending | NotificationState::Delivered) => false,
                    Some(NotificationState::Failed { at }) => {
                        now.saturating_duration_since(*at) >= RETRY_AFTER
                    }
                };
                if is_due && self.token_bucket.take(bucket_time) {
                    self.notifications.insert(key, NotificationState::Sending);
                    notifications.push(PendingNotification {
                        receiver: target.receiver.clone(),
                        alert_id,
                        alert: alert.clone(),
                    });
                }
            }
        }
        notifications
    }

    /// Records the result of a notification.
    ///
    /// `unreported` sums up the delivered notifications, for the alert that this node raises when
    /// the cluster has a quorum again.
    pub(super) fn done(
        &mut self,
        alert: &StoredAlert,
        receiver: &Text,
        has_arrived: bool,
        now: Instant,
    ) {
        let state = if has_arrived {
            NotificationState::Delivered
        } else {
            NotificationState::Failed { at: now }
        };
        self.notifications
            .insert((alert.fingerprint, alert.priority, receiver.clone()), state);

        if has_arrived {
            self.delivered += 1;
            let unreported = self.unreported.get_or_insert(Summary {
                since: now,
                until: now,
                messages: 0,
            });
            unreported.until = now;
            unreported.messages += 1;
        }
    }

    /// Returns the number of delivered notifications since the start.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Marks receivers that were already notified about the alerts in these batches.
    pub(super) fn mark(&self, batches: &mut [Batch]) {
        if self.notifications.is_empty() {
            return;
        }

        for item in batches.iter_mut().flat_map(|batch| &mut batch.items) {
            let Item::Alert(alert) = item else { continue };
            let already_notified = |receiver: &Text| {
                let key = (alert.fingerprint, alert.priority, receiver.clone());
                self.notifications.get(&key) == Some(&NotificationState::Delivered)
            };
            if alert
                .targets
                .iter()
                .any(|target| already_notified(&target.receiver))
            {
                let mut targets = alert.targets.to_vec();
                for target in &mut targets {
                    target.already_notified = already_notified(&target.receiver);
                }
                alert.targets = Arc::from(targets);
            }
        }
    }

    /// Returns the summary to report when there is a quorum again, until [`Self::reported`] is
    /// called.
    pub(super) fn poll(
        &mut self,
        config: &NoQuorum,
        alone_for: Duration,
        now: Instant,
    ) -> Option<Summary> {
        if self.notifications.is_empty() || alone_for >= config.after {
            return None;
        }
        let outage_ended_at = *self.outage_ended_at.get_or_insert(now);
        if now.saturating_duration_since(outage_ended_at) >= REMEMBERED_FOR {
            self.notifications.clear();
        }
        self.unreported
    }

    /// Marks the summary as reported.
    pub(super) fn reported(&mut self) {
        self.unreported = None;
    }
}

/// The alerts of a batch with their IDs. Alerts without a sequence get a placeholder.
fn alerts(batch: &Batch) -> impl Iterator<Item = (AlertId, &StoredAlert)> {
    // An item can take several sequences: a range of alerts that the agent has dropped.
    let mut next_offset = 0;
    batch.items.iter().filter_map(move |item| {
        let offset = next_offset;
        next_offset += item.sequences();
        let Item::Alert(alert) = item else {
            return None;
        };

        let id = match &batch.numbering {
            Numbering::Spool {
                spool,
                generation,
                lane,
                first,
                ..
            } => AlertId {
                spool: *spool,
                generation: *generation,
                lane: *lane,
                sequence: first.plus(offset),
            },
            Numbering::Direct => direct_id(alert, Sequence(0)),
            Numbering::Activity => return None,
        };
        Some((id, alert))
    })
}

#[cfg(test)]
mod tests {
    use tiercel_alert::Alert;
    use tiercel_api::testing;
    use tiercel_state::Route;

    use super::*;
    use crate::ingest::Parser;

    const AFTER: Duration = Duration::from_secs(90);

    fn config() -> NoQuorum {
        NoQuorum {
            after: AFTER,
            receivers: vec!["pager".into()],
        }
    }

    /// A batch with a critical alert of each rule.
    fn batch(receiver: &str, rules: std::ops::Range<u64>) -> Batch {
        let parser = Parser::new(Route::root(receiver.into(), Vec::new()));
        let item = |rule: u64| {
            let mut alert = Alert::from_falco_json(&testing::falco_json(1, "web-1")).unwrap();
            alert.priority = Priority::Critical;
            alert.rule = format!("Rule {rule}").into();
            Item::Alert(parser.validate(&alert, testing::agent("web-1")).unwrap())
        };
        Batch {
            numbering: Numbering::Direct,
            items: rules.map(item).collect(),
        }
    }

    /// `config()` lets a node notify `pager` by itself after `AFTER` without a leader. `batch` has
    /// one critical finding for each number in its range. `choose` gets the time without a leader,
    /// and returns the notifications to send. `done` records the result of one.
    #[test]
    fn finding_is_sent_once_after_the_configured_time() {
        let now = Instant::now();
        let (mut state, config) = (NoQuorumState::new(now), config());
        let batch = batch("pager", 0..1);

        // The node sends nothing until it has been without a leader for `AFTER`.
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER / 2, now),
            []
        );
        let notifications = state.choose(&config, [&batch].into_iter(), AFTER, now);
        assert_eq!(
            notifications
                .iter()
                .map(|pending| &*pending.receiver)
                .collect::<Vec<_>>(),
            ["pager"]
        );
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER, now),
            [],
            "the attempt is in progress"
        );

        // A failed attempt is repeated, but only after `RETRY_AFTER`.
        let finding = &notifications[0].alert;
        let has_arrived = false;
        state.done(finding, &"pager".into(), has_arrived, now);
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER, now),
            [],
            "retried after a delay"
        );
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER, now + RETRY_AFTER),
            notifications
        );

        // A delivered notification is not repeated.
        let has_arrived = true;
        state.done(finding, &"pager".into(), has_arrived, now);
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER, now + AFTER),
            []
        );
    }

    #[test]
    fn only_critical_alerts_are_sent_to_configured_receivers() {
        let now = Instant::now();
        let (mut state, config) = (NoQuorumState::new(now), config());
        assert_eq!(
            state.choose(&config, [&batch("chat", 0..1)].into_iter(), AFTER, now),
            []
        );
        let mut harmless = batch("pager", 0..1);
        let Item::Alert(alert) = &mut harmless.items[0] else {
            unreachable!()
        };
        alert.priority = Priority::Error;
        assert_eq!(
            state.choose(&config, [&harmless].into_iter(), AFTER, now),
            []
        );
    }

    /// `config()` lets a node notify `pager` by itself after `AFTER` without a leader. `batch` has
    /// one critical finding for each number in its range. `choose` gets the time without a leader,
    /// and returns the notifications to send. `done` records the result of one.
    #[test]
    fn notifications_above_the_rate_limit_are_left_to_the_quorum() {
        let now = Instant::now();
        let (mut state, config) = (NoQuorumState::new(now), config());

        // Of 100 findings, only as many as the limit of one minute are sent and delivered.
        let mut batches = [batch("pager", 0..100)];
        let notifications = state.choose(&config, batches.iter(), AFTER, now);
        assert_eq!(notifications.len(), PER_MINUTE_MAX as usize);
        let has_arrived = true;
        for pending in &notifications {
            state.done(&pending.alert, &pending.receiver, has_arrived, now);
        }

        // A minute later, as many again are chosen. These attempts stay in progress.
        assert_eq!(
            state
                .choose(&config, batches.iter(), AFTER, now + MINUTE)
                .len(),
            PER_MINUTE_MAX as usize
        );

        // Only the delivered findings are marked. The cluster notifies about all others later.
        state.mark(&mut batches);
        let already_notified =
            |item: &Item| matches!(item, Item::Alert(alert) if alert.targets[0].already_notified);
        let already_notified = batches[0]
            .items
            .iter()
            .filter(|item| already_notified(item))
            .count();
        assert_eq!(
            already_notified, PER_MINUTE_MAX as usize,
            "attempts in progress may still fail"
        );
    }

    /// `config()` lets a node notify `pager` by itself after `AFTER` without a leader. `batch` has
    /// one critical finding for each number in its range. `choose` gets the time without a leader,
    /// and returns the notifications to send. `done` records the result of one. `poll` returns the
    /// summary of what the node has sent by itself.
    #[test]
    fn summary_is_reported_when_there_is_a_quorum() {
        let now = Instant::now();
        let (mut state, config) = (NoQuorumState::new(now), config());
        let batch = batch("pager", 0..1);

        // The node has been without a leader for `AFTER`, so it notifies the pager by itself.
        let notifications = state.choose(&config, [&batch].into_iter(), AFTER, now);
        let has_arrived = true;
        state.done(&notifications[0].alert, &"pager".into(), has_arrived, now);

        // One notification was delivered. There is no summary while the node has no leader.
        assert_eq!(state.poll(&config, AFTER, now), None);

        // The node has been without a leader for `Duration::ZERO`, so the quorum is back. The
        // summary is returned until it is marked as reported.
        let summary = Summary {
            since: now,
            until: now,
            messages: 1,
        };
        assert_eq!(state.poll(&config, Duration::ZERO, now), Some(summary));
        assert_eq!(
            state.poll(&config, Duration::ZERO, now),
            Some(summary),
            "not confirmed yet"
        );
        state.reported();
        assert_eq!(
            (state.poll(&config, Duration::ZERO, now), state.delivered()),
            (None, 1)
        );

        // After `REMEMBERED_FOR` with a quorum, the node forgets what it has sent.
        state.poll(&config, Duration::ZERO, now + REMEMBERED_FOR);
        assert_eq!(
            state.choose(&config, [&batch].into_iter(), AFTER, now + REMEMBERED_FOR),
            notifications,
            "sent again after the entry was removed"
        );
    }
}
