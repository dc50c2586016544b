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
    /// Value of `cursor` for the next page.
    pub next_cursor: Option<String>,
    /// Value of `after` for alerts that are newer than this page.
    pub head: Option<String>,
    /// Probable mistakes in the parameters `match`.
    pub warnings: Vec<String>,
    /// Set if the page may be partial: how many alerts of which period the node lacks.
    pub missing: Option<String>,
}

/// An alert: the fields of Falco's JSON output, and ours.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    /// ID.
    pub id: String,
    /// Time when the cluster accepted it.
    pub received_at: String,
    /// ID of the finding: alerts with the same fingerprint belong together.
    pub fingerprint: String,
    /// ID of the incident. It exists only if its scope has had two findings, one of them a warning or more severe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// Number of earlier alerts of the finding within the deduplication window.
    pub duplicates: u64,
    /// Who sent it, whatever `hostname` says.
    pub sender: Sender,
    /// What the aggregator decided.
    pub outcome: Outcome,
    /// Host.
    pub hostname: String,
    /// Text.
    pub output: String,
    /// Values of the fields in the text.
    pub output_fields: Map<String, Value>,
    /// Priority.
    pub priority: Priority,
    /// Rule.
    pub rule: String,
    /// Event source.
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
    /// It triggered notifications.
    Notified {
        /// Names of the receivers.
        receivers: Vec<String>,
    },
    /// The receivers were notified of the finding before.
    Duplicate {
        /// ID of the first alert.
        duplicate_of: String,
    },
    /// Its rule is above the rate limit. A summary includes it.
    RateLimited,
    /// No route matches.
    #[default]
    NoRoute,
    /// Its finding is acknowledged.
    Acknowledged {
        /// Who acknowledged it.
        #[serde(default)]
        by: String,
    },
    /// Another alert inhibits it.
    Inhibited {
        /// ID of that alert.
        by: String,
    },
    /// A silence matches.
    Silenced {
        /// ID of the silence.
        by: String,
        /// Who created the silence.
        #[serde(default)]
        author: String,
    },
    /// Its routes are muted at this time.
    Muted {
        /// Name of the time interval.
        by: String,
    },
    /// Its finding was resolved as benign or as a false positive.
    Expected {
        /// Who resolved it.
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
        Expected = "expected",
    }
}

/// Who delivered an alert to the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sender {
    /// `agent`, `http_input` or `cluster`.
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
    /// Where it happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// `notified`, `silenced`, `acknowledged`, `inhibited`, `muted`, `duplicate`, `rate_limited` or `no_route`.
    pub outcome: OutcomeKind,
    /// Routes that select their receivers.
    pub routes: Vec<MatchedRoute>,
    /// Routes that do not. Those below a route that does not match are left out.
    pub other_routes: Vec<OtherRoute>,
    /// IDs of matching silences.
    pub silences: Vec<String>,
    /// Who has acknowledged the finding.
    pub acknowledged_by: Option<String>,
    /// ID of the alert that inhibits it.
    pub inhibited_by: Option<String>,
    /// Earlier alert of the finding.
    pub duplicate: Option<Duplicate>,
}

/// A route that does not select its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OtherRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// Matchers of each route from the top one.
    pub path: Vec<String>,
    /// Why the receiver does not get the alert from this route.
    pub reason: String,
}

/// A route that selects its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MatchedRoute {
    /// Name of the receiver.
    pub receiver: String,
    /// Matchers of each route from the top one.
    pub path: Vec<String>,
    /// When the receiver is notified. For `rate_limited` this is the time of the summary.
    pub notified_at: Option<String>,
    /// Group, if the route groups findings.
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
