//! Side effects that a member performs after applying a command.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use uuid::Uuid;

use super::{StoredAlert, UnixMillis};

/// An action for this member to perform. The state doesn't depend on whether it is performed.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Write an accepted alert to the history.
    Record(Record),
    /// Write a record to the process activity history. The record's `outcome` is unused.
    RecordActivity(Record),
    /// A notification for the receiver was enqueued or may have become ready to send.
    NotificationPending { receiver: Text },
}

/// An accepted alert and its outcome, as passed to the history.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub id: AlertId,
    /// The alert's serial number among all accepted alerts.
    pub number: u64,
    /// When the cluster received the alert.
    pub received_at: UnixMillis,
    pub alert: StoredAlert,
    pub outcome: AlertOutcome,
    /// Number of alerts in the finding's deduplication window, including this one.
    pub seen: u64,
    /// The alert's incident. `None` if the alert was silenced or carries a response record.
    pub incident: Option<AlertId>,
}

/// An accepted alert's position in the history. It is the same on all members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveCursor {
    /// When the cluster accepted the alert.
    pub received_at: UnixMillis,
    /// Index of the log entry that contains the alert.
    pub log_index: u64,
    /// Index of the alert within the log entry.
    pub offset: u32,
    /// The alert's serial number among all accepted alerts.
    pub number: u64,
}

/// The outcome of an accepted alert; each alert has exactly one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum AlertOutcome {
    /// The alert triggered a notification. If the sender is over its quota for a receiver, that
    /// receiver gets the alert in a rate-limit summary.
    Notified { receivers: Arc<[Text]> },
    /// Receivers were already notified about the finding within its deduplication window.
    Duplicate {
        /// The first alert in the window.
        #[serde(rename = "duplicate_of", with = "as_text")]
        of: AlertId,
    },
    /// The rule exceeded its rate limit, or the sender exceeded its incident quota. The alert is
    /// counted in a rate-limit summary.
    RateLimited,
    /// No route selects a receiver.
    NoRoute,
    /// A user acknowledged the incident and has already seen the finding.
    Acknowledged {
        /// The incident's assignee.
        by: Text,
    },
    /// An inhibition rule suppressed the alert.
    Inhibited {
        /// The inhibition's source alert.
        #[serde(with = "as_text")]
        by: AlertId,
    },
    /// A silence suppressed the alert.
    Silenced {
        /// ID of the silence.
        by: Uuid,
        /// The user who created the silence.
        author: Text,
    },
    /// All selected routes are muted at this time.
    Muted {
        /// Name of the time interval.
        by: Text,
    },
}

impl AlertOutcome {
    /// Returns the name used in the API and in metrics.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// Serializes alert IDs as strings, which is how archives store them.
mod as_text {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};
    use tiercel_proto::AlertId;

    pub(super) fn serialize<S: Serializer>(id: &AlertId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<AlertId, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

/// A consumer of accepted alerts, such as the history. After a restart, the alerts accepted since
/// the last snapshot are passed to the sink again.
pub trait AlertSink: Send + Sync + 'static {
    /// Records the alerts from one log entry. Called in log order on the apply thread, so it must
    /// not block for long.
    fn record(&self, log_index: u64, records: Vec<Record>);

    /// Called after loading a snapshot, with the position of its last alert. Alerts up to that
    /// position won't be recorded.
    fn skip_to(&self, _latest: ArchiveCursor) {}

    /// Like [`Self::record`], but for process activity records, which are numbered separately from
    /// alerts.
    fn record_activity(&self, _log_index: u64, _records: Vec<Record>) {}

    /// Like [`Self::skip_to`], but for process activity records.
    fn skip_activity_to(&self, _latest: ArchiveCursor) {}

    /// Returns whether the sink is full. The next log entry isn't applied until there is room.
    fn is_full(&self) -> bool {
        false
    }

    /// Returns how long ago the sink was last seen working or waiting for work.
    fn since_progress(&self) -> Duration {
        Duration::ZERO
    }

    /// Makes all recorded alerts durable before a snapshot, because the log entries in a snapshot
    /// are never replayed. Returns `false` on failure, in which case the snapshot should be
    /// postponed.
    fn flush(&self) -> bool {
        true
    }

    /// Returns the [numbers](Record::number) of the alerts that are missing from the sink.
    fn missing(&self) -> Vec<std::ops::Range<u64>> {
        Vec::new()
    }
}

impl std::fmt::Debug for dyn AlertSink {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("AlertSink")
    }
}
