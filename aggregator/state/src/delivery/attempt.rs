//! Attempts to deliver a notification: who makes them, and how they end.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::{NotificationId, UnixMillis};

/// The holder of a claim: one process that leads in one term. A restarted member may still lead in
/// the same term, but its new process does not know which notifications the old one sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// Term of the leader.
    pub term: u64,
    /// Node ID of the leader.
    pub node: u64,
    /// Random number of the process.
    pub run: u64,
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "node {} in term {}", self.node, self.term)
    }
}

/// The result of one delivery attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    pub id: NotificationId,
    /// Number of the attempt.
    pub attempt: u32,
    pub result: AttemptResult,
}

/// How a delivery attempt ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptResult {
    /// The receiver accepted the notification.
    Delivered {
        /// How the receiver identifies the message, if it can update it.
        reference: Option<Text>,
    },
    /// The receiver rejected the notification, but accepted its [minimal
    /// form](crate::Notification::minimal). The whole notification becomes a dead letter.
    DeliveredMinimal {
        /// How the receiver identifies the minimal message, if it can update it.
        reference: Option<Text>,
        /// Description of the rejection.
        error: Text,
    },
    /// The attempt failed and will be retried.
    Retry {
        /// Earliest time of the next attempt.
        due: UnixMillis,
        /// Whether the receiver may have accepted the notification anyway, for example after a
        /// timeout.
        may_have_arrived: bool,
        /// Whether the receiver has rejected the notification, which may be the receiver's fault.
        was_rejected: bool,
        /// Description of the failure.
        error: Text,
    },
    /// The notification failed for good.
    Failed {
        /// Reason, as a label for metrics.
        reason: FailureReason,
        /// Description of the failure.
        error: Text,
    },
}

/// Why a notification failed.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum FailureReason {
    /// The receiver rejected the notification permanently.
    Rejected,
    /// The notification was not delivered within the time limit for retries.
    Expired,
    /// The notification was pending in the backup from which the cluster was restored, so it may
    /// have been delivered since.
    Restored,
    /// The result of an attempt is unknown, and the receiver uses at-most-once delivery.
    ResultUnknown,
}

impl FailureReason {
    pub const ALL: [Self; 4] = [
        Self::Rejected,
        Self::Expired,
        Self::Restored,
        Self::ResultUnknown,
    ];

    /// Name in logs and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
