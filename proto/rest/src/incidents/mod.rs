//! Incident summaries and detailed reports.

pub(crate) mod decisions;
pub(crate) mod queue;
pub(crate) mod watches;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::activity::Activity;
use crate::alerts::{Alert, Priority};
use crate::string_enum::string_enum;

/// One page of incidents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incidents {
    /// The incidents.
    pub incidents: Vec<Incident>,
    /// Number of incidents that match the query.
    pub total: usize,
    /// The `cursor` parameter for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// The alerts from one origin. An incident collects alerts until a user resolves it or the origin
/// has been quiet for an hour. If the caller has a scope, the counts, timestamps, rules and hosts
/// reflect only the alerts in that scope.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incident {
    /// ID of the incident. The condition `incident = ID` finds all of its alerts.
    pub id: String,
    /// A counter that increases with each new finding. A triage decision specifies the revision
    /// that its author saw.
    pub revision: u64,
    /// The origin's display name, such as `www-2, service nginx`.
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
    /// Who the incident is assigned to.
    pub assignee: Option<String>,
    /// The verdict, if a user resolved the incident.
    pub classification: Option<Classification>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Number of findings.
    pub findings: u64,
    /// MITRE ATT&CK tactics, in kill chain order.
    pub tactics: Vec<String>,
    /// The first few affected hosts.
    pub hostnames: Vec<String>,
    /// The rules that matched, ordered by first alert.
    pub rules: Vec<IncidentRule>,
}

string_enum! {
    /// The status of an incident. An `expired` incident was never resolved, but was evicted from
    /// the queue to make room for other incidents from the same sender.
    pub enum IncidentStatus {
        Open = "open",
        Acknowledged = "acknowledged",
        Resolved = "resolved",
        Expired = "expired",
    }
}

string_enum! {
    /// An analyst's verdict: an attack, authorized activity, or an incorrect rule match.
    pub enum Classification {
        TruePositive = "true_positive",
        Benign = "benign",
        FalsePositive = "false_positive",
    }
}

/// Who or what is behind an incident's alerts. Fields that don't apply to the origin's kind are
/// empty, and long values are truncated.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Origin {
    /// The origin type.
    pub kind: OriginKind,
    /// The Kubernetes cluster, if it has a name.
    pub cluster: String,
    /// The hostname. Empty for workloads, Kubernetes users and cloud users.
    pub host: String,
    /// The user behind a login or scheduled job, or the Kubernetes or cloud user.
    /// For an exec session, every user who could have started it, separated by ` or `.
    pub user: String,
    /// The parts of a `user` that names several: an exec session's possible users, or a Kubernetes
    /// user followed by the user that it impersonated.
    pub users: Vec<String>,
    /// Whether any of the user's logins can attach to the session, as with tmux.
    pub shared_session: bool,
    /// The login's source address. Inside tmux or screen, the addresses of all of the user's open
    /// logins, separated by `, `.
    pub address: String,
    /// The job's command, the service's unit, or the name of the workload, container or component.
    /// For an exec session, `NAMESPACE/POD`.
    pub name: String,
    /// A description of the origin without its host, such as `login by carol from 192.0.2.7`. Empty
    /// if the origin is the host itself.
    pub description: String,
}

string_enum! {
    /// The type of an origin. A `component` is part of Tiercel itself. `overflow` collects alerts
    /// from a sender that has too many findings.
    pub enum OriginKind {
        Login = "login",
        Job = "job",
        Service = "service",
        Workload = "workload",
        ExecSession = "exec",
        Container = "container",
        KubernetesUser = "kubernetes_user",
        CloudUser = "cloud_user",
        Host = "host",
        Component = "component",
        Overflow = "overflow",
    }
}

/// A summary of one rule's alerts in an incident.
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

