//! Replicated counters, and the equations that hold between them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::{AlertOutcome, FailureReason};

/// Limit for drop reasons with a counter of their own. Agents send the reasons, so their number
/// must be bounded.
const DROP_REASONS_MAX: usize = 32;
/// Reason under which all others are counted.
const OTHER_REASONS: &str = "other";

/// The reason that agents give for skipped alerts that are not lost: a previous cluster had them.
const ACKED_BY_PREVIOUS_CLUSTER: &str = "acked_by_previous_cluster";

/// The skip reason for alerts that this cluster has already counted under other IDs.
const ACKED_UNDER_PREVIOUS_ID: &str = "acked_under_previous_id";

/// Totals since the cluster was created; equal on all replicas at the same log index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Accepted alerts, each counted once.
    pub accepted: u64,
    /// Alerts received again with the same ID.
    pub retransmitted: u64,
    /// Items that were no valid alerts.
    pub invalid: u64,
    /// Alerts dropped by agents, by reason.
    pub dropped: BTreeMap<Text, u64>,
    /// Alerts that agents skipped because a previous cluster, whose state was lost, had acked them.
    pub acked_by_previous_cluster: u64,
    /// Batches rejected because items before them were missing.
    pub gaps: u64,
    /// Batches rejected because another agent owns the spool ID.
    pub conflicts: u64,
    /// Batches rejected because the limit for spools was reached.
    pub producers_rejected: u64,
    /// Lanes of spools removed because they were inactive.
    pub producers_expired: u64,
    /// Messages with activity that were stored for an incident. They are no alerts.
    pub activity: u64,

    /// Accepted alerts whose finding was already notified within its deduplication window.
    pub duplicates: u64,
    /// Accepted alerts without a receiver.
    pub no_route: u64,
    /// Accepted alerts that triggered a notification to at least one receiver.
    pub notified: u64,
    /// Accepted alerts above the rate limit of their rule.
    pub rate_limited: u64,
    /// Accepted alerts suppressed by a silence.
    pub silenced: u64,
    /// Accepted alerts of acknowledged incidents.
    pub acknowledged: u64,
    /// Accepted alerts suppressed by an inhibition rule.
    pub inhibited: u64,
    /// Accepted alerts whose routes a time interval muted.
    pub muted: u64,
    /// Accepted alerts that were counted in an overflow incident, because their sender had no room.
    pub overflowed: u64,
    /// Source alerts of inhibition rules that inhibit nothing, because their sender had too many.
    pub inhibition_sources_dropped: u64,

    /// Pairs of alert and receiver: each notified or rate-limited alert counts once for each of its
    /// receivers. The next five counters add up to this one.
    pub routed: u64,
    /// Pairs of alert and receiver that became a notification for one finding.
    pub routed_notified: u64,
    /// Pairs of alert and receiver that went into a summary because of the rate limit of the rule.
    pub routed_rate_limited: u64,
    /// Pairs of alert and receiver that went into a summary because too many notifications were
    /// pending.
    pub routed_overflowed: u64,
    /// Pairs of alert and receiver that waited for other findings of their conversation.
    pub routed_grouped: u64,
    /// Pairs of alert and receiver whose finding was already waiting.
    pub routed_known: u64,
    /// Pairs of alert and receiver that have waited, also in a summary, and are now part of a
    /// notification.
    pub routed_sent_later: u64,
    /// Pairs of alert and receiver that a silence or a resolution has cancelled while they waited.
    pub routed_cancelled: u64,

    /// Notifications created: findings, groups and rate-limit summaries.
    pub notifications: u64,
    /// Notifications delivered.
    pub delivered: u64,
    /// Notifications failed, by reason.
    pub failed: BTreeMap<FailureReason, u64>,
    /// Messages evicted because there were too many; they are not updated any more.
    pub messages_evicted: u64,
    /// Dead letters resent.
    pub resent: u64,
    /// Dead letters evicted because there were too many.
    pub dead_letters_evicted: u64,
    /// Pending notifications cancelled by a silence.
    pub cancelled: u64,
    /// Delivery attempts.
    pub attempts: u64,
    /// Failed attempts that are retried later.
    pub retries: u64,
    /// Attempts whose result remains unknown.
    pub result_unknown: u64,
    /// Claims and completions rejected because they arrived too late.
    pub stale: u64,

    /// Incidents that have needed a decision.
    pub incidents: u64,
    /// Incidents that have expired without a decision.
    pub incidents_expired: u64,
}

