//! Effects: what the node must do after a command was applied.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use uuid::Uuid;

use super::{StoredAlert, UnixMillis};

/// An action for this node. The state does not depend on whether it is carried out.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Write an accepted alert to the history.
    Record(Record),
    /// Write activity to its part of the history. Its outcome has no meaning.
    RecordActivity(Record),
    /// A notification for the receiver was enqueued.
    NotificationPending { receiver: Text },
}

/// An accepted alert and its outcome, as the history gets them.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub id: AlertId,
    /// Number of the alert among all accepted alerts.
    pub number: u64,
    /// When the cluster received it.
    pub received_at: UnixMillis,
    pub alert: StoredAlert,
    pub outcome: AlertOutcome,
    /// Number of alerts of the finding in its deduplication window, including this one.
    pub seen: u64,
    /// The incident of the alert. A silenced alert has none.
    pub incident: Option<AlertId>,
}

/// Position of an accepted alert in the history, the same on all members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveCursor {
    /// When the cluster accepted it.
    pub received_at: UnixMillis,
    /// Index of its log entry.
    pub log_index: u64,
    /// Index of the alert within this entry.
    pub offset: u32,
    /// Number of the alert among all accepted alerts.
    pub number: u64,
}

/// The outcome of an accepted alert; each alert has exactly one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum AlertOutcome {
    /// The alert triggered a notification. Receivers with too many pending notifications get it in
    /// a rate-limit summary.
    Notified { receivers: Arc<[Text]> },
    /// Receivers were already notified about the finding within its deduplication window.
    Duplicate {
        /// The first alert of the window.
        #[serde(rename = "duplicate_of", with = "as_text")]
        of: AlertId,
    },
    /// The rule is above its rate limit, or the sender above its share of the state. A rate-limit
    /// summary counts the alert.
    RateLimited,
    /// No route selects a receiver.
    NoRoute,
    /// A person has acknowledged the incident, and knows the finding.
    Acknowledged {
        /// The assignee of the incident.
        by: Text,
    },
    /// An inhibition rule suppressed the alert.
    Inhibited {
        /// The source alert of the inhibition.
        #[serde(with = "as_text")]
        by: AlertId,
    },
    /// A silence suppressed the alert.
    Silenced {
        /// ID of the silence.
        by: Uuid,
        /// User who created it.
        author: Text,
    },
    /// All selected routes are muted at this time.
    Muted {
        /// Name of the time interval.
        by: Text,
    },
}

impl AlertOutcome {
    /// Returns the name, as in the API and in metrics.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// Archives contain IDs as text.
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

/// Receives the accepted alerts, as the history does. After a restart, it receives the alerts since
/// the last snapshot again.
pub trait AlertSink: Send + Sync + 'static {
    /// Records the alerts of one log entry. Called in log order by the thread that applies entries,
    /// so it must not block for long.
    fn record(&self, log_index: u64, records: Vec<Record>);

    /// Reports that a snapshot was loaded whose last alert is at this position. The alerts up to
    /// there will not be recorded.
    fn skip_to(&self, _latest: ArchiveCursor) {}

    /// Like [`Self::record`], for activity. Its records have numbers of their own.
    fn record_activity(&self, _log_index: u64, _records: Vec<Record>) {}

    /// Like [`Self::skip_to`], for activity.
    fn skip_activity_to(&self, _latest: ArchiveCursor) {}

    /// Whether the sink has no room, so that the next log entry must wait before it is applied.
    fn is_full(&self) -> bool {
        false
    }

    /// Makes all recorded alerts durable before a snapshot, because log entries before the snapshot
    /// are not applied again. Returns false if that has failed, and a snapshot should wait.
    fn flush(&self) -> bool {
        true
    }

    /// Returns the [numbers](Record::number) of the alerts that the sink should have, but lacks.
    fn missing(&self) -> Vec<std::ops::Range<u64>> {
        Vec::new()
    }
}

impl std::fmt::Debug for dyn AlertSink {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("AlertSink")
    }
}
