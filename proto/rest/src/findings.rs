//! Findings and the event stream.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Alert, Priority};
use crate::common::Empty;
use crate::incidents::{Classification, Incident, IncidentStatus};

/// One page of findings.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Findings {
    /// The findings.
    pub findings: Vec<Finding>,
    /// Number of findings that match the query.
    pub total: usize,
    /// The `cursor` parameter for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Pass this value as the `after` parameter to stream the events that follow this response.
    pub head: String,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// A set of stored alerts with the same fingerprint. Counts, timestamps, hosts and the latest alert
/// reflect only the alerts that match the search. Status is tracked on the incident, not the
/// finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Finding {
    /// ID of the finding.
    pub fingerprint: String,
    /// Name of the rule that matched.
    pub rule: String,
    /// Highest priority among the finding's alerts.
    pub priority: Priority,
    /// Where the events happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// The first eight affected hosts, in alphabetical order.
    pub hostnames: Vec<String>,
    /// When the cluster accepted the finding's first alert.
    pub first_seen: String,
    /// When the cluster accepted the finding's latest alert.
    pub last_seen: String,
    /// Number of alerts in the finding.
    pub alerts: u64,
    /// Number of alerts in each of the last 24 hours, ending with the current hour.
    pub trend: Vec<u32>,
    /// The incident that the latest alert belongs to. Absent if the alert was silenced or the
    /// incident is no longer retained.
    pub incident: Option<FindingIncident>,
    /// ID of the silence, if the latest alert was silenced.
    pub silence: Option<String>,
    /// The process tree key. Findings with the same key belong to the same tree. Absent if the
    /// latest alert contains no processes.
    pub process_tree: Option<String>,
    /// The latest alert.
    pub latest: Option<Alert>,
}

/// The incident that a finding belongs to.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FindingIncident {
    /// ID of the incident.
    pub id: String,
    /// The origin's display name, such as `www-2, service nginx`.
    pub name: String,
    /// The incident's status. Absent if the incident hasn't been triaged and doesn't need to be,
    /// because all of its alerts are below warning priority.
    pub status: Option<IncidentStatus>,
    /// Who the incident is assigned to.
    pub assignee: Option<String>,
    /// The verdict, if a user resolved the incident.
    pub classification: Option<Classification>,
    /// Receivers with a pending or failed notification for the incident.
    pub undelivered: Vec<String>,
}

/// A server-sent event. `event` holds the event type, and `data` holds its JSON payload.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "snake_case")]
pub enum StreamEvent {
    /// A new alert that matches the query.
    Alert(Box<Alert>),
    /// Additional alerts for an existing finding.
    Duplicate(Duplicates),
    /// An incident that is new, or whose revision, status, assignee or log has changed.
    Incident(Box<Incident>),
    /// The cluster status, sent when the stream opens and whenever the status changes.
    Status(StreamStatus),
    /// The client missed too many events, or the cluster member serving the stream is missing some
    /// alerts. The stream continues, but the client should reload its data.
    Reload(Empty),
}

/// Additional alerts for an existing finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Duplicates {
    /// ID of the finding.
    pub fingerprint: String,
    /// Number of alerts.
    pub alerts: u64,
}

/// The status summary shown in the web UI's header.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StreamStatus {
    /// Number of open incidents.
    pub open_incidents: usize,
    /// Number of offline agents.
    pub offline_agents: usize,
    /// Number of dead letters.
    pub dead_letters: usize,
    /// Whether the cluster has a leader.
    pub has_leader: bool,
}
