//! A finding is the set of alerts in one incident that share a fingerprint. It tracks counts and
//! timestamps and deduplicates its alerts, but has no status of its own.

use serde::{Deserialize, Serialize};
use tiercel_alert::{Priority, Text};
use tiercel_proto::AlertId;

use crate::alert::{Sender, StoredAlert};
use crate::keys::hash_strings;
use crate::time::UnixMillis;

/// The memory charged to a sender's quota for each finding. This covers the finding's entry in its
/// incident's map and two notification log entries.
pub(crate) const FINDING_BYTES: usize = 336;

/// A hash that identifies a finding together with one location (agent, host and pod) where it
/// occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Occurrence(u128);

impl Occurrence {
    /// Returns the occurrence that an alert reports. The location includes the agent, because an
    /// agent can spoof any pod name.
    pub(crate) fn from_alert(alert: &StoredAlert) -> Self {
        let agent = if alert.sender.is_agent() {
            &*alert.sender.name
        } else {
            ""
        };
        let location = [agent, &alert.hostname, &alert.pod];
        Self(hash_strings(alert.fingerprint.0, location))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The first alert's sender, whose quota the finding counts against.
    #[serde(rename = "1")]
    pub(crate) sender: Sender,
    /// Whether a second sender has reported the finding too.
    #[serde(rename = "2")]
    pub(crate) has_second_sender: bool,
    /// Where the first alert occurred. Additional occurrences are stored in the incident.
    #[serde(rename = "3")]
    pub(crate) first_occurrence: Occurrence,
    /// The most severe priority.
    #[serde(rename = "4")]
    pub(crate) priority: Priority,
    /// When the latest alert was received.
    #[serde(rename = "5")]
    pub(crate) last_at: UnixMillis,
    #[serde(rename = "6")]
    pub(crate) alerts: u64,
    /// The latest alert that wasn't a duplicate.
    #[serde(rename = "7")]
    pub(crate) last_reported: Option<ReportedAlert>,
    /// One entry for each receiver that was notified about the finding, or will be.
    #[serde(rename = "8")]
    pub(crate) notification_log: Vec<NotificationLogEntry>,
}

/// A finding's latest non-duplicate alert, which later duplicates refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReportedAlert {
    #[serde(rename = "1")]
    pub(crate) alert: AlertId,
    /// The alert's 1-based position within its finding.
    #[serde(rename = "2")]
    pub(crate) position: u64,
    #[serde(rename = "3")]
    pub(crate) at: UnixMillis,
}

/// Records that a receiver was notified about a finding, which makes later alerts duplicates for
/// that receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotificationLogEntry {
    #[serde(rename = "1")]
    pub(crate) receiver: Text,
    /// The priority that was reported. A more severe alert isn't a duplicate.
    #[serde(rename = "2")]
    pub(crate) priority: Priority,
    /// When the receiver can be notified again.
    #[serde(rename = "3")]
    pub(crate) expires_at: UnixMillis,
    /// The reported alert's position, as in [`ReportedAlert`].
    #[serde(rename = "4")]
    pub(crate) position: u64,
    /// The value of the state's `cancellations` counter when this entry was written. Set only if
    /// the notification merely counts the finding instead of listing it.
    ///
    /// A notification doesn't store the identity of findings that it only counts, so the state
    /// can't find their log entries when a silence cancels them. The state increments the counter
    /// instead, which invalidates all entries with an older value.
    #[serde(rename = "5")]
    pub(crate) cancellations: Option<u32>,
}

impl Finding {
    /// Creates a finding with its first alert.
    pub(crate) fn new(sender: Sender, alert: &StoredAlert, now: UnixMillis) -> Self {
        Self {
            sender,
            has_second_sender: false,
            first_occurrence: Occurrence::from_alert(alert),
            priority: alert.priority,
            last_at: now,
            alerts: 1,
            last_reported: None,
            notification_log: Vec::new(),
        }
    }

    /// Returns the number of alerts since the last reported alert, including that alert.
    pub(crate) fn alerts_since_report(&self) -> u64 {
        self.last_reported
            .map_or(1, |reported| 1 + self.alerts - reported.position)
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

    /// Removes the receiver's log entry, so that the receiver is notified about the next alert.
    pub(crate) fn clear_notification(&mut self, receiver: &Text) {
        self.notification_log
            .retain(|entry| entry.receiver != *receiver);
    }
}

impl NotificationLogEntry {
    /// Returns whether an alert with this priority is currently a duplicate for the receiver.
    pub(crate) fn is_duplicate(
        &self,
        priority: Priority,
        now: UnixMillis,
        cancellations: u32,
    ) -> bool {
        now < self.expires_at && self.covers(priority, cancellations)
    }

    /// Returns whether the notification wasn't canceled, and had at least this priority.
    pub(crate) fn covers(&self, priority: Priority, cancellations: u32) -> bool {
        let was_canceled = self
            .cancellations
            .is_some_and(|logged| logged != cancellations);
        !priority.is_above(self.priority) && !was_canceled
    }
}
