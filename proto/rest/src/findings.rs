//! Findings, notes and saved views.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Alert, Empty};
use crate::alerts::Priority;
use crate::string_enum::string_enum;

/// One page of findings.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Findings {
    /// The findings.
    pub findings: Vec<Finding>,
    /// Number of findings that match the query.
    pub total: usize,
    /// Value of `cursor` for the next page.
    pub next_cursor: Option<String>,
    /// Value of `after` for the stream, to continue after this response.
    pub head: String,
    /// Whether the whole time range was searched.
    pub complete: bool,
}

/// All alerts with the same fingerprint. Numbers, times, hosts and the latest alert are those within the search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Finding {
    /// ID.
    pub fingerprint: String,
    /// Rule.
    pub rule: String,
    /// Highest priority of its alerts.
    pub priority: Priority,
    /// Where it happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// The first eight hosts.
    pub hostnames: Vec<String>,
    /// When the cluster accepted its first alert.
    pub first_seen: String,
    /// When the cluster accepted its latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Number of alerts in each of the last 24 hours, the current one last.
    pub trend: Vec<u32>,
    /// Receivers that were notified last.
    pub notified: Vec<String>,
    /// Receivers whose notification about it is pending or has failed. Only in the list of findings.
    pub undelivered: Vec<String>,
    /// `open`, `acknowledged`, `silenced` or `resolved`. Findings below warning have none until somebody sets it.
    pub status: Option<FindingStatus>,
    /// Who acknowledged or resolved it.
    pub owner: Option<String>,
    /// Note of the owner.
    pub note: String,
    /// When it was acknowledged or resolved.
    pub status_since: Option<String>,
    /// When its acknowledgement expires, if there are no more alerts.
    pub acknowledged_until: Option<String>,
    /// Number of alerts that its acknowledgement has suppressed.
    pub suppressed_alerts: Option<u64>,
    /// `true_positive`, `benign` or `false_positive`, if it is resolved.
    pub classification: Option<Classification>,
    /// The silence, if it is silenced.
    pub silence: Option<String>,
    /// Findings with the same text belong to one process tree. Absent if the latest alert contains no processes.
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
    /// `open`, `acknowledged` or `resolved`.
    pub status: TargetStatus,
    /// `true_positive`, `benign` or `false_positive`. Required for `resolved`.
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

/// An event of the stream. `event` and `data` are the fields of a server-sent event; `data` is JSON.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "snake_case")]
pub enum StreamEvent {
    /// A new alert that matches the query.
    Alert(Box<Alert>),
    /// Further alerts of a finding.
    Duplicate(Duplicates),
    /// A finding that is new or has another status or priority, without its latest alert.
    Finding(Box<Finding>),
    /// A new note.
    Note(Note),
    /// The status of the cluster, at the beginning and after changes.
    Status(StreamStatus),
    /// The client missed too many events, or the node lacks some alerts. The stream continues; read the lists again.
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

/// Numbers for the header of each page.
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
    /// ID.
    pub id: u64,
    /// Time.
    pub at: String,
    /// Author.
    pub author: String,
    /// `finding`, `alert`, `host` or `shift`.
    pub about: NoteSubjectKind,
    /// Fingerprint of the finding, ID of the alert, or name of the host; empty for a note about the shift.
    pub subject: String,
    /// Text.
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
    /// `finding`, `alert`, `host` or `shift`.
    pub about: NoteSubjectKind,
    /// Fingerprint of the finding, ID of the alert, or name of the host.
    #[serde(default)]
    pub subject: String,
    /// Text.
    pub text: String,
}

/// Views of the user, and those that others share.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Views {
    /// The views, by name.
    pub views: Vec<View>,
}

/// A saved page of the web UI with its condition, time range and columns.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct View {
    /// Name.
    pub name: String,
    /// Path and query of the page, such as `/alerts?q=...`.
    pub url: String,
    /// Whether everybody sees it.
    pub shared: bool,
    /// Who saved it.
    pub owner: String,
}

/// Content of a saved view.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewView {
    /// Path and query of the page.
    pub url: String,
    /// Whether everybody sees it.
    #[serde(default)]
    pub shared: bool,
}
