//! Notifications, dead letters, receivers and routes.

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
    /// The delivery state: `pending`, `sending` or `failed`.
    pub state: NotificationState,
    /// When the notification was created.
    pub created_at: String,
    /// When the notification failed, or the earliest time of the next attempt.
    pub at: String,
    /// Number of delivery attempts.
    pub attempts: u32,
    /// The error from the last attempt.
    pub error: Option<String>,
}

string_enum! {
    /// The delivery state of a notification.
    pub enum NotificationState {
        Pending = "pending",
        Sending = "sending",
        Delivered = "delivered",
        Failed = "failed",
    }
}

string_enum! {
    /// Why a notification or alert was dead-lettered.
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

/// One step in processing an alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Step {
    /// The check that this step performs.
    pub kind: StepKind,
    /// Whether this step decided the outcome. If false, the step didn't apply to the alert.
    pub decided: bool,
    /// A human-readable description of what decided the outcome: the silence's author, the
    /// acknowledging user, a time interval, or the receivers.
    pub by: String,
    /// ID of the silence, the inhibiting alert, or the original alert that this one duplicates.
    pub id: Option<String>,
}

string_enum! {
    /// The alert processing steps, in evaluation order.
    pub enum StepKind {
        Silence = "silence",
        Acknowledgment = "acknowledgment",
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
    /// Summary of the content, such as the group labels.
    pub summary: String,
    /// The delivery state.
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

/// A notification, or an alert bound for an archive, that couldn't be delivered and is no longer
/// retried automatically.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeadLetter {
    /// The notification ID or, for an archive, the alert ID.
    pub id: String,
    /// The receiver's name.
    pub receiver: String,
    /// Why delivery stopped.
    pub reason: FailureReason,
    /// The failed notification, including its last error. Its `at` field is the time of the
    /// failure. Absent for an archive.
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
    /// Number of notifications that were requeued, plus the number of resent alerts that archives
    /// accepted.
    pub resent: usize,
    /// Number of pending notifications that were retried without waiting for their retry delay.
    /// Nonzero only if the selection has neither `ids` nor `reason`.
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
    /// The receiver type, such as `webhook`.
    pub kind: String,
    /// Destination, without secrets.
    pub target: String,
    /// Whether the receiver gets notifications or is an archive.
    pub mode: ReceiverMode,
    /// The receiver's delivery health. Absent for the first second after the receiver is added.
    pub health: Option<Component>,
    /// Number of pending notifications. For an archive, the number of pending alerts.
    pub pending: u64,
    /// Number of notifications in flight.
    pub sending: u64,
    /// Creation time of the oldest pending notification.
    pub oldest_at: Option<String>,
    /// Earliest time of the next attempt.
    pub next_attempt_at: Option<String>,
    /// Number of notifications delivered in the last 24 hours. Only the cluster's latest 10,000
    /// notifications are counted.
    pub delivered: u64,
    /// Number of notifications delivered per hour, oldest first.
    pub trend: Vec<u64>,
    /// 99th percentile latency from creating a notification to the receiver's response.
    pub latency_p99_ms: Option<u64>,
    /// The error from the last failed attempt. Not cleared by later successes.
    pub last_error: Option<String>,
    /// When the last failed attempt ended.
    pub last_error_at: Option<String>,
    /// Delivery attempts made by the cluster member that served the request.
    pub local_attempts: LocalAttempts,
    /// Number of alerts that the archive has accepted.
    pub archived: u64,
    /// Number of alerts that the archive has rejected.
    pub rejected: u64,
    /// Number of alerts that were removed from the history before they could be archived.
    pub missed: u64,
}

string_enum! {
    /// Whether a receiver gets notifications, or stores alerts as an archive.
    pub enum ReceiverMode {
        Notify = "notify",
        Archive = "archive",
    }
}

/// Delivery attempt counts for one member.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LocalAttempts {
    /// Number of attempts that succeeded.
    pub delivered: u64,
    /// Number of attempts that failed and can be retried.
    pub retryable: u64,
    /// Number of attempts that the receiver rejected permanently.
    pub permanent: u64,
}

/// How a receiver responded to a test notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceiverTest {
    /// One result per member.
    pub members: Vec<MemberTest>,
}

/// The result of one member's test notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberTest {
    /// Name of the member that sent the test notification.
    pub member: String,
    /// Whether the receiver accepted the test notification.
    pub delivered: bool,
    /// Whether the member could not be tested, for example because it is down.
    pub skipped: bool,
    /// How long the receiver took to respond.
    pub duration_ms: u64,
    /// The message ID assigned by the receiver, if it returned one.
    pub reference: Option<String>,
    /// The error, including the receiver's response.
    pub error: Option<String>,
}

/// The current routes, and how many alerts from the last 24 hours each one matches.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Routes {
    /// The routes in evaluation order, with the default route last.
    pub routes: Vec<Route>,
    /// Number of alerts tested against the routes, starting with the newest.
    pub alerts: u64,
    /// Whether all alerts from the last 24 hours were tested.
    pub complete: bool,
}

/// A route.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Route {
    /// The matchers and conditions for each route, from the root route down to this one.
    pub path: Vec<String>,
    /// Name of the route's receiver.
    pub receiver: String,
    /// The fields used to group findings. Absent if each finding is sent immediately.
    pub group_by: Option<Vec<String>>,
    /// Whether to continue evaluating subsequent routes after this one matches.
    #[serde(rename = "continue")]
    pub continue_matching: bool,
    /// Number of tested alerts that the route would send to its receiver.
    pub alerts: u64,
}
