//! Status and counters.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Sender;
use crate::string_enum::string_enum;

/// The cluster as seen by one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    /// This node.
    pub node: Node,
    /// ID of the cluster.
    pub cluster_id: Option<String>,
    /// `leader`, `follower`, `candidate` or `learner`.
    pub role: RaftRole,
    /// ID of the leader.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Last log entry.
    pub last_log_index: Option<u64>,
    /// Last applied log entry.
    pub applied_index: Option<u64>,
    /// Last log entry in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Milliseconds since a quorum responded. Only the leader knows it.
    pub last_quorum_contact_ms: Option<u64>,
    /// Members.
    pub members: Vec<Member>,
    /// Members that were added and have not joined yet.
    pub joining: Vec<JoiningMember>,
    /// Whether this node can serve.
    pub ready: bool,
    /// Reason why it cannot.
    pub not_ready: Option<String>,
    /// Stored alerts.
    pub history: History,
    /// Counters.
    pub counters: Counters,
    /// The latest alerts that the HTTP input of this node rejected, newest first. Their sender may not repeat them.
    pub rejected_alerts: Vec<RejectedAlert>,
    /// The components of all members that respond, and the receivers.
    pub components: Vec<Component>,
}

string_enum! {
    /// Role of a node in the cluster.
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
    /// `batcher`, `dispatcher`, `config`, `history`, `backups` or `receiver/NAME`; for agents, such as `detect` or `rules`.
    pub name: String,
    /// ID of its node. Receivers belong to the whole cluster.
    pub node: Option<u64>,
    /// `ok`, `degraded` or `failed`.
    pub state: ComponentState,
    /// Why it has this state.
    pub reason: String,
    /// When it got this state.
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

/// An alert that the HTTP input rejected, or several of one request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RejectedAlert {
    /// When it was rejected.
    pub at: String,
    /// Address of the sender.
    pub sender: String,
    /// Name of the rule, if known.
    pub rule: String,
    /// Name of the node, if known.
    pub hostname: String,
    /// `method`, `body`, `json`, `alert` or `not_stored`.
    pub reason: RejectionReason,
    /// Description of the error.
    pub message: String,
    /// Number of alerts.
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

/// A node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Node {
    /// ID.
    pub id: u64,
    /// Name.
    pub name: String,
    /// Release.
    pub version: String,
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Member {
    /// ID.
    pub id: u64,
    /// Name.
    pub name: String,
    /// Address for other members.
    pub raft: String,
    /// Address for agents.
    pub ingest: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// Last log entry that it has. Only the leader knows it.
    pub match_index: Option<u64>,
}

/// A member that has not joined yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoiningMember {
    /// ID.
    pub id: u64,
    /// Name.
    pub name: String,
    /// Address for other members.
    pub raft: String,
    /// Address for agents.
    pub ingest: String,
}

/// Alerts that this node stores.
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
    /// Alerts that this node lacks now.
    pub missing: u64,
    /// Alerts that did not reach it through the log since the node started.
    pub dropped: u64,
    /// Alerts removed because the history was full.
    pub evicted: u64,
    /// The sender that lost most alerts when the history was last full.
    pub top_sender: Option<Sender>,
}

/// Counters since the cluster was bootstrapped: `accepted` is `notified` and all of `suppressed`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counters {
    /// Time of the last applied command.
    pub as_of: String,
    /// Last applied log entry.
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
    /// Pairs of alert and receiver: `total`, and the same by outcome.
    pub routed: BTreeMap<String, u64>,
    /// Notifications.
    pub notifications: NotificationCounters,
    /// Difference between sums that must be equal. Always 0.
    pub imbalance: u64,
}

/// Counters of notifications.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NotificationCounters {
    /// All notifications.
    pub total: u64,
    /// Delivered notifications.
    pub delivered: u64,
    /// Failed notifications, by reason.
    pub failed: BTreeMap<String, u64>,
    /// Notifications that a silence or acknowledgement cancelled.
    pub cancelled: u64,
    /// Notifications that were merged into a pending one.
    pub coalesced: u64,
    /// Failed notifications that were sent again.
    pub resent: u64,
    /// Pending notifications.
    pub pending: u64,
    /// Attempts.
    pub attempts: u64,
    /// Attempts that failed and were retried.
    pub retries: u64,
    /// Attempts with an unknown result.
    pub result_unknown: u64,
}
