//! The part of the notification log that outlives an incident: what people have heard about each
//! unresolved incident group.
//!
//! A missing entry only costs another notification, so a group's entries are removed together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::{IncidentGroupKey, Priority, Text};
use tiercel_proto::AlertId;

use super::incidents::TriagedAlert;
use crate::alert::StoredAlert;
use crate::keys::hash_strings;
use crate::time::UnixMillis;

/// How long until people are reminded of activity that keeps recurring.
const REMINDER_MS: u64 = 7 * 24 * 3_600_000;

/// Maximum number of entries, at about 100 bytes each, in total and per group. Activity that doesn't
/// fit notifies every time.
const REPORTS_MAX: usize = 100_000;
const REPORTS_PER_GROUP_MAX: usize = 10_000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Repeats {
    /// The inner key is a hash of the repeat key and the receiver.
    by_group: BTreeMap<IncidentGroupKey, BTreeMap<u128, Report>>,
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

impl Repeats {
    /// Returns the report that the alert repeats for this receiver.
    pub(crate) fn get(
        &self,
        group: IncidentGroupKey,
        alert: &StoredAlert,
        receiver: &Text,
        now: UnixMillis,
    ) -> Option<Report> {
        let report = *self.by_group.get(&group)?.get(&key(alert, receiver)?)?;
        (report.is_current(now) && !alert.priority.is_above(report.priority)).then_some(report)
    }

    /// Records a notification. Returns false if there was no room for it.
    pub(crate) fn record(
        &mut self,
        group: IncidentGroupKey,
        triaged: &TriagedAlert<'_>,
        receiver: &Text,
        now: UnixMillis,
    ) -> bool {
        let Some(key) = key(triaged.alert, receiver) else {
            return true;
        };
        let group_len = self.by_group.get(&group).map_or(0, BTreeMap::len);
        if self.len >= REPORTS_MAX || group_len >= REPORTS_PER_GROUP_MAX {
            return false;
        }

        let report = Report {
            alert: triaged.id,
            incident: triaged.incident,
            priority: triaged.alert.priority,
            at: now,
        };
        let previous = self.by_group.entry(group).or_default().insert(key, report);
        self.len += usize::from(previous.is_none());
        true
    }

    pub(crate) fn forget(&mut self, group: IncidentGroupKey) {
        self.len -= self
            .by_group
            .remove(&group)
            .map_or(0, |reports| reports.len());
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.by_group.retain(|_, reports| {
            reports.retain(|_, report| report.is_current(now));
            !reports.is_empty()
        });
        self.len = self.by_group.values().map(BTreeMap::len).sum();
    }
}

impl Report {
    fn is_current(&self, now: UnixMillis) -> bool {
        now.since_ms(self.at) < REMINDER_MS
    }
}

fn key(alert: &StoredAlert, receiver: &Text) -> Option<u128> {
    Some(hash_strings(alert.repeat_key?.0, [&**receiver]))
}
