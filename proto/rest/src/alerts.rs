//! Alerts and route tests.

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
    /// The `cursor` parameter for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Pass this value as the `after` parameter in a later request to get only newer alerts.
    pub head: Option<String>,
    /// Warnings about likely errors in the `match` parameters.
    pub warnings: Vec<String>,
    /// Set if the page may be incomplete. Describes how many alerts are missing on the cluster
    /// member that served the request, and from which time range.
    pub missing: Option<String>,
}

/// An alert, with the fields of Falco's JSON output plus Tiercel's own.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    /// ID of the alert.
    pub id: String,
    /// When the cluster accepted the alert.
    pub received_at: String,
    /// The finding ID. Alerts with the same fingerprint belong to the same finding.
    pub fingerprint: String,
    /// ID of the incident that the alert belongs to. Absent for silenced alerts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// Number of earlier alerts for the same finding within the deduplication window.
    pub duplicates: u64,
    /// Who delivered the alert. This can differ from `hostname`, which the sender chooses.
    pub sender: Sender,
    /// How the aggregator handled the alert.
    pub outcome: Outcome,
    /// Host on which the event happened.
    pub hostname: String,
    /// The alert message, rendered from the rule's `output`.
    pub output: String,
    /// Values of the fields used in the alert message.
    pub output_fields: Map<String, Value>,
    /// Priority of the alert.
    pub priority: Priority,
    /// Name of the rule that matched.
    pub rule: String,
    /// The event source, such as `syscall`.
    pub source: String,
    /// The rule's tags.
    pub tags: Vec<String>,
    /// Time of the event.
    pub time: String,
}

string_enum! {
    /// The priority of an alert or rule, from most to least severe.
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

/// How the aggregator handled an alert.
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
        /// ID of the earlier alert that this one duplicates.
        duplicate_of: String,
    },
    /// The rule exceeded its rate limit, so the alert is covered by a summary.
    RateLimited,
    /// No route matches the alert.
    #[default]
    NoRoute,
    /// The alert belongs to an acknowledged incident.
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
    /// The alert's routes are muted by a time interval.
    Muted {
        /// Name of the time interval.
        by: String,
    },
}

string_enum! {
    /// The type of an alert's outcome.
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
    /// The name in the agent's certificate, or the client's address.
    pub name: String,
}

string_enum! {
    /// How an alert reached the cluster. `cluster` means that the cluster generated the alert
    /// itself.
    pub enum SenderKind {
        Agent = "agent",
        HttpInput = "http_input",
        Cluster = "cluster",
    }
}

/// How an alert would be routed if it arrived now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RouteTest {
    /// The alert's rule.
    pub rule: String,
    /// The alert's fingerprint.
    pub fingerprint: String,
    /// Where the event happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// How the aggregator would handle the alert.
    pub outcome: OutcomeKind,
    /// The routes that would send the alert to their receivers.
    pub routes: Vec<MatchedRoute>,
    /// The routes that would not send the alert. Children of non-matching routes are omitted.
    pub skipped_routes: Vec<SkippedRoute>,
    /// IDs of matching silences.
    pub silences: Vec<String>,
    /// Who acknowledged the incident.
    pub acknowledged_by: Option<String>,
    /// ID of the alert that would inhibit this one.
    pub inhibited_by: Option<String>,
    /// Set if the alert would duplicate an earlier alert for the same finding.
    pub duplicate: Option<Duplicate>,
}

/// A route that would not send an alert to its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SkippedRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// The matchers for each route, from the root route down to this one.
    pub path: Vec<String>,
    /// Why the route was skipped.
    pub reason: String,
}

/// A route that would send an alert to its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MatchedRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// The matchers for each route, from the root route down to this one.
    pub path: Vec<String>,
    /// When the receiver would be notified. For a rate-limited alert, this is when the summary
    /// would be sent.
    pub notified_at: Option<String>,
    /// The group that the finding would join, if the route groups findings.
    pub group: Option<RouteGroup>,
}

/// A group of findings that share a notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RouteGroup {
    /// Labels that the findings have in common.
    pub labels: BTreeMap<String, String>,
    /// `group_wait` in milliseconds.
    pub wait_ms: u64,
    /// `group_interval` in milliseconds.
    pub interval_ms: u64,
    /// `repeat_interval` in milliseconds.
    pub repeat_interval_ms: u64,
}

/// An earlier alert for the same finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Duplicate {
    /// ID of the earlier alert.
    pub duplicate_of: String,
    /// When alerts for this finding will trigger a notification again.
    pub until: String,
}
