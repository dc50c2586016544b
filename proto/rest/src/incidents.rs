//! Incidents, and the queue of what needs a decision.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Alert, Priority};
use crate::findings::{Classification, FindingStatus, Note, TargetStatus};
use crate::processes::ProcessTree;
use crate::string_enum::string_enum;

/// One page of incidents, sorted by priority, then by the number of tactics, then by the time of
/// the latest alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incidents {
    /// The incidents.
    pub incidents: Vec<Incident>,
    /// Number of incidents that match the query.
    pub total: usize,
    /// Value of the parameter `cursor` for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// The findings of one login, service, container, workload or host that follow each other within an
/// hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incident {
    /// ID of the incident, which is the ID of its first alert. The condition `incident = ID` finds
    /// all of its alerts.
    pub id: String,
    /// Where the incident happened, such as `www-2, service nginx`.
    pub name: String,
    /// Highest priority among the findings of the incident.
    pub priority: Priority,
    /// Status of the incident. It is `open` while any of its findings is open.
    pub status: FindingStatus,
    /// Who most recently acknowledged or resolved a finding of the incident.
    pub owner: Option<String>,
    /// When the cluster accepted the first alert of the incident.
    pub first_seen: String,
    /// When the cluster accepted the latest alert of the incident.
    pub last_seen: String,
    /// Number of alerts of the incident. In the result of a search, only matching alerts count.
    pub alerts: u64,
    /// MITRE ATT&CK tactics, in the order of an attack.
    pub tactics: Vec<String>,
    /// The first hosts with alerts of the incident.
    pub hostnames: Vec<String>,
    /// The 64 most severe findings of the incident, in the order of their first alerts.
    pub findings: Vec<IncidentFinding>,
    /// Whether the incident has more findings than `findings` lists.
    pub has_more_findings: bool,
}

/// A finding of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentFinding {
    /// ID of the finding.
    pub fingerprint: String,
    /// Name of the rule that matched.
    pub rule: String,
    /// Highest priority among the alerts of the finding.
    pub priority: Priority,
    /// Status of the finding. A finding that is less severe than a warning has no status until
    /// somebody sets one.
    pub status: Option<FindingStatus>,
}

/// The findings that a decision about an incident has changed. They can include findings that
/// arrived just before the decision.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChangedFindings {
    /// The rule of each changed finding.
    pub rules: Vec<String>,
}

/// An incident as a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentDetails {
    /// The incident.
    pub incident: Incident,
    /// A sentence about the process or user with which the incident began.
    pub origin: String,
    /// The first delivered notification of each receiver.
    pub notified: Vec<Notified>,
    /// One entry for each finding, sorted by the time of its first event. Only the 200 most severe
    /// findings are included.
    pub timeline: Vec<TimelineEntry>,
    /// The processes in the alerts of the incident.
    pub tree: ProcessTree,
    /// Notes about the incident and its findings, oldest first. Users with a scope get no notes.
    pub notes: Vec<Note>,
    /// Why the timeline is incomplete. Absent if it is complete.
    pub missing: Option<String>,
}

/// A delivered notification.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notified {
    /// Name of the receiver.
    pub receiver: String,
    /// When the receiver confirmed the notification.
    pub at: String,
}

/// The alerts of one finding within an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineEntry {
    /// The first alert of the finding within the incident.
    pub alert: Alert,
    /// Number of alerts of the finding within the incident.
    pub alerts: u64,
    /// Time of the event in the latest alert.
    pub last_time: String,
    /// What happened: the command, and the file or address.
    pub activity: String,
    /// The user of the process, and also the login user if the two differ.
    pub user: Option<String>,
    /// Status of the finding.
    pub status: Option<FindingStatus>,
    /// Index of the process of the alert in `tree.processes`.
    pub process: Option<usize>,
}

/// The programs, files and addresses of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Artifacts {
    /// At most 20 artifacts of each kind, in the order of the timeline.
    pub artifacts: Vec<Artifact>,
    /// Whether the whole history was searched.
    pub complete: bool,
}

/// A program, file or address of an incident, and where else it appears in the alerts of the
/// history.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Artifact {
    /// Whether the artifact is a program, a file or an address.
    pub kind: ArtifactKind,
    /// The path of the program or file, or the address with its port.
    pub value: String,
    /// Whether the incident has written or removed the file.
    pub written: bool,
    /// A search condition for the alerts that name the artifact.
    pub condition: String,
    /// Number of alerts that name the artifact.
    pub alerts: u64,
    /// When the cluster accepted the first alert that names the artifact.
    pub first_seen: String,
    /// Whether the artifact is new: no alert named it earlier than an hour before the incident.
    pub new: bool,
    /// Number of hosts outside of the incident with alerts that name the artifact.
    pub other_hosts: usize,
    /// Names of the first three hosts in `other_hosts`.
    pub other_hostnames: Vec<String>,
    /// Number of other workloads, on any host, with alerts that name the artifact.
    pub other_workloads: usize,
    /// Names of the first three workloads in `other_workloads`, such as `shop/checkout`.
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

/// Changes the status of the findings that an incident has now. Findings that are already resolved
/// change only if the new status is `open`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IncidentStatus {
    /// The new status of the findings.
    pub status: TargetStatus,
    /// The verdict about the incident. Required for `resolved`.
    pub classification: Option<Classification>,
    /// Note for other operators.
    #[serde(default)]
    pub note: String,
}

/// The incidents and findings that need a decision, however old they are. The same activity on
/// several resources is one row.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Queue {
    /// Open incidents.
    pub incidents: QueueSection,
    /// Open findings that do not belong to an incident.
    pub findings: QueueSection,
    /// Incidents and findings that somebody is working on.
    pub acknowledged: QueueSection,
    /// Whether the whole history was searched. A search is needed only for a condition, or for a
    /// user with a scope.
    pub complete: bool,
}

/// A part of the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueSection {
    /// The first 50 rows, sorted like the list of incidents.
    pub rows: Vec<QueueRow>,
    /// Number of rows, including those after the first 50.
    pub total: usize,
    /// Number of the incidents or findings in all rows.
    pub items: usize,
}

/// A row of the queue: incidents with the same findings, or a single finding, on one or several
/// resources.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueRow {
    /// Identifies the row. The key changes only when the oldest item of the row changes.
    pub key: String,
    /// Whether the items of the row are incidents or findings.
    pub kind: QueueRowKind,
    /// Highest priority among the items of the row.
    pub priority: Priority,
    /// The rules, in the order of their first alerts.
    pub rules: Vec<String>,
    /// MITRE ATT&CK tactics of the incidents in the row.
    pub tactics: Vec<String>,
    /// Who has acknowledged the row.
    pub owner: Option<String>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Receivers whose notification about the row is pending or has failed.
    pub undelivered: Vec<String>,
    /// The latest alert of the finding, or an example for a row of several incidents. Absent if the
    /// alert is no longer in the history.
    pub latest: Option<Alert>,
    /// The incidents or findings, the latest first. At most 500.
    pub items: Vec<QueueItem>,
    /// Number of incidents or findings in the row, including those after the first 500.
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
    /// Where the incident or the finding happened.
    pub name: String,
    /// The findings of the item that are not resolved.
    pub findings: Vec<IncidentFinding>,
    /// Whether the item is an incident with more findings than `findings` lists. Those are only in
    /// the history.
    pub has_more_findings: bool,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
}
