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
    /// Value of the parameter `cursor` for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Value of the parameter `after` with which the stream continues after this response.
    pub head: String,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// The alerts in the history that have the same fingerprint. The counts, times, hosts and the
/// latest alert cover only the alerts that match the search. A finding has no status: its incident
/// has.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Finding {
    /// ID of the finding.
    pub fingerprint: String,
    /// Name of the rule that matched.
    pub rule: String,
    /// Highest priority among the alerts of the finding.
    pub priority: Priority,
    /// Where the events happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// The hosts with alerts of the finding: the first eight in alphabetical order.
    pub hostnames: Vec<String>,
    /// When the cluster accepted the first alert of the finding.
    pub first_seen: String,
    /// When the cluster accepted the latest alert of the finding.
    pub last_seen: String,
    /// Number of alerts of the finding.
    pub alerts: u64,
    /// Number of alerts in each of the last 24 hours, ending with the current hour.
    pub trend: Vec<u32>,
    /// The incident of the latest alert. Absent if that alert was silenced, or if its incident is
    /// no longer kept.
    pub incident: Option<FindingIncident>,
    /// ID of the silence, if the latest alert was silenced.
    pub silence: Option<String>,
    /// A key of the process tree: findings with the same key belong to the same tree. Absent if the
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
    /// The origin as text, such as `www-2, service nginx`.
    pub name: String,
    /// Status of the incident. Absent if the incident needs no decision and has none, because all
    /// its alerts are less severe than a warning.
    pub status: Option<IncidentStatus>,
    /// Who is responsible for the incident.
    pub assignee: Option<String>,
    /// The verdict, if a person has resolved the incident.
    pub classification: Option<Classification>,
    /// Receivers whose notification about the incident is pending or has failed.
    pub undelivered: Vec<String>,
}

/// An event of the stream. `event` and `data` are the fields of a server-sent event; `data` is
/// JSON.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "snake_case")]
pub enum StreamEvent {
    /// A new alert that matches the query.
    Alert(Box<Alert>),
    /// Further alerts of a finding.
    Duplicate(Duplicates),
    /// An incident that is new, or whose revision, status, assignee or log has changed.
    Incident(Box<Incident>),
    /// The status of the cluster, at the beginning and after changes.
    Status(StreamStatus),
    /// The client missed too many events, or the member lacks some alerts. The stream continues, but
    /// the client should read its lists again.
    Reload(Empty),
}

/// Further alerts of a finding.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Duplicates {
    /// ID of the finding.
    pub fingerprint: String,
    /// Number of alerts.
    pub alerts: u64,
}

/// The numbers that the web UI shows in the header of each page.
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
