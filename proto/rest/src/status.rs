//! Status and counters.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Sender;
use crate::string_enum::string_enum;

/// The cluster as seen by one member.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    /// The member that served the request.
    pub member: LocalMember,
    /// ID of the cluster.
    pub cluster_id: Option<String>,
    /// This member's Raft role.
    pub role: RaftRole,
    /// ID of the leader.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Index of the last entry in this member's log.
    pub last_log_index: Option<u64>,
    /// Index of the last log entry that this member has applied.
    pub applied_index: Option<u64>,
    /// Index of the last log entry in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Milliseconds since a quorum last responded. Absent unless this member is the leader.
    pub last_quorum_contact_ms: Option<u64>,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// Members that were added but haven't joined yet.
    pub joining: Vec<JoiningMember>,
    /// The `external_url` setting, which links in notifications are based on.
    pub external_url: Option<String>,
    /// Whether this member can serve requests.
    pub ready: bool,
    /// Why this member cannot serve requests.
    pub not_ready: Option<String>,
    /// The alerts that this member stores.
    pub history: History,
    /// Cluster-wide counters.
    pub counters: Counters,
    /// Alerts recently rejected by this member's HTTP input, newest first. They are lost unless the
    /// sender retries.
    pub rejected_alerts: Vec<RejectedAlert>,
    /// Component health for all reachable members and for the receivers.
    pub components: Vec<Component>,
}

string_enum! {
    /// A member's Raft role.
    pub enum RaftRole {
        Leader = "leader",
        Follower = "follower",
        Candidate = "candidate",
        Learner = "learner",
        Stopping = "stopping",
    }
}

/// The health of an aggregator component, agent component or receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Component {
    /// The component name. Examples are `commits`, `disk`, `clock`, `history`, `backups` and
    /// `receiver/NAME` on aggregators, and `capture` and `rules` on agents.
    pub name: String,
    /// The name without its `/NAME`. Absent if the component is from a later release.
    pub kind: Option<String>,
    /// ID of the member that the component belongs to. Absent for cluster-wide components, such as
    /// receivers.
    pub member: Option<u64>,
    /// Health of the component.
    pub state: ComponentState,
    /// Why the component is in this state.
    pub reason: String,
    /// When the component entered this state.
    pub since: String,
}

string_enum! {
    /// Health of a component.
    pub enum ComponentState {
        Ok = "ok",
        Degraded = "degraded",
        Failed = "failed",
    }
}

/// One or more alerts that the HTTP input rejected, all from the same request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RejectedAlert {
    /// When the alert was rejected.
    pub at: String,
    /// Address of the sender.
    pub sender: String,
    /// Name of the rule, if known.
    pub rule: String,
    /// The alert's hostname, if known.
    pub hostname: String,
    /// Why the alert was rejected.
    pub reason: RejectionReason,
    /// Description of the error.
    pub message: String,
    /// Number of rejected alerts.
    pub alerts: u64,
}

string_enum! {
    /// Which part of a request the HTTP input rejected, or `not_stored` if the cluster could not
    /// store the alerts.
    pub enum RejectionReason {
        Token = "token",
        Method = "method",
        Body = "body",
        Json = "json",
        Alert = "alert",
        NotStored = "not_stored",
    }
}

/// The member that served the request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LocalMember {
    /// ID of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// The member's Tiercel version.
    pub version: String,
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Member {
    /// ID of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// The address that other members connect to.
    pub raft: String,
    /// The address that agents connect to.
    pub ingest: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether the member is the leader.
    pub leader: bool,
    /// Index of the last log entry replicated to the member. Only reported by the leader.
    pub match_index: Option<u64>,
    /// Whether the member's storage works and it has applied all but the last few seconds of the
    /// log. False if that is unknown.
    pub up_to_date: bool,
    /// Milliseconds since the member was last known to have working storage and the entire log.
    pub lag_ms: Option<u64>,
}

/// A member that has not joined yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoiningMember {
    /// ID of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// The address that other members connect to.
    pub raft: String,
    /// The address that agents connect to.
    pub ingest: String,
}

/// Alerts that this member stores.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// Number of alerts.
    pub alerts: u64,
    /// Total file size in bytes.
    pub bytes: u64,
    /// Time of the newest alert.
    pub newest_at: Option<String>,
    /// Number of alerts waiting to be written.
    pub queued: u64,
    /// Number of alerts that this member is currently missing.
    pub missing: u64,
    /// Number of alerts that were committed to the Raft log but dropped before reaching the
    /// history. Resets when the member restarts.
    pub dropped: u64,
    /// Number of alerts evicted because the history was full.
    pub evicted: u64,
    /// The sender that had the most alerts evicted the last time the history was full.
    pub top_sender: Option<Sender>,
}

/// Counters since the cluster was bootstrapped. `accepted` is the sum of `notified` and all values
/// of `suppressed`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counters {
    /// Time of the last command applied from the Raft log.
    pub as_of: String,
    /// Index of the last applied log entry.
    pub applied_index: Option<u64>,
    /// Accepted alerts.
    pub accepted: u64,
    /// Alerts that agents retransmitted.
    pub retransmitted: u64,
    /// Invalid alerts.
    pub invalid: u64,
    /// Alerts that a previous cluster had acked.
    pub acked_by_previous_cluster: u64,
    /// Alerts that triggered notifications.
    pub notified: u64,
    /// Alerts that triggered no notification, by reason.
    pub suppressed: BTreeMap<String, u64>,
    /// Alerts that agents dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Rejected batches, by reason.
    pub rejected_batches: BTreeMap<String, u64>,
    /// Number of alert-receiver pairs by outcome, plus a `total`.
    pub routed: BTreeMap<String, u64>,
    /// Notification counters.
    pub notifications: NotificationCounters,
    /// A consistency check: the difference between counter totals that must be equal. Should always
    /// be 0.
    pub imbalance: u64,
}

/// Notification counters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NotificationCounters {
    /// Total number of notifications.
    pub total: u64,
    /// Delivered notifications.
    pub delivered: u64,
    /// Failed notifications, by reason.
    pub failed: BTreeMap<String, u64>,
    /// Notifications canceled by a silence or acknowledgment.
    pub canceled: u64,
    /// Failed notifications that were resent.
    pub resent: u64,
    /// Pending notifications.
    pub pending: u64,
    /// Number of delivery attempts.
    pub attempts: u64,
    /// Attempts that failed and were retried.
    pub retries: u64,
    /// Attempts with an unknown result.
    pub result_unknown: u64,
}
