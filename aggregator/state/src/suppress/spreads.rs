//! Spreading: the same finding on one resource after another, for example during an attack or a
//! rollout.
//!
//! Routes without `group_by` notify the receiver at once about the first resource. Further ones are
//! collected in a group.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha1::Digest as _;
use tiercel_alert::{Fingerprint, Priority, Text};

use crate::collections::expiring::Expiring;
use crate::keys::hash;
use crate::{GroupKey, Grouping, StoredAlert, UnixMillis};

/// Limit for entries. One is created with a notification, so the rate limits of the rules bound
/// them too. Beyond the limit the one that expires first is evicted, and the next resource triggers
/// a notification at once.
const SPREADS_MAX: usize = 65_536;

/// Delay between the second resource and the notification about it: a rollout or a worm reaches
/// many within seconds.
const WAIT_MS: u64 = 30_000;

/// Minimum time between further notifications: the default of `group_interval`.
const INTERVAL_MS: u64 = 300_000;

/// Minimum time between notifications about further nodes of one finding: the replicas of a
/// workload often do the same.
const FURTHER_NODE_REPEAT_MS: u64 = 3_600_000;

/// The active spreads, by the key of the group that collects their further resources.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Spreads {
    by_group: Expiring<GroupKey, Spread>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Spread {
    /// Fingerprint on the first resource.
    first: Fingerprint,
    priority: Priority,
}

impl Spreads {
    /// Stores that the receiver is notified about the finding, and returns how many other entries
    /// were evicted.
    pub(crate) fn begin(
        &mut self,
        receiver: &Text,
        alert: &StoredAlert,
        ends_at: UnixMillis,
    ) -> u64 {
        let spread = Spread {
            first: alert.fingerprint,
            priority: alert.priority,
        };
        self.by_group
            .insert(group_key(receiver, alert), ends_at, spread, SPREADS_MAX)
    }

    /// Returns the group that collects a spread: the same activity on further resources. The alert
    /// belongs to it if the receiver was already notified about the activity on another resource,
    /// with at least the same priority. The spread then lasts until `ends_at`.
    /// `is_over` gets the finding on the first resource, and returns true to keep the alert out of
    /// the spread.
    pub(crate) fn group(
        &mut self,
        receiver: &Text,
        alert: &StoredAlert,
        now: UnixMillis,
        ends_at: UnixMillis,
        is_over: impl FnOnce(Fingerprint) -> bool,
    ) -> Option<Arc<Grouping>> {
        let key = group_key(receiver, alert);
        let spread = *self.by_group.get(key, now)?;
        let is_first_resource = spread.first == alert.fingerprint;
        let is_more_severe = alert.priority < spread.priority;
        if is_first_resource || is_more_severe || is_over(spread.first) {
            return None;
        }

        self.by_group.insert(key, ends_at, spread, SPREADS_MAX);
        let labels = vec![("rule".into(), alert.rule.clone())];

        // The group needs no repeat interval: the deduplication window already limits repetitions.
        Some(Arc::new(Grouping {
            key,
            labels,
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_interval_ms: 0,
        }))
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.by_group.expire(now);
    }
}

/// Returns the group that collects duplicates of a finding from further nodes.
pub(crate) fn further_node(receiver: &Text, alert: &StoredAlert) -> Arc<Grouping> {
    Arc::new(Grouping {
        key: GroupKey(!group_key(receiver, alert).0),
        labels: vec![("rule".into(), alert.rule.clone())],
        wait_ms: WAIT_MS,
        interval_ms: INTERVAL_MS,
        repeat_interval_ms: FURTHER_NODE_REPEAT_MS,
    })
}

fn group_key(receiver: &Text, alert: &StoredAlert) -> GroupKey {
    GroupKey(hash(alert.spread_key.0, |hasher| {
        hasher.update(receiver.as_bytes())
    }))
}
