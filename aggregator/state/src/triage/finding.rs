//! A finding: the alerts of one incident that have the same fingerprint. It has counts and times
//! but no status, and it decides which of its alerts are duplicates.

use serde::{Deserialize, Serialize};
use tiercel_alert::{Priority, Text};
use tiercel_proto::AlertId;

use crate::keys::hash_texts;
use crate::{Sender, StoredAlert, UnixMillis};

/// The bytes of memory that a finding counts against the share of its sender. They include the
/// finding's entry in the table, and two notification log entries.
pub(crate) const FINDING_BYTES: usize = 336;

/// Identifies a finding together with one of the places in which it has occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Occurrence(u128);

impl Occurrence {
    /// Returns the occurrence that an alert reports. The agent is part of the place, because an
    /// agent can claim any pod.
    pub(crate) fn of(alert: &StoredAlert) -> Self {
        let agent = if alert.sender.is_agent() {
            &*alert.sender.name
        } else {
            ""
        };
        let place = [agent, &alert.hostname, &alert.pod];
        Self(hash_texts(alert.fingerprint.0, place))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The sender of the first alert, whose share the finding counts against.
    pub(crate) sender: Sender,
    /// Whether a second sender has reported the finding too.
    pub(crate) has_second_sender: bool,
    /// Where the first alert occurred. The incident has the further occurrences.
    pub(crate) first_occurrence: Occurrence,
    /// The most severe priority.
    pub(crate) priority: Priority,
    /// When the latest alert was received.
    pub(crate) last_at: UnixMillis,
    pub(crate) alerts: u64,
    /// The latest alert that was no duplicate.
    pub(crate) reported: Option<Reported>,
    /// One entry for each receiver that was notified about the finding, or will be.
    pub(crate) notification_log: Vec<NotificationLogEntry>,
}

/// The latest alert of a finding that was no duplicate. Later duplicates refer to this alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reported {
    pub(crate) alert: AlertId,
    /// The number of the alert among those of its finding, from 1.
    pub(crate) number: u64,
    pub(crate) at: UnixMillis,
}

/// Says that a receiver knows a finding, so that further alerts are duplicates for that receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotificationLogEntry {
    pub(crate) receiver: Text,
    /// The priority that the receiver knows. A more severe alert is no duplicate.
    pub(crate) priority: Priority,
    /// When the receiver is to be notified again.
    pub(crate) until: UnixMillis,
    /// The number of the alert that the receiver knows, as in [`Reported`].
    pub(crate) number: u64,
    /// Set if a notification only counts the alert instead of listing it. When a silence cancels
    /// counted findings, the state cannot tell whose entries to remove, so it only increases its
    /// counter `cancellations`. This field has the value of that counter when the entry was set, and
    /// the entry is valid only while the counter still has this value.
    pub(crate) cancellations: Option<u32>,
}

impl Finding {
    /// Creates a finding with its first alert.
    pub(crate) fn new(sender: Sender, alert: &StoredAlert, now: UnixMillis) -> Self {
        Self {
            sender,
            has_second_sender: false,
            first_occurrence: Occurrence::of(alert),
            priority: alert.priority,
            last_at: now,
            alerts: 1,
            reported: None,
            notification_log: Vec::new(),
        }
    }

    /// Returns the number of alerts since the last one that was no duplicate, including that one.
    pub(crate) fn seen(&self) -> u64 {
        self.reported
            .map_or(1, |reported| 1 + self.alerts - reported.number)
    }

    pub(crate) fn last_notification(&self, receiver: &Text) -> Option<&NotificationLogEntry> {
        self.notification_log
            .iter()
            .find(|entry| entry.receiver == *receiver)
    }

    /// Adds or replaces the receiver's log entry.
    pub(crate) fn log_notification(&mut self, entry: NotificationLogEntry) {
        self.clear_notification(&entry.receiver);
        self.notification_log.reserve_exact(1);
        self.notification_log.push(entry);
    }

    /// Removes the receiver's log entry, so that the next alert notifies it.
    pub(crate) fn clear_notification(&mut self, receiver: &Text) {
        self.notification_log
            .retain(|entry| entry.receiver != *receiver);
    }
}

impl NotificationLogEntry {
    /// Returns whether an alert of this priority is a duplicate for the receiver now.
    pub(crate) fn covers(&self, priority: Priority, now: UnixMillis, cancellations: u32) -> bool {
        let was_cancelled = self.cancellations.is_some_and(|then| then != cancellations);
        now < self.until && !priority.is_above(self.priority) && !was_cancelled
    }
}
