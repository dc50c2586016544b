//! The queue: the incidents that need a decision.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Priority, Sender};
use crate::incidents::IncidentStatus;

/// The open and the acknowledged incidents, however old they are.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Queue {
    /// The open groups, followed by the acknowledged ones. Both are sorted by priority, then by the
    /// number of tactics, then by their latest alert. If there are too many groups, those of the
    /// senders with the most are left out first.
    pub groups: Vec<IncidentGroup>,
    /// How much is open, including the groups that are left out.
    pub open: QueueCounts,
    /// How much is acknowledged, including the groups that are left out.
    pub acknowledged: QueueCounts,
    /// The five senders with the most groups that are left out.
    pub omitted: Vec<OmittedGroups>,
    /// Whether the whole history was searched. A search is needed only for a condition, or for a
    /// user with a scope.
    pub complete: bool,
}

/// The size of a part of the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueCounts {
    /// Number of groups.
    pub groups: usize,
    /// Number of incidents in these groups.
    pub incidents: usize,
}

/// The groups of one sender that a response leaves out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OmittedGroups {
    /// Who has sent the alerts.
    pub sender: Sender,
    /// Number of groups.
    pub groups: usize,
}

/// An incident group: incidents with the same status whose origins differ only in the host, and
/// that began with the same rule and program.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentGroup {
    /// Key of the group, for the parameter `group` of the list of incidents. An open and an
    /// acknowledged group can have the same key.
    pub key: String,
    /// Status of all incidents of the group: `open` or `acknowledged`.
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
    /// What the first incident of the group began with: the command, and the file or address. It is
    /// empty if the alert is not in the history.
    pub activity: String,
    /// The first five people who are responsible for incidents of the group.
    pub assignees: Vec<String>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Number of findings.
    pub findings: u64,
    /// Receivers whose notification about the group is pending or has failed.
    pub undelivered: Vec<String>,
    /// The incidents, beginning with the most severe ones and those with further rules. All groups
    /// together list about 600 incidents, so a large group lists only some of its own.
    pub incidents: Vec<QueueIncident>,
    /// Number of incidents, including those that `incidents` leaves out.
    pub total: usize,
}

/// A rule of a group.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueRule {
    /// Name of the rule.
    pub name: String,
    /// Highest priority among its alerts.
    pub priority: Priority,
    /// Number of incidents with this rule. If it is less than `total` of the group, the other
    /// incidents lack the rule.
    pub incidents: usize,
}

/// An incident in a group.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueIncident {
    /// ID of the incident.
    pub id: String,
    /// Revision of the incident, for a decision about it.
    pub revision: u64,
    /// What tells the incident apart from the others of its group: its host or its workload.
    pub location: String,
    /// Highest priority among its alerts.
    pub priority: Priority,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// The rules of this incident that other incidents of the group lack: the three rarest.
    pub additional_rules: Vec<String>,
}
