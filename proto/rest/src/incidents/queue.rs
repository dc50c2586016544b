//! The queue: the incidents that need a decision.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Priority, Sender};
use crate::incidents::IncidentStatus;

/// The open and the acknowledged incidents, however old they are.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Queue {
    /// The open rows, followed by the acknowledged ones. Both are sorted by priority, then by the
    /// number of tactics, then by their latest alert. If there are too many rows, those of the
    /// senders with the most are left out first.
    pub rows: Vec<QueueRow>,
    /// How much is open, including the rows that are left out.
    pub open: QueueCounts,
    /// How much is acknowledged, including the rows that are left out.
    pub acknowledged: QueueCounts,
    /// The five senders with the most rows that are left out.
    pub omitted: Vec<OmittedRows>,
    /// Whether the whole history was searched. A search is needed only for a condition, or for a
    /// user with a scope.
    pub complete: bool,
}

/// The size of a part of the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueCounts {
    /// Number of rows.
    pub rows: usize,
    /// Number of incidents in these rows.
    pub incidents: usize,
}

/// The rows of one sender that a response leaves out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OmittedRows {
    /// Who has sent the alerts.
    pub sender: Sender,
    /// Number of rows.
    pub rows: usize,
}

/// A row of the queue: incidents with the same status whose origins differ only in the host, and
/// that began with the same rule and program.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueRow {
    /// Key of the row, for the parameter `row` of the list of incidents. An open and an
    /// acknowledged row can have the same key.
    pub key: String,
    /// Status of all incidents of the row: `open` or `acknowledged`.
    pub status: IncidentStatus,
    /// The origin as text, such as `www-2, service nginx` or `12 hosts, service nginx`.
    pub name: String,
    /// Highest priority among the incidents.
    pub priority: Priority,
    /// MITRE ATT&CK tactics of the incidents, in the order of an attack.
    pub tactics: Vec<String>,
    /// The 12 most severe rules, in the order of their first alerts.
    pub rules: Vec<QueueRule>,
    /// Number of rules, including those that `rules` leaves out.
    pub rules_total: usize,
    /// What the first incident of the row began with: the command, and the file or address. It is
    /// empty if the alert is not in the history.
    pub activity: String,
    /// The first five people who are responsible for incidents of the row.
    pub assignees: Vec<String>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Number of findings.
    pub findings: u64,
    /// Receivers whose notification about the row is pending or has failed.
    pub undelivered: Vec<String>,
    /// The incidents, beginning with the most severe ones and those with further rules. All rows
    /// together list about 600 incidents, so a large row lists only some of its own.
    pub incidents: Vec<QueueIncident>,
    /// Number of incidents, including those that `incidents` leaves out.
    pub total: usize,
}

/// A rule of a row.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueRule {
    /// Name of the rule.
    pub name: String,
    /// Highest priority among its alerts.
    pub priority: Priority,
    /// Number of incidents with this rule. If it is less than `total` of the row, the other
    /// incidents lack the rule.
    pub incidents: usize,
}

/// An incident in a row.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueIncident {
    /// ID of the incident.
    pub id: String,
    /// Revision of the incident, for a decision about it.
    pub revision: u64,
    /// What tells the incident apart from the others of its row: its host or its workload.
    pub place: String,
    /// Highest priority among its alerts.
    pub priority: Priority,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// The rules of this incident that other incidents of the row lack: the three rarest.
    pub further_rules: Vec<String>,
}