/// A detailed incident report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentDetails {
    /// The incident.
    pub incident: Incident,
    /// What happened, in one sentence. Empty if none of the alerts are stored.
    pub summary: String,
    /// The rule that gave the incident its priority. An escalation also names the rules that it
    /// combines.
    pub priority_reason: String,
    /// Where the incident started, such as `apache2, CGI program lookup, as www-data`. Empty if
    /// this can't be determined from the alerts.
    pub entry_point: String,
    /// For a login or job, what the entry point adds to the origin, such as `as root`.
    pub entry_point_details: Option<Vec<String>>,
    /// The addresses of the remote clients for which a server ran the commands that alerted.
    pub clients: Vec<String>,
    /// Recommended actions from the incident's rules, most severe rule first.
    pub advice: Vec<Advice>,
    /// The incident's history, excluding alerts, oldest first.
    pub log: Vec<LogEntry>,
    /// Up to 50 incidents that may be part of the same activity. Incidents linked by a login,
    /// address, hash or URL come first, followed by incidents in the same group.
    pub related: Vec<RelatedIncident>,
    /// Total number of related incidents, including any that aren't listed.
    pub related_total: usize,
    /// One entry for each finding, sorted by the time of its first event. Only the 200 most severe
    /// findings are included.
    pub timeline: Vec<TimelineEntry>,
    /// The incident's commands, whether or not they triggered alerts, and the information
    /// derived from them. Empty if the request sets `activity=false`.
    pub activity: Activity,
    /// Why the timeline is incomplete. Absent if it is complete.
    pub missing: Option<String>,
}

impl IncidentDetails {
    /// Returns the incident's priority, followed by its reason if that is known.
    pub fn describe_priority(&self) -> String {
        match &*self.priority_reason {
            "" => self.incident.priority.to_string(),
            reason => format!("{} ({reason})", self.incident.priority),
        }
    }
}

/// The text that follows `What to do:` in a rule's description.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Advice {
    /// Name of the rule.
    pub rule: String,
    /// The advice.
    pub text: String,
}

/// An entry in an incident's log.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogEntry {
    /// Time of the entry.
    pub at: String,
    /// The entry type.
    pub kind: LogEntryKind,
    /// A description of what happened, such as `ada resolved it as an attack`. Doesn't include the
    /// note.
    pub text: String,
    /// Who made the triage decision. Absent if the entry doesn't record a decision.
    pub author: Option<String>,
    /// The verdict, if the kind is `resolved`.
    pub classification: Option<Classification>,
    /// The author's note. Users with a scope see only their own notes.
    pub note: String,
}

string_enum! {
    /// The type of an incident log entry. `notified` records the first notification delivered to a
    /// receiver. `new_findings` means that new findings reopened an acknowledged incident.
    /// `recovered` means that a component is healthy again. `attributed` means that a Kubernetes
    /// API request matches the exec session.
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
        Attributed = "attributed",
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
    /// A description of the relation, such as `the login came from web-1 (192.0.2.7)`.
    pub reason: String,
}

string_enum! {
    /// How another incident is related to this one. `login_source`: the other incident is on the
    /// node that this login came from. `login_target`: the other incident is a login from this
    /// incident's node. `same_address`: both are logins from the same address. `same_indicator`:
    /// both involve the same executed file, URL or outside address, and few other incidents do.
    /// `exec_session`: both are exec sessions by one user or, if a user is unknown, in one pod.
    /// `token`: one is a workload, and the other's user presented its service account token.
    /// `same_group`: both are the same activity in different locations.
    pub enum Relation {
        LoginSource = "login_source",
        LoginTarget = "login_target",
        SameAddress = "same_address",
        SameIndicator = "same_indicator",
        ExecSession = "exec_session",
        Token = "token",
        SameGroup = "same_group",
    }
}

/// One finding's alerts within an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineEntry {
    /// The finding's first alert in the incident.
    pub alert: Alert,
    /// Whether the finding was silenced. A silenced finding shares the incident's origin but
    /// doesn't count toward the incident.
    pub silenced: bool,
    /// Number of alerts for this finding in the incident.
    pub alerts: u64,
    /// Event time of the latest alert.
    pub last_time: String,
    /// What happened: the command, and the file or address that it accessed.
    pub activity: String,
    /// The file or address in the first alert.
    pub object: Option<String>,
    /// The user that the process ran as, plus the login user if different.
    pub user: Option<String>,
}
