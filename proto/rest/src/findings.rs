//! Findings, notes and saved views.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Alert, Priority};
use crate::common::Empty;
use crate::string_enum::string_enum;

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

/// All alerts with the same fingerprint. In the result of a search, the counts, times, hosts and
/// the latest alert cover only the matching alerts.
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
    /// The first eight hosts with alerts of the finding.
    pub hostnames: Vec<String>,
    /// When the cluster accepted the first alert of the finding.
    pub first_seen: String,
    /// When the cluster accepted the latest alert of the finding.
    pub last_seen: String,
    /// Number of alerts of the finding.
    pub alerts: u64,
    /// Number of alerts in each of the last 24 hours, ending with the current hour.
    pub trend: Vec<u32>,
    /// The receivers of the latest notifications about the finding.
    pub notified: Vec<String>,
    /// Receivers whose notification about the finding is pending or has failed. Only the list of
    /// findings fills this field.
    pub undelivered: Vec<String>,
    /// Status of the finding. A finding that is less severe than a warning has no status until
    /// somebody sets one.
    pub status: Option<FindingStatus>,
    /// Who acknowledged or resolved the finding.
    pub owner: Option<String>,
    /// The note that the owner has added to the status.
    pub note: String,
    /// When the finding was acknowledged or resolved.
    pub status_since: Option<String>,
    /// When the acknowledgement expires, unless the finding gets more alerts.
    pub acknowledged_until: Option<String>,
    /// Number of alerts that the acknowledgement has suppressed.
    pub suppressed_alerts: Option<u64>,
    /// The verdict of the analyst, if the finding is resolved.
    pub classification: Option<Classification>,
    /// ID of the silence, if the finding is silenced.
    pub silence: Option<String>,
    /// A key of the process tree: findings with the same key belong to the same tree. Absent if the
    /// latest alert contains no processes.
    pub process_tree: Option<String>,
    /// ID of the latest alert.
    pub latest_id: String,
    /// The latest alert, unless it is no longer in the history of this node.
    pub latest: Option<Alert>,
}

string_enum! {
    /// Status of a finding or an incident.
    pub enum FindingStatus {
        Open = "open",
        Acknowledged = "acknowledged",
        Silenced = "silenced",
        Resolved = "resolved",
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

/// Changes the status of findings.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewStatus {
    /// IDs of the findings, at most 1,000.
    pub fingerprints: Vec<String>,
    /// The new status of the findings.
    pub status: TargetStatus,
    /// The verdict about the findings. Required for `resolved`.
    pub classification: Option<Classification>,
    /// Note for other operators.
    #[serde(default)]
    pub note: String,
    /// An acknowledgement expires after the finding had no alerts for this time. Default: `1h`.
    pub idle_timeout: Option<String>,
}

string_enum! {
    /// A status that a person can set. To silence a finding, create a silence.
    pub enum TargetStatus {
        Open = "open",
        Acknowledged = "acknowledged",
        Resolved = "resolved",
    }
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
    /// A finding that is new, or whose status or priority has changed. `latest` is absent.
    Finding(Box<Finding>),
    /// A new note.
    Note(Note),
    /// The status of the cluster, at the beginning and after changes.
    Status(StreamStatus),
    /// The client missed too many events, or the node lacks some alerts. The stream continues, but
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
    /// Number of open findings.
    pub open_findings: usize,
    /// Number of offline agents.
    pub offline_agents: usize,
    /// Number of failed notifications that can be resent.
    pub failed_notifications: usize,
    /// Whether the cluster has a leader.
    pub has_leader: bool,
}

/// Notes, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Notes {
    /// The notes.
    pub notes: Vec<Note>,
}

/// A note for other operators.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Note {
    /// ID of the note.
    pub id: u64,
    /// When the note was written.
    pub at: String,
    /// Who wrote the note.
    pub author: String,
    /// What kind of subject the note is about.
    pub about: NoteSubjectKind,
    /// Fingerprint of the finding, ID of the alert, or name of the host; empty for a note about the
    /// shift.
    pub subject: String,
    /// Text of the note.
    pub text: String,
}

string_enum! {
    /// What a note is about.
    pub enum NoteSubjectKind {
        Finding = "finding",
        Alert = "alert",
        Host = "host",
        Shift = "shift",
    }
}

/// A new note.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNote {
    /// What kind of subject the note is about.
    pub about: NoteSubjectKind,
    /// Fingerprint of the finding, ID of the alert, or name of the host.
    #[serde(default)]
    pub subject: String,
    /// Text of the note.
    pub text: String,
}

/// The saved views of the user, and the views that other users share.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Views {
    /// The views, sorted by name.
    pub views: Vec<View>,
}

/// A saved page of the web UI with its condition, time range and columns.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct View {
    /// Name of the view.
    pub name: String,
    /// Path and query of the page, such as `/alerts?q=...`.
    pub url: String,
    /// Whether all users see the view.
    pub shared: bool,
    /// Who saved the view.
    pub owner: String,
}

/// Content of a saved view.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewView {
    /// Path and query of the page.
    pub url: String,
    /// Whether all users see the view.
    #[serde(default)]
    pub shared: bool,
}
