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
    /// The member that has responded.
    pub member: LocalMember,
    /// ID of the cluster.
    pub cluster_id: Option<String>,
    /// Role of this member in the cluster.
    pub role: RaftRole,
    /// ID of the leader.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Index of the last entry in the log of this member.
    pub last_log_index: Option<u64>,
    /// Index of the last log entry that this member has applied.
    pub applied_index: Option<u64>,
    /// Index of the last log entry in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Milliseconds since a quorum last responded. Absent unless this member is the leader.
    pub last_quorum_contact_ms: Option<u64>,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// Members that were added and have not joined yet.
    pub joining: Vec<JoiningMember>,
    /// Whether this member can serve requests.
    pub ready: bool,
    /// Why this member cannot serve requests.
    pub not_ready: Option<String>,
    /// The alerts that this member stores.
    pub history: History,
    /// The counters of the whole cluster.
    pub counters: Counters,
    /// The latest alerts that the HTTP input of this member rejected, newest first. They are lost
    /// unless their sender retries.
    pub rejected_alerts: Vec<RejectedAlert>,
    /// The components of all members that respond, and the receivers.
    pub components: Vec<Component>,
}

string_enum! {
    /// Role of a member in the cluster.
    pub enum RaftRole {
        Leader = "leader",
        Follower = "follower",
        Candidate = "candidate",
        Learner = "learner",
        Stopping = "stopping",
    }
}

/// The state of a part of an aggregator or an agent, or of a receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Component {
    /// Name of the component. Aggregators have for example `commits`, `disk`, `clock`, `history`,
    /// `backups` and `receiver/NAME`. Agents have others, such as `detect` and `rules`.
    pub name: String,
    /// ID of the member with the component. Absent for those of the whole cluster, such as receivers.
    pub member: Option<u64>,
    /// Health of the component.
    pub state: ComponentState,
    /// Why the component has this state.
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

/// An alert that the HTTP input rejected, or several alerts of one request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RejectedAlert {
    /// When the alert was rejected.
    pub at: String,
    /// Address of the sender.
    pub sender: String,
    /// Name of the rule, if known.
    pub rule: String,
    /// Name of the node, if known.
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
    /// Release of Tiercel that the member runs.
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
    /// Address to which other members connect.
    pub raft: String,
    /// Address to which agents connect.
    pub ingest: String,
    /// Whether the member has a vote.
    pub voter: bool,
    /// Whether the member is the leader.
    pub leader: bool,
    /// Index of the last log entry that the member has. Absent unless the responding member is the
    /// leader.
    pub match_index: Option<u64>,
}

/// A member that has not joined yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoiningMember {
    /// ID of the member.
    pub id: u64,
    /// Name of the member.
    pub name: String,
    /// Address to which other members connect.
    pub raft: String,
    /// Address to which agents connect.
    pub ingest: String,
}

/// Alerts that this member stores.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// Number of alerts.
    pub alerts: u64,
    /// Size of the files in bytes.
    pub bytes: u64,
    /// Time of the newest alert.
    pub newest_at: Option<String>,
    /// Alerts that are not written yet.
    pub queued: u64,
    /// Alerts that this member lacks now.
    pub missing: u64,
    /// Number of alerts that did not reach the history through the log since the member started.
    pub dropped: u64,
    /// Alerts removed because the history was full.
    pub evicted: u64,
    /// The sender that lost most alerts when the history was last full.
    pub top_sender: Option<Sender>,
}

/// Counters since the cluster was bootstrapped. `accepted` is the sum of `notified` and all values
/// of `suppressed`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counters {
    /// Time of the last applied command.
    pub as_of: String,
    /// Index of the last applied log entry.
    pub applied_index: Option<u64>,
    /// Accepted alerts.
    pub accepted: u64,
    /// Alerts that agents sent again.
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
    /// Number of pairs of an alert and a receiver: under `total`, and under each outcome.
    pub routed: BTreeMap<String, u64>,
    /// Counters of notifications.
    pub notifications: NotificationCounters,
    /// A consistency check: the difference between sums of counters that must be equal. It is
    /// always 0.
    pub imbalance: u64,
}

/// Counters of notifications.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NotificationCounters {
    /// Number of all notifications.
    pub total: u64,
    /// Delivered notifications.
    pub delivered: u64,
    /// Failed notifications, by reason.
    pub failed: BTreeMap<String, u64>,
    /// Notifications that a silence or acknowledgement cancelled.
    pub cancelled: u64,
    /// Failed notifications that were sent again.
    pub resent: u64,
    /// Pending notifications.
    pub pending: u64,
    /// Number of attempts to deliver a notification.
    pub attempts: u64,
    /// Attempts that failed and were retried.
    pub retries: u64,
    /// Attempts with an unknown result.
    pub result_unknown: u64,
}
