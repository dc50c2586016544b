//! Types that describe a delivery attempt: which leader made it and how it ended.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::notification::NotificationId;
use crate::time::UnixMillis;

/// The leader process that claimed a notification for delivery.
///
/// The term and member ID aren't enough to identify the owner. A member can restart and still be
/// the leader in the same term, but the new process doesn't know which notifications the old one
/// sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// The leader's term.
    pub term: u64,
    /// The leader's member ID.
    pub member_id: u64,
    /// A random ID that changes when the leader restarts.
    pub run_id: u64,
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "member {} in term {}", self.member_id, self.term)
    }
}

/// The result of one delivery attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    pub id: NotificationId,
    /// The attempt number.
    pub attempt: u32,
    pub result: AttemptResult,
}

/// How a delivery attempt ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptResult {
    /// The receiver accepted the notification.
    Delivered {
        /// The receiver's ID for the message, if it supports updates.
        reference: Option<Text>,
    },
    /// The receiver rejected the notification but accepted its [minimal
    /// form](crate::Notification::minimal). The full notification is dead-lettered.
    DeliveredMinimal {
        /// The receiver's ID for the minimal message, if it supports updates.
        reference: Option<Text>,
        /// Why the full notification was rejected.
        error: Text,
    },
    /// The attempt failed and will be retried.
    Retry {
        /// The earliest time to retry.
        due: UnixMillis,
        /// Whether the receiver may have accepted the notification anyway, for example after a
        /// timeout.
        may_have_arrived: bool,
        /// Whether the receiver rejected the notification, possibly due to a problem on its end.
        was_rejected: bool,
        error: Text,
    },
    /// The notification failed permanently.
    Failed {
        /// Used as a metric label.
        reason: FailureReason,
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
    /// The notification wasn't delivered before the retry deadline.
    Expired,
    /// The notification was pending in a restored backup, so it may already have been delivered.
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

    /// Returns the name used in logs and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
