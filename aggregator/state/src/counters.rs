//! Replicated counters. `State::imbalance` checks their invariants.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::{AlertOutcome, FailureReason};

/// The maximum number of distinct drop reasons. Reasons come from agents, so their number must be
/// bounded.
const DROP_REASONS_MAX: usize = 32;
/// The catch-all for reasons beyond the limit.
const OTHER_REASONS: &str = "other";

/// The skip reason for alerts that a previous cluster acked. These alerts don't count as dropped.
const ACKED_BY_PREVIOUS_CLUSTER: &str = "acked_by_previous_cluster";

/// The skip reason for alerts that this cluster has already counted under other IDs.
const ACKED_UNDER_PREVIOUS_ID: &str = "acked_under_previous_id";

/// Totals since the cluster was created. Identical on all replicas at the same log index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Accepted alerts, each counted once.
    pub accepted: u64,
    /// Alerts received again with the same ID.
    pub retransmitted: u64,
    /// Items that weren't valid alerts.
    pub invalid: u64,
    /// Alerts dropped by agents, by reason.
    pub dropped: BTreeMap<Text, u64>,
    /// Alerts that agents skipped because they were acked by a previous cluster whose state was
    /// lost.
    pub acked_by_previous_cluster: u64,
    /// Batches rejected because items before them were missing.
    pub gaps: u64,
    /// Batches rejected because their IDs belong to other alerts or to another agent.
    pub conflicts: u64,
    /// Batches rejected because the cluster was already tracking the maximum number of producers
    /// (agent spools).
    pub producers_rejected: u64,
    /// Producer lanes removed due to inactivity.
    pub producers_expired: u64,
    /// Process activity messages stored for incidents. These don't count as alerts.
    pub activity: u64,

    /// Accepted alerts whose finding was already reported within its deduplication window.
    pub duplicates: u64,
    /// Accepted alerts that weren't routed to any receiver.
    pub no_route: u64,
    /// Accepted alerts that triggered a notification to at least one receiver.
    pub notified: u64,
    /// Accepted alerts that exceeded their rule's rate limit.
    pub rate_limited: u64,
    /// Accepted alerts suppressed by a silence.
    pub silenced: u64,
    /// Accepted alerts suppressed because their incident was acknowledged.
    pub acknowledged: u64,
    /// Accepted alerts suppressed by an inhibition rule.
    pub inhibited: u64,
    /// Accepted alerts whose routes were muted by a time interval.
    pub muted: u64,
    /// Accepted alerts added to an overflow incident because their sender was over quota.
    pub overflowed: u64,
    /// Inhibition source alerts ignored because their sender was over quota.
    pub inhibition_sources_dropped: u64,
    /// Notifications whose repeats will notify people again, because too many are being tracked.
    pub repeats_untracked: u64,
    /// Exec sessions and requests evicted because their sender reached a limit.
    pub execs_evicted: u64,

    /// Alert-receiver pairs: each notified or rate-limited alert counts once per receiver. This is
    /// the sum of the next five counters.
    pub routed: u64,
    /// Pairs sent in a single-finding notification.
    pub routed_notified: u64,
    /// Pairs summarized because of the rule's rate limit.
    pub routed_rate_limited: u64,
    /// Pairs summarized because their sender was over its quota for the receiver.
    pub routed_overflowed: u64,
    /// Pairs batched with other findings in their conversation.
    pub routed_grouped: u64,
    /// Pairs whose finding was already waiting to be sent.
    pub routed_known: u64,
    /// Batched or summarized pairs that have since been included in a notification.
    pub routed_sent_later: u64,
    /// Waiting pairs that were canceled by a silence or resolution.
    pub routed_canceled: u64,

    /// Notifications created: findings, groups and rate-limit summaries.
    pub notifications: u64,
    /// Notifications delivered.
    pub delivered: u64,
    /// Failed notifications, by reason.
    pub failed: BTreeMap<FailureReason, u64>,
    /// Messages evicted because their sender was near its quota. They're no longer updated.
    pub messages_evicted: u64,
    /// Dead letters resent.
    pub resent: u64,
    /// Dead letters evicted to make room for newer ones.
    pub dead_letters_evicted: u64,
    /// Pending notifications canceled by a silence or resolution.
    pub canceled: u64,
    /// Delivery attempts.
    pub attempts: u64,
    /// Failed attempts scheduled for retry.
    pub retries: u64,
    /// Attempts whose result remains unknown.
    pub result_unknown: u64,
    /// Claims and completions rejected because they arrived too late.
    pub stale: u64,

    /// Incidents opened for triage.
    pub incidents: u64,
    /// Incidents that expired without being triaged.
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

    /// Counts alerts that an agent skipped, either as dropped or as acked by a previous cluster.
    /// Ignores alerts that were already counted under other IDs.
    pub(super) fn count_skipped(&mut self, reason: &Text, count: u64) {
        if &**reason == ACKED_UNDER_PREVIOUS_ID {
            return;
        }
        if &**reason == ACKED_BY_PREVIOUS_CLUSTER {
            self.acked_by_previous_cluster = self.acked_by_previous_cluster.saturating_add(count);
            return;
        }
        let has_slot = self.dropped.contains_key(reason) || self.dropped.len() < DROP_REASONS_MAX;
        let reason = if has_slot {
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

    /// Alert-receiver pairs, by outcome.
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
    fn skip_counters_saturate() {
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
