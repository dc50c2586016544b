//! The queue of incidents awaiting a triage decision.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::{Priority, Sender};
use crate::incidents::IncidentStatus;

/// All open and acknowledged incidents, regardless of age.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Queue {
    /// Open groups, followed by acknowledged groups. Each section is sorted by priority, then by
    /// number of tactics, then by number of rules, then by latest alert, using each group's most
    /// urgent incident. If there are too many to list, groups are omitted first from the senders
    /// that have the most.
    pub groups: Vec<IncidentGroup>,
    /// Totals for open incidents, including omitted groups.
    pub open: QueueCounts,
    /// Totals for acknowledged incidents, including omitted groups.
    pub acknowledged: QueueCounts,
    /// The five senders with the most omitted groups.
    pub omitted: Vec<OmittedGroups>,
    /// Whether the entire history was searched. A search is only needed if the request has a
    /// condition or the caller has a scope.
    pub complete: bool,
}

/// Totals for one section of the queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueCounts {
    /// Number of groups.
    pub groups: usize,
    /// Total number of incidents in the groups.
    pub incidents: usize,
}

/// The number of groups from one sender that were omitted from the response.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OmittedGroups {
    /// Who sent the alerts.
    pub sender: Sender,
    /// Number of groups.
    pub groups: usize,
}

/// A set of incidents that have the same status, started with the same rule and program, and have
/// origins that differ only by host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentGroup {
    /// The group key. Pass it as the `group` parameter when listing incidents. An open group and an
    /// acknowledged group can share a key.
    pub key: String,
    /// The status shared by all incidents in the group: `open` or `acknowledged`.
    pub status: IncidentStatus,
    /// The origin's display name, such as `www-2, service nginx` or `12 hosts, service nginx`.
    pub name: String,
    /// Highest priority among the incidents.
    pub priority: Priority,
    /// What happened in the group's first incident, in one sentence. Empty if its alerts aren't in
    /// the history.
    pub summary: String,
    /// The most severe rule in the group's first incident.
    pub rule: String,
    /// The first five users assigned to incidents in the group.
    pub assignees: Vec<String>,
    /// When the cluster accepted the first alert.
    pub first_seen: String,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// Number of alerts.
    pub alerts: u64,
    /// Receivers with a pending or failed notification for the group.
    pub undelivered: Vec<String>,
    /// The incidents. The most severe ones and those with `additional_rules` come first. A response
    /// lists at most about 600 incidents across all groups, so large groups are truncated.
    pub incidents: Vec<QueueIncident>,
    /// Total number of incidents, including any omitted from `incidents`.
    pub total: usize,
}

/// An incident in a group.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueIncident {
    /// ID of the incident.
    pub id: String,
    /// The incident's revision, for use in decisions.
    pub revision: u64,
    /// The host or workload that distinguishes the incident from the rest of its group.
    pub location: String,
    /// Highest priority among the incident's alerts.
    pub priority: Priority,
    /// When the cluster accepted the latest alert.
    pub last_seen: String,
    /// The three rarest rules that matched in this incident but not in every incident in the group.
    pub additional_rules: Vec<String>,
}
