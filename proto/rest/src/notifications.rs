//! Notifications and receivers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// Pending and failed notifications.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notifications {
    /// The first 1,000.
    pub notifications: Vec<Notification>,
    /// Number of notifications that match the query.
    pub total: usize,
}

/// One message to one receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notification {
    /// ID.
    pub id: u64,
    /// Name of the receiver.
    pub receiver: String,
    /// Summary of the content.
    pub about: String,
    /// `pending`, `sending` or `failed`.
    pub state: NotificationState,
    /// Reason of the failure.
    pub reason: Option<FailureReason>,
    /// Time when it was created.
    pub created_at: String,
    /// Time of the failure, or earliest time of the next attempt.
    pub at: String,
    /// Number of attempts.
    pub attempts: u32,
    /// Last error.
    pub error: Option<String>,
}

string_enum! {
    /// Progress of a notification.
    pub enum NotificationState {
        Pending = "pending",
        Sending = "sending",
        Delivered = "delivered",
        Failed = "failed",
    }
}

string_enum! {
    /// Why a notification has failed.
    pub enum FailureReason {
        Rejected = "rejected",
        Expired = "expired",
        Restored = "restored",
        ResultUnknown = "result_unknown",
    }
}

/// How the aggregator processed an alert, as it was decided at that time.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertNotifications {
    /// The steps in order, up to the one that decided the outcome.
    pub steps: Vec<Step>,
    /// The first notification to each receiver about the alert or its finding. The latest 10,000 of the cluster are stored.
    pub notifications: Vec<AlertNotification>,
}

/// One step of the processing.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Step {
    /// `silence`, `acknowledgement`, `inhibition`, `time_interval`, `duplicate`, `rate_limit` or `route`.
    pub kind: StepKind,
    /// Whether the step decided the outcome. If not, it did not apply.
    pub decided: bool,
    /// What decided, for people: the author of a silence, the owner of an acknowledgement, a time
    /// interval, or the receivers.
    pub by: String,
    /// ID of the silence, or of the alert that inhibits this one or that it repeats.
    pub id: Option<String>,
}

string_enum! {
    /// A step in the processing of an alert, in the order of evaluation.
    pub enum StepKind {
        Silence = "silence",
        Acknowledgement = "acknowledgement",
        Resolution = "resolution",
        Inhibition = "inhibition",
        TimeInterval = "time_interval",
        Duplicate = "duplicate",
        RateLimit = "rate_limit",
        Route = "route",
    }
}

/// A notification that contains an alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertNotification {
    /// ID.
    pub id: u64,
    /// Name of the receiver.
    pub receiver: String,
    /// Summary of the content, such as the labels of the group.
    pub about: String,
    /// `pending`, `sending`, `delivered` or `failed`.
    pub state: NotificationState,
    /// Time when it was created.
    pub created_at: String,
    /// The latest attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// An attempt to deliver a notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Attempt {
    /// When it started.
    pub started_at: String,
    /// When it ended; absent while it is in progress.
    pub ended_at: Option<String>,
    /// Error, if it failed.
    pub error: Option<String>,
}

/// Selects failed notifications: by ID, by receiver, or all.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Resend {
    /// IDs.
    pub ids: Vec<u64>,
    /// All.
    pub all: bool,
    /// All of this receiver.
    pub receiver: Option<String>,
}

/// Response to [`Resend`], and to the request to retry pending notifications now.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Resent {
    /// Number of notifications.
    pub resent: usize,
}

/// Decides about notifications that are held since a restore.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeldPolicy {
    /// `send` or `discard`.
    pub policy: HeldDecision,
}

string_enum! {
    /// What to do with the notifications that are held since a restore.
    pub enum HeldDecision {
        Send = "send",
        Discard = "discard",
    }
}

/// The configured receivers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Receivers {
    /// The receivers.
    pub receivers: Vec<Receiver>,
}

/// A receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Receiver {
    /// Name.
    pub name: String,
    /// Kind, such as `webhook`.
    pub kind: String,
    /// Destination, without secrets.
    pub target: String,
    /// `notify` or `archive`.
    pub mode: ReceiverMode,
    /// Whether it gets what is sent to it. Missing in the first second after it was added.
    pub health: Option<crate::Component>,
    /// Notifications or, in an archive, alerts that are pending.
    pub pending: u64,
    /// Notifications that are being sent.
    pub sending: u64,
    /// Creation time of the oldest pending notification.
    pub oldest_at: Option<String>,
    /// Earliest time of the next attempt.
    pub next_attempt_at: Option<String>,
    /// Notifications delivered in the last 24 hours, among the latest 10,000 of the cluster.
    pub delivered: u64,
    /// Number of them in each hour, oldest first.
    pub trend: Vec<u64>,
    /// 99th percentile of the time from their creation to the response of the receiver.
    pub latency_p99_ms: Option<u64>,
    /// Error of the last failed attempt. Later successes do not remove it.
    pub last_error: Option<String>,
    /// When that attempt failed.
    pub last_error_at: Option<String>,
    /// Attempts of this node.
    pub local_attempts: LocalAttempts,
    /// Alerts that the archive has.
    pub archived: u64,
    /// Alerts that the archive rejected.
    pub rejected: u64,
    /// Alerts that left the history before they were archived.
    pub missed: u64,
}

string_enum! {
    /// Whether a receiver gets notifications, or stores alerts as an archive.
    pub enum ReceiverMode {
        Notify = "notify",
        Archive = "archive",
    }
}

/// Alerts for an archive that has given them up.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResendAlerts {
    /// IDs of alerts in the history.
    #[schemars(length(min = 1, max = 1000))]
    pub alerts: Vec<String>,
}

/// Attempts of one node to deliver notifications.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LocalAttempts {
    /// Succeeded.
    pub delivered: u64,
    /// Failed and will be retried.
    pub retryable: u64,
    /// Rejected by the receiver.
    pub permanent: u64,
}

/// How a receiver responded to a test notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceiverTest {
    /// Name of the node that sent it.
    pub node: String,
    /// Whether the receiver accepted it.
    pub delivered: bool,
    /// Time until the response.
    pub duration_ms: u64,
    /// How the receiver identifies the message, if its response says so.
    pub reference: Option<String>,
    /// Error, with the response of the receiver.
    pub error: Option<String>,
}

/// The routes, with the alerts of the last 24 hours that each one selects now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Routes {
    /// The routes in the order of evaluation, so the default route is the last one.
    pub routes: Vec<Route>,
    /// Number of evaluated alerts, the latest first.
    pub alerts: u64,
    /// Whether all alerts of this time were evaluated.
    pub complete: bool,
}

/// A route.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Route {
    /// Matchers and conditions of the routes from the root to this one.
    pub path: Vec<String>,
    /// Name of its receiver.
    pub receiver: String,
    /// Fields by which findings are grouped; missing if each finding is sent immediately.
    pub group_by: Option<Vec<String>>,
    /// Whether the following routes are evaluated after this one has matched.
    #[serde(rename = "continue")]
    pub continue_matching: bool,
    /// Number of alerts that it sends to its receiver.
    pub alerts: u64,
}
