//! The part of the notification log that outlives an incident: what people have heard about
//! activity in unresolved incident groups.
//!
//! An incident's group depends on which alert came first, so the same activity can be in several
//! groups. A missing report only costs another notification, so resolving any of them removes it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::{IncidentGroupKey, Priority, Text};
use tiercel_proto::AlertId;

use super::incidents::TriagedAlert;
use crate::alert::StoredAlert;
use crate::keys::hash_strings;
use crate::time::UnixMillis;

/// How long until people are reminded of activity that keeps recurring.
const REMINDER_MS: u64 = 7 * 24 * 3_600_000;

/// Maximum number of keys, at about 100 bytes each, in total and per group. Activity that doesn't
/// fit notifies every time.
const KEYS_MAX: usize = 100_000;
const KEYS_PER_GROUP_MAX: usize = 10_000;

/// A hash of a repeat key and a receiver.
type Key = u128;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Repeats {
    reports: BTreeMap<Key, Report>,
    /// The activity that each group has had. Every report is in at least one group.
    by_group: BTreeMap<IncidentGroupKey, BTreeSet<Key>>,
    /// The number of keys in `by_group`.
    len: usize,
}

/// The alert that a receiver was notified about.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) alert: AlertId,
    pub(crate) incident: AlertId,
    priority: Priority,
    at: UnixMillis,
}

impl Report {
    pub(crate) fn new(triaged: &TriagedAlert<'_>, now: UnixMillis) -> Self {
        Self {
            alert: triaged.id,
            incident: triaged.incident,
            priority: triaged.alert.priority,
            at: now,
        }
    }

    fn is_current(&self, now: UnixMillis) -> bool {
        now.since_ms(self.at) < REMINDER_MS
    }
}

impl Repeats {
    /// Returns the report that the alert repeats for this receiver.
    pub(crate) fn get(
        &self,
        alert: &StoredAlert,
        receiver: &Text,
        now: UnixMillis,
    ) -> Option<Report> {
        let report = *self.reports.get(&key(alert, receiver)?)?;
        (report.is_current(now) && !alert.priority.is_above(report.priority)).then_some(report)
    }

    /// Records that `report` covers an alert in `group`. Returns false if there was no room.
    pub(crate) fn record(
        &mut self,
        group: IncidentGroupKey,
        alert: &StoredAlert,
        receiver: &Text,
        report: Report,
    ) -> bool {
        let Some(key) = key(alert, receiver) else {
            return true;
        };
        let keys = self.by_group.get(&group);
        if !keys.is_some_and(|keys| keys.contains(&key)) {
            if self.len >= KEYS_MAX || keys.map_or(0, BTreeSet::len) >= KEYS_PER_GROUP_MAX {
                return false;
            }
            self.by_group.entry(group).or_default().insert(key);
            self.len += 1;
        }
        self.reports.insert(key, report);
        true
    }

    pub(crate) fn forget(&mut self, group: IncidentGroupKey) {
        for key in self.by_group.remove(&group).unwrap_or_default() {
            self.reports.remove(&key);
            self.len -= 1;
        }
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.reports.retain(|_, report| report.is_current(now));
        self.by_group.retain(|_, keys| {
            keys.retain(|key| self.reports.contains_key(key));
            !keys.is_empty()
        });
        self.len = self.by_group.values().map(BTreeSet::len).sum();
    }
}

fn key(alert: &StoredAlert, receiver: &Text) -> Option<Key> {
    Some(hash_strings(alert.repeat_key?.0, [&**receiver]))
}
