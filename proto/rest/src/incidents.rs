//! Incidents, and the queue of what needs a decision.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Alert, Note, ProcessTree};
use crate::alerts::Priority;
use crate::findings::{Classification, FindingStatus, TargetStatus};
use crate::string_enum::string_enum;

/// One page of incidents: by priority, then by the number of tactics, then by the latest alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incidents {
    /// The incidents.
    pub incidents: Vec<Incident>,
    /// Number of incidents that match the query.
    pub total: usize,
    /// Value of `cursor` for the next page.
    pub next_cursor: Option<String>,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// The findings of one login, service, container, workload or host that follow each other within an hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incident {
    /// ID: that of its first alert. The condition `incident = ID` finds its alerts.
    pub id: String,
    /// Where it happened, such as `www-2, service nginx`.
    pub name: String,
    /// Highest priority of its findings.
    pub priority: Priority,
    /// `open` if one of its findings is, otherwise `acknowledged`, `silenced` or `resolved`.
    pub status: FindingStatus,
    /// Who has decided last about one of its findings.
    pub owner: Option<String>,
    /// When the cluster accepted its first alert.
    pub first_seen: String,
    /// When the cluster accepted its latest alert.
    pub last_seen: String,
    /// Number of alerts within the search.
    pub alerts: u64,
    /// MITRE ATT&CK tactics, in the order of an attack.
    pub tactics: Vec<String>,
    /// The first hosts.
    pub hostnames: Vec<String>,
    /// Its 64 most severe findings, in the order of their first alerts.
    pub findings: Vec<IncidentFinding>,
    /// Whether it has further findings.
    pub has_more_findings: bool,
}

/// A finding of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentFinding {
    /// ID.
    pub fingerprint: String,
    /// Rule.
    pub rule: String,
    /// Highest priority of its alerts.
    pub priority: Priority,
    /// As in the list of findings.
    pub status: Option<FindingStatus>,
}

/// The findings that a decision about an incident has changed. Some may have arrived a moment ago.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChangedFindings {
    /// The rule of each.
    pub rules: Vec<String>,
}

/// An incident as a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentDetails {
    /// The incident.
    pub incident: Incident,
    /// A sentence about the process or user with which it began.
    pub origin: String,
    /// The first delivered notification of each receiver.
    pub notified: Vec<Notified>,
    /// One entry for each finding, by the time of its first event. At most the 200 most severe ones.
    pub timeline: Vec<TimelineEntry>,
    /// The processes of its alerts.
    pub tree: ProcessTree,
    /// Notes about it and its findings, oldest first. Empty for users with a scope.
    pub notes: Vec<Note>,
    /// Set if the timeline is partial: why.
    pub missing: Option<String>,
}

/// A delivered notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notified {
    /// Name of the receiver.
    pub receiver: String,
    /// When the receiver confirmed it.
    pub at: String,
}

/// The alerts of one finding within an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineEntry {
    /// The first one.
    pub alert: Alert,
    /// Their number.
    pub alerts: u64,
    /// Time of the event of the latest one.
    pub last_time: String,
    /// The command, and the file or address.
    pub activity: String,
    /// The user, with the login user if that is another one.
    pub user: Option<String>,
    /// Status of the finding.
    pub status: Option<FindingStatus>,
    /// Index of its process in the tree.
    pub process: Option<usize>,
}

/// The programs, files and addresses of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Artifacts {
    /// At most 20 of each kind, in the order of the timeline.
    pub artifacts: Vec<Artifact>,
    /// Whether the whole history was searched.
    pub complete: bool,
}

/// A program, file or address, and where the alerts in the history name it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Artifact {
    /// `program`, `file` or `address`.
    pub kind: ArtifactKind,
    /// Path, or address and port.
    pub value: String,
    /// Whether the incident has written or removed the file.
    pub written: bool,
    /// The condition that finds these alerts.
    pub condition: String,
    /// Their number.
    pub alerts: u64,
    /// When the cluster accepted the first one.
    pub first_seen: String,
    /// Whether there was none until an hour before the incident.
    pub new: bool,
    /// Number of hosts with such alerts that are not part of the incident.
    pub other_hosts: usize,
    /// The first three of them.
    pub other_hostnames: Vec<String>,
    /// Number of other workloads with such alerts, on any host.
    pub other_workloads: usize,
    /// The first three of them, such as `shop/checkout`.
    pub other_workload_names: Vec<String>,
}

string_enum! {
    /// What an artifact is.
    pub enum ArtifactKind {
        Program = "program",
        File = "file",
        Address = "address",
    }
}

/// Changes the status of the present findings of an incident. Resolved ones are only changed by `open`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IncidentStatus {
    /// `open`, `acknowledged` or `resolved`.
    pub status: TargetStatus,
    /// Required for `resolved`.
    pub classification: Option<Classification>,
    /// Note for other operators.
    #[serde(default)]
    pub note: String,
}

/// What needs a decision, whatever its age. The same activity on several resources is one row.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Queue {
    /// Open incidents.
    pub incidents: QueueSection,
    /// Open findings that are part of none.
    pub findings: QueueSection,
    /// Incidents and findings that somebody is working on.
    pub acknowledged: QueueSection,
    /// Whether the whole history was searched, if a condition or a scope requires that.
    pub complete: bool,
}

/// A part of the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueSection {
    /// The first 50, in the order of incidents.
    pub rows: Vec<QueueRow>,
    /// Number of all rows.
    pub total: usize,
    /// Number of the incidents or findings in all rows.
    pub items: usize,
}

/// Incidents with the same findings, or one finding, on one or several resources.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueRow {
    /// The same as long as the row has the same oldest item.
    pub key: String,
    /// `incident` or `finding`.
    pub kind: QueueRowKind,
    /// Highest priority.
    pub priority: Priority,
    /// The rules, in the order of their first alerts.
    pub rules: Vec<String>,
    /// Those of the incidents.
    pub tactics: Vec<String>,
    /// Who has acknowledged it.
    pub owner: Option<String>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Receivers whose notification about it is pending or has failed.
    pub undelivered: Vec<String>,
    /// The latest alert of a finding, or an example for several incidents, if it is in the history.
    pub latest: Option<Alert>,
    /// The incidents or findings, the latest first. At most 500.
    pub items: Vec<QueueItem>,
    /// Their number.
    pub total: usize,
}

string_enum! {
    /// Whether a row of the queue consists of incidents or of findings.
    pub enum QueueRowKind {
        Incident = "incident",
        Finding = "finding",
    }
}

/// An incident or a finding in the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueItem {
    /// ID of the incident, or of the latest alert of the finding.
    pub id: String,
    /// Where it happened.
    pub name: String,
    /// Its findings that are not resolved.
    pub findings: Vec<IncidentFinding>,
    /// Whether it is an incident with further findings, which only the history knows.
    pub has_more_findings: bool,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
}
