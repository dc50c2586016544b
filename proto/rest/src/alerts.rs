//! Alerts and routes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::string_enum::string_enum;

/// One page of alerts, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alerts {
    /// The alerts.
    pub alerts: Vec<Alert>,
    /// Value of the parameter `cursor` for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Value of the parameter `after` with which a later request gets only newer alerts.
    pub head: Option<String>,
    /// Warnings about probable mistakes in the `match` parameters.
    pub warnings: Vec<String>,
    /// Set if the page may be incomplete. The text says how many alerts this member lacks, and of
    /// which period.
    pub missing: Option<String>,
}

/// An alert: the fields of Falco's JSON output, and the fields that Tiercel adds.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    /// ID of the alert.
    pub id: String,
    /// When the cluster accepted the alert.
    pub received_at: String,
    /// ID of the finding: alerts with the same fingerprint belong together.
    pub fingerprint: String,
    /// ID of the incident that the alert belongs to. A silenced alert belongs to none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// Number of earlier alerts of the finding within the deduplication window.
    pub duplicates: u64,
    /// Who delivered the alert. This can differ from `hostname`, which the sender chooses.
    pub sender: Sender,
    /// What the aggregator decided about the alert.
    pub outcome: Outcome,
    /// Host on which the event happened.
    pub hostname: String,
    /// Text of the alert, made from the `output` of its rule.
    pub output: String,
    /// Values of the fields in the text of the alert.
    pub output_fields: Map<String, Value>,
    /// Priority of the alert.
    pub priority: Priority,
    /// Name of the rule that matched.
    pub rule: String,
    /// Source of the event, such as `syscall`.
    pub source: String,
    /// Tags of the rule.
    pub tags: Vec<String>,
    /// Time of the event.
    pub time: String,
}

string_enum! {
    /// Priority of an alert or a rule, the most severe first.
    pub enum Priority {
        Emergency = "Emergency",
        Alert = "Alert",
        Critical = "Critical",
        Error = "Error",
        Warning = "Warning",
        Notice = "Notice",
        Informational = "Informational",
        Debug = "Debug",
    }
}

/// What the aggregator decided about an alert.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Outcome {
    /// The alert triggered notifications.
    Notified {
        /// Names of the receivers.
        receivers: Vec<String>,
    },
    /// The receivers were already notified of the finding.
    Duplicate {
        /// ID of the first alert.
        duplicate_of: String,
    },
    /// The rule of the alert is above its rate limit. A summary includes the alert.
    RateLimited,
    /// No route matches the alert.
    #[default]
    NoRoute,
    /// The incident of the alert is acknowledged.
    Acknowledged {
        /// Who acknowledged the incident.
        #[serde(default)]
        by: String,
    },
    /// Another alert inhibits this alert.
    Inhibited {
        /// ID of the inhibiting alert.
        by: String,
    },
    /// A silence matches the alert.
    Silenced {
        /// ID of the silence.
        by: String,
        /// Who created the silence.
        #[serde(default)]
        author: String,
    },
    /// A time interval mutes the routes of the alert.
    Muted {
        /// Name of the time interval.
        by: String,
    },
}

string_enum! {
    /// What the aggregator decides about an alert, without the details.
    pub enum OutcomeKind {
        Notified = "notified",
        Duplicate = "duplicate",
        RateLimited = "rate_limited",
        NoRoute = "no_route",
        Acknowledged = "acknowledged",
        Inhibited = "inhibited",
        Silenced = "silenced",
        Muted = "muted",
    }
}

/// Who delivered an alert to the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sender {
    /// How the alert reached the cluster.
    pub kind: SenderKind,
    /// Name in the certificate of the agent, or address of the client.
    pub name: String,
}

string_enum! {
    /// How an alert reached the cluster. Alerts of the kind `cluster` are created by the cluster
    /// itself.
    pub enum SenderKind {
        Agent = "agent",
        HttpInput = "http_input",
        Cluster = "cluster",
    }
}

/// What would happen to an alert now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RouteTest {
    /// Rule of the alert.
    pub rule: String,
    /// Fingerprint of the alert.
    pub fingerprint: String,
    /// Where the event happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// What the aggregator would decide about the alert.
    pub outcome: OutcomeKind,
    /// The routes that would send the alert to their receivers.
    pub routes: Vec<MatchedRoute>,
    /// The routes that would not send the alert. Children of a route that does not match are left
    /// out.
    pub skipped_routes: Vec<SkippedRoute>,
    /// IDs of matching silences.
    pub silences: Vec<String>,
    /// Who has acknowledged the incident.
    pub acknowledged_by: Option<String>,
    /// ID of the alert that would inhibit this one.
    pub inhibited_by: Option<String>,
    /// Set if the alert would be a duplicate of an earlier alert of its finding.
    pub duplicate: Option<Duplicate>,
}

/// A route that would not send an alert to its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SkippedRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// The matchers of each route, from the top route down to this one.
    pub path: Vec<String>,
    /// Why the receiver does not get the alert from this route.
    pub reason: String,
}

/// A route that would send an alert to its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MatchedRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// The matchers of each route, from the top route down to this one.
    pub path: Vec<String>,
    /// When the receiver would be notified. If the alert is rate limited, this is the time of the
    /// summary.
    pub notified_at: Option<String>,
    /// The group that the finding would join, if the route groups findings.
    pub group: Option<Group>,
}

/// Group of findings that share a notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Group {
    /// Labels that the findings have in common.
    pub labels: BTreeMap<String, String>,
    /// `group_wait` in milliseconds.
    pub wait_ms: u64,
    /// `group_interval` in milliseconds.
    pub interval_ms: u64,
    /// `repeat_interval` in milliseconds.
    pub repeat_interval_ms: u64,
}

/// Earlier alert of the same finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Duplicate {
    /// ID of the first alert.
    pub duplicate_of: String,
    /// When the next alert of the finding triggers a notification.
    pub until: String,
}
