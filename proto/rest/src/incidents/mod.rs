//! Incidents: as an item of a list, and as a report.

pub(crate) mod decisions;
pub(crate) mod queue;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::activity::Activity;
use crate::alerts::{Alert, Priority};
use crate::processes::ProcessTree;
use crate::string_enum::string_enum;

/// One page of incidents.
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

/// The alerts of one origin, until a person resolves the incident or the origin has been quiet for
/// an hour. For a user with a scope, the counts, times, rules and hosts cover only the alerts in
/// that scope.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incident {
    /// ID of the incident. The condition `incident = ID` finds all of its alerts.
    pub id: String,
    /// Grows with each new finding. A decision names the revision that its author has seen.
    pub revision: u64,
    /// The origin as text, such as `www-2, service nginx`.
    pub name: String,
    /// Who or what is behind the alerts.
    pub origin: Origin,
    /// Key of the incident's group in the queue.
    pub group: String,
    /// Highest priority among the alerts.
    pub priority: Priority,
    /// Status of the incident.
    pub status: IncidentStatus,
    /// When the status last changed. Absent if the incident has always been open.
    pub status_since: Option<String>,
    /// Who is responsible for the incident.
    pub assignee: Option<String>,
    /// The verdict, if a person has resolved the incident.
    pub classification: Option<Classification>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Number of findings.
    pub findings: u64,
    /// MITRE ATT&CK tactics, in the order of an attack.
    pub tactics: Vec<String>,
    /// The first hosts with alerts of the incident.
    pub hostnames: Vec<String>,
    /// The rules, in the order of their first alerts.
    pub rules: Vec<IncidentRule>,
}

string_enum! {
    /// Status of an incident. An incident is `expired` if it had to leave the queue without a
    /// decision, because its sender needed the room.
    pub enum IncidentStatus {
        Open = "open",
        Acknowledged = "acknowledged",
        Resolved = "resolved",
        Expired = "expired",
    }
}

string_enum! {
    /// The verdict of an analyst: an attack, a permitted activity, or a wrong rule.
    pub enum Classification {
        TruePositive = "true_positive",
        Benign = "benign",
        FalsePositive = "false_positive",
    }
}

/// Who or what is behind the alerts of an incident. Texts that do not apply to its kind are empty,
/// and long texts are cut off.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Origin {
    /// What the origin is.
    pub kind: OriginKind,
    /// The host. Workloads and Kubernetes users have none.
    pub host: String,
    /// The user of a login or a scheduled job, or the Kubernetes user.
    pub user: String,
    /// The address from which a login came. Below tmux or screen, these are the addresses of all
    /// open logins of the user, separated by `, `.
    pub address: String,
    /// The command of a job, the unit of a service, or the name of a workload, a container or a
    /// component.
    pub name: String,
    /// The origin without its host, such as `login of carol from 192.0.2.7`. It is empty if the
    /// origin is the host itself.
    pub description: String,
}

string_enum! {
    /// What an origin is. A `component` is a part of Tiercel. An `overflow` stands for the alerts
    /// of a sender that has too many findings.
    pub enum OriginKind {
        Login = "login",
        Job = "job",
        Service = "service",
        Workload = "workload",
        Container = "container",
        KubernetesUser = "kubernetes_user",
        Host = "host",
        Component = "component",
        Overflow = "overflow",
    }
}

/// The alerts of one rule in an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentRule {
    /// Name of the rule.
    pub name: String,
    /// Highest priority among the alerts.
    pub priority: Priority,
    /// Number of findings.
    pub findings: u64,
    /// Number of alerts.
    pub alerts: u64,
}

/// An incident as a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentDetails {
    /// The incident.
    pub incident: Incident,
    /// Where the incident began, such as `apache2, CGI program lookup, as www-data`. It is empty if
    /// the alerts do not say so.
    pub entry_point: String,
    /// What the rules of the incident advise to do, the most severe rule first.
    pub advice: Vec<Advice>,
    /// What has happened to the incident apart from its alerts, oldest first.
    pub log: Vec<LogEntry>,
    /// Incidents that may be part of the same activity. At most 50: first those that a login, an
    /// address, a hash or a URL links, then those of the same group.
    pub related: Vec<RelatedIncident>,
    /// Number of related incidents, including those after the first 50.
    pub related_total: usize,
    /// One entry for each finding, sorted by the time of its first event. Only the 200 most severe
    /// findings are included.
    pub timeline: Vec<TimelineEntry>,
    /// All commands of the origin, with and without alerts, and what follows from them. It is empty with
    /// the parameter `activity=false`.
    pub activity: Activity,
    /// The processes in the alerts of the incident.
    pub tree: ProcessTree,
    /// Why the timeline is incomplete. Absent if it is complete.
    pub missing: Option<String>,
}

/// What the description of a rule says after `What to do:`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Advice {
    /// Name of the rule.
    pub rule: String,
    /// The advice.
    pub text: String,
}

/// An entry in the log of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogEntry {
    /// When it happened.
    pub at: String,
    /// What happened.
    pub kind: LogEntryKind,
    /// What happened as text, without the note, such as `ada resolved it as an attack`.
    pub text: String,
    /// Who made the decision. Absent if the entry is not a decision.
    pub author: Option<String>,
    /// The verdict, if the kind is `resolved`.
    pub classification: Option<Classification>,
    /// The note of the author. Users with a scope get only their own notes.
    pub note: String,
}

string_enum! {
    /// What an entry in the log of an incident records. `notified` is the first notification that
    /// has reached a receiver. With `new_findings`, an acknowledged incident is open again. With
    /// `recovered`, a component is healthy again.
    pub enum LogEntryKind {
        Notified = "notified",
        Acknowledged = "acknowledged",
        Resolved = "resolved",
        Reopened = "reopened",
        Assigned = "assigned",
        Commented = "commented",
        NewFindings = "new_findings",
        Recovered = "recovered",
        Response = "response",
        Expired = "expired",
    }
}

/// An incident that may be part of the same activity as another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RelatedIncident {
    /// The related incident.
    pub incident: Incident,
    /// How the two incidents are related.
    pub relation: Relation,
    /// The relation as text, such as `the login came from web-1 (192.0.2.7)`.
    pub reason: String,
}

string_enum! {
    /// How another incident is related to this one. `login_source`: the other incident is on the
    /// node from which this login came. `login_target`: the other incident is a login that came
    /// from the node of this one. `same_address`: both are logins from the same address.
    /// `same_indicator`: both have run the same file or used the same URL, and few others have.
    /// `same_group`: both are the same activity in different places.
    pub enum Relation {
        LoginSource = "login_source",
        LoginTarget = "login_target",
        SameAddress = "same_address",
        SameIndicator = "same_indicator",
        SameGroup = "same_group",
    }
}

/// The alerts of one finding within an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineEntry {
    /// The first alert of the finding within the incident.
    pub alert: Alert,
    /// Whether the finding was silenced. It then shares the incident's origin, but doesn't count
    /// toward the incident.
    pub silenced: bool,
    /// Number of alerts of the finding within the incident.
    pub alerts: u64,
    /// Time of the event in the latest alert.
    pub last_time: String,
    /// What happened: the command, and the file or address.
    pub activity: String,
    /// The file or the address of the first alert.
    pub object: Option<String>,
    /// The user of the process, and also the login user if the two differ.
    pub user: Option<String>,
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
