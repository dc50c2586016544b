//! Notifications and receivers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::Component;
use crate::string_enum::string_enum;

/// Pending notifications.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notifications {
    /// The first 1,000 notifications.
    pub notifications: Vec<Notification>,
    /// Number of notifications that match the query.
    pub total: usize,
}

/// One message to one receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notification {
    /// ID of the notification.
    pub id: u64,
    /// Name of the receiver.
    pub receiver: String,
    /// Summary of the content.
    pub summary: String,
    /// Progress of the notification: `pending`, `sending` or `failed`.
    pub state: NotificationState,
    /// When the notification was created.
    pub created_at: String,
    /// Time of the failure, or earliest time of the next attempt.
    pub at: String,
    /// Number of attempts to deliver the notification.
    pub attempts: u32,
    /// Error of the last attempt.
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
    /// Why something became a dead letter.
    pub enum FailureReason {
        Rejected = "rejected",
        Expired = "expired",
        Restored = "restored",
        ResultUnknown = "result_unknown",
    }
}

/// How the aggregator processed an alert when it arrived.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertNotifications {
    /// The steps in order, up to the one that decided the outcome.
    pub steps: Vec<Step>,
    /// The first notification to each receiver about the alert or its finding. The cluster stores
    /// only its latest 10,000 notifications.
    pub notifications: Vec<AlertNotification>,
}

/// One step in the processing of an alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Step {
    /// What the step tests.
    pub kind: StepKind,
    /// Whether the step decided the outcome. Otherwise the step did not apply to the alert.
    pub decided: bool,
    /// What decided the outcome, as text for people: the author of a silence, the owner of an
    /// acknowledgement, a time interval, or the receivers.
    pub by: String,
    /// ID of the silence, of the inhibiting alert, or of the alert of which this one is a
    /// duplicate.
    pub id: Option<String>,
}

string_enum! {
    /// A step in the processing of an alert, in the order of evaluation.
    pub enum StepKind {
        Silence = "silence",
        Acknowledgement = "acknowledgement",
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
    /// ID of the notification.
    pub id: u64,
    /// Name of the receiver.
    pub receiver: String,
    /// Summary of the content, such as the labels of the group.
    pub summary: String,
    /// Progress of the notification.
    pub state: NotificationState,
    /// When the notification was created.
    pub created_at: String,
    /// The latest attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// An attempt to deliver a notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Attempt {
    /// When the attempt started.
    pub started_at: String,
    /// When the attempt ended. Absent while it is in progress.
    pub ended_at: Option<String>,
    /// The error, if the attempt failed.
    pub error: Option<String>,
}

/// A list of dead letters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeadLetters {
    /// The first 1,000 dead letters, sorted by receiver and then by age.
    pub dead_letters: Vec<DeadLetter>,
    /// Number of dead letters that match the query.
    pub total: usize,
}

/// A notification or an archive alert that is no longer retried automatically.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeadLetter {
    /// The notification ID or, for an archive, the alert ID.
    pub id: String,
    /// The receiver's name.
    pub receiver: String,
    /// Why delivery stopped.
    pub reason: FailureReason,
    /// The notification with its last error; its `at` is the time of the failure. Absent for an
    /// archive.
    pub notification: Option<Notification>,
}

/// Selects the dead letters that match all of the given fields. At least one field is required.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeadLetterSelection {
    /// Dead letter IDs. If `receiver` is an archive, any alert in the history can be resent.
    #[schemars(length(max = 1000))]
    pub ids: Vec<String>,
    /// A receiver's name.
    pub receiver: Option<String>,
    /// Why delivery stopped.
    pub reason: Option<FailureReason>,
    /// Confirms that an otherwise empty selection means all dead letters.
    pub all: bool,
}

/// The result of resending dead letters.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResendResult {
    /// Number of notifications queued again, plus alerts that archives accepted.
    pub resent: usize,
    /// Number of pending notifications that skip their retry delay. This happens only if the
    /// selection has neither `ids` nor `reason`.
    pub retried: u64,
}

/// The result of discarding dead letters.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct DiscardResult {
    /// Number of discarded dead letters.
    pub discarded: usize,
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
    /// Name of the receiver.
    pub name: String,
    /// Kind of the receiver, such as `webhook`.
    pub kind: String,
    /// Destination, without secrets.
    pub target: String,
    /// Whether the receiver gets notifications or is an archive.
    pub mode: ReceiverMode,
    /// Whether deliveries to the receiver succeed. Absent in the first second after the receiver
    /// was added.
    pub health: Option<Component>,
    /// Number of pending notifications. For an archive, the number of pending alerts.
    pub pending: u64,
    /// Number of notifications that are being sent.
    pub sending: u64,
    /// Creation time of the oldest pending notification.
    pub oldest_at: Option<String>,
    /// Earliest time of the next attempt.
    pub next_attempt_at: Option<String>,
    /// Number of notifications delivered in the last 24 hours. Only the latest 10,000 notifications
    /// of the cluster are counted.
    pub delivered: u64,
    /// Number of delivered notifications in each hour, oldest first.
    pub trend: Vec<u64>,
    /// 99th percentile of the time from the creation of a notification to the response of the
    /// receiver.
    pub latency_p99_ms: Option<u64>,
    /// Error of the last failed attempt. Later successes do not remove it.
    pub last_error: Option<String>,
    /// When the last failed attempt ended.
    pub last_error_at: Option<String>,
    /// Counts of the attempts that this member has made.
    pub local_attempts: LocalAttempts,
    /// Number of alerts that the archive has accepted.
    pub archived: u64,
    /// Number of alerts that the archive has rejected.
    pub rejected: u64,
    /// Number of alerts that left the history before they were archived.
    pub missed: u64,
}

string_enum! {
    /// Whether a receiver gets notifications, or stores alerts as an archive.
    pub enum ReceiverMode {
        Notify = "notify",
        Archive = "archive",
    }
}

/// Attempts of one member to deliver notifications.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LocalAttempts {
    /// Number of attempts that succeeded.
    pub delivered: u64,
    /// Number of attempts that failed and can be retried.
    pub retryable: u64,
    /// Number of attempts that the receiver rejected for good.
    pub permanent: u64,
}

/// How a receiver responded to a test notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceiverTest {
    /// Name of the member that sent the test notification.
    pub member: String,
    /// Whether the receiver accepted the test notification.
    pub delivered: bool,
    /// Time until the response.
    pub duration_ms: u64,
    /// The ID that the receiver gave the message, if its response has one.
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
    /// Number of alerts that were tested against the routes, starting with the latest.
    pub alerts: u64,
    /// Whether all alerts of the last 24 hours were tested.
    pub complete: bool,
}

/// A route.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Route {
    /// Matchers and conditions of the routes from the root to this one.
    pub path: Vec<String>,
    /// Name of the receiver of the route.
    pub receiver: String,
    /// Fields by which findings are grouped; missing if each finding is sent immediately.
    pub group_by: Option<Vec<String>>,
    /// Whether the following routes are evaluated after this one has matched.
    #[serde(rename = "continue")]
    pub continue_matching: bool,
    /// Number of the tested alerts that the route sends to its receiver.
    pub alerts: u64,
}