impl Counters {
    pub(super) fn count_outcome(&mut self, outcome: &AlertOutcome) {
        let counter = match outcome {
            AlertOutcome::Notified { .. } => &mut self.notified,
            AlertOutcome::Duplicate { .. } => &mut self.duplicates,
            AlertOutcome::RateLimited => &mut self.rate_limited,
            AlertOutcome::NoRoute => &mut self.no_route,
            AlertOutcome::Acknowledged { .. } => &mut self.acknowledged,
            AlertOutcome::Inhibited { .. } => &mut self.inhibited,
            AlertOutcome::Silenced { .. } => &mut self.silenced,
            AlertOutcome::Muted { .. } => &mut self.muted,
        };
        *counter += 1;
    }

    /// Counts alerts that an agent skipped: as dropped, or as acked by a previous cluster.
    pub(super) fn count_skipped(&mut self, reason: &Text, count: u64) {
        if &**reason == ACKED_UNDER_PREVIOUS_ID {
            return;
        }
        if &**reason == ACKED_BY_PREVIOUS_CLUSTER {
            self.acked_by_previous_cluster = self.acked_by_previous_cluster.saturating_add(count);
            return;
        }
        let known = self.dropped.contains_key(reason) || self.dropped.len() < DROP_REASONS_MAX;
        let reason = if known {
            reason.clone()
        } else {
            OTHER_REASONS.into()
        };
        let dropped = self.dropped.entry(reason).or_default();
        *dropped = dropped.saturating_add(count);
    }

    /// Accepted alerts that triggered no notification, by outcome.
    pub fn suppressed(&self) -> [(&'static str, u64); 7] {
        [
            ("duplicate", self.duplicates),
            ("rate_limited", self.rate_limited),
            ("no_route", self.no_route),
            ("silenced", self.silenced),
            ("acknowledged", self.acknowledged),
            ("inhibited", self.inhibited),
            ("muted", self.muted),
        ]
    }

    /// Batches that were rejected, by reason.
    pub fn rejected_batches(&self) -> [(&'static str, u64); 3] {
        [
            ("gap", self.gaps),
            ("conflict", self.conflicts),
            ("too_many_producers", self.producers_rejected),
        ]
    }

    /// Pairs of alert and receiver, by outcome.
    pub fn routed_by_outcome(&self) -> [(&'static str, u64); 5] {
        [
            ("notified", self.routed_notified),
            ("rate_limited", self.routed_rate_limited),
            ("outbox_full", self.routed_overflowed),
            ("grouped", self.routed_grouped),
            ("already_pending", self.routed_known),
        ]
    }

    /// Alerts dropped by agents, for any reason.
    pub fn dropped_total(&self) -> u64 {
        self.dropped
            .values()
            .fold(0, |sum, dropped| sum.saturating_add(*dropped))
    }

    /// Failed notifications, for any reason.
    pub fn failed_total(&self) -> u64 {
        self.failed.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_acked_by_previous_cluster_are_not_dropped() {
        let mut counters = Counters::default();
        counters.count_skipped(&"acked_by_previous_cluster".into(), 3);
        counters.count_skipped(&"over_quota".into(), 2);
        assert_eq!(
            (counters.acked_by_previous_cluster, counters.dropped_total()),
            (3, 2)
        );
    }

    #[test]
    fn skipped_alerts_saturate() {
        let mut counters = Counters::default();
        for reason in ["acked_by_previous_cluster", "over_quota", "corrupt"] {
            counters.count_skipped(&reason.into(), u64::MAX);
            counters.count_skipped(&reason.into(), u64::MAX);
        }
        assert_eq!(
            (counters.acked_by_previous_cluster, counters.dropped_total()),
            (u64::MAX, u64::MAX)
        );
    }
}
