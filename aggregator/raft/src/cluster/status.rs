//! Status of the cluster, for operators and other modules.

use crate::protocol::types::{Member, NodeId, RaftMetrics};
use openraft::ServerState;
use tiercel_state::{JoiningMember, State};
use uuid::Uuid;

/// Role of a node in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Appends new entries to the log and replicates them.
    Leader,
    /// Replicates the log of the leader and has a vote.
    Follower,
    /// Requests votes in an election.
    Candidate,
    /// Replicates the log of the leader without a vote.
    Learner,
    Stopping,
}

impl Role {
    /// Returns the name for the API, logs and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl From<ServerState> for Role {
    fn from(state: ServerState) -> Self {
        match state {
            ServerState::Leader => Self::Leader,
            ServerState::Follower => Self::Follower,
            ServerState::Candidate => Self::Candidate,
            ServerState::Learner => Self::Learner,
            ServerState::Shutdown => Self::Stopping,
        }
    }
}

/// The current leader from the view of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This node is the leader.
    Here { term: u64 },
    /// Another node is the leader.
    Elsewhere {
        /// ID of the leader.
        node: NodeId,
        /// Name and addresses of the leader.
        member: Member,
    },
    /// No leader is known.
    Nowhere,
}

/// Status of the cluster from the view of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    pub node: NodeId,
    /// ID of the cluster; `None` until the first leader has assigned it.
    pub cluster_id: Option<Uuid>,
    pub role: Role,
    pub term: u64,
    /// ID of the leader, if known.
    pub leader: Option<NodeId>,
    /// Log index of the last entry on this node.
    pub last_log_index: Option<u64>,
    /// Log index of the last entry applied on this node.
    pub applied_index: Option<u64>,
    /// Log index of the last entry in the newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Log index of the last purged entry.
    pub purged_index: Option<u64>,
    /// Milliseconds since the last quorum contact; `None` if this node is not the leader.
    pub last_quorum_contact_ms: Option<u64>,
    /// Voters and learners.
    pub members: Vec<MemberStatus>,
    /// Nodes that were admitted with a join token and have not joined yet.
    pub joining: Vec<(NodeId, Member)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub node: NodeId,
    /// Name and addresses of the member.
    pub member: Member,
    pub is_voter: bool,
    /// Log index of the last entry known to be replicated to the member; `None` if this node is not
    /// the leader.
    pub match_index: Option<u64>,
}

impl ClusterStatus {
    /// Combines the metrics of openraft with the cluster ID and the joining members from the
    /// replicated state.
    pub(crate) fn new(metrics: &RaftMetrics, state: &State) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: Vec<_> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(node, member)| MemberStatus {
            node: *node,
            member: member.clone(),
            is_voter: voters.contains(node),
            match_index: match_index(metrics, *node),
        });

        Self {
            node: metrics.id,
            cluster_id: state.cluster_id(),
            role: metrics.state.into(),
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_log_index: metrics.last_log_index,
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            last_quorum_contact_ms: metrics.millis_since_quorum_ack,
            members: members.collect(),
            joining: state
                .membership()
                .joining()
                .map(|(node, joining_member)| (node, joining_member.into()))
                .collect(),
        }
    }
}

/// Returns the index of the last entry that is replicated to `node`. Only the leader knows it.
fn match_index(metrics: &RaftMetrics, node: NodeId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&node)?;
    matched.map(|log_id| log_id.index)
}

impl From<&JoiningMember> for Member {
    fn from(joining_member: &JoiningMember) -> Self {
        Self {
            name: joining_member.name.to_string(),
            ..Self::at(&*joining_member.raft, &*joining_member.ingest)
        }
    }
}

impl Leadership {
    /// Reads the leader from the metrics of openraft. A leader that restarts believes that it still
    /// leads until it learns of a newer term, so it only counts after a quorum has responded.
    pub(crate) fn new(metrics: &RaftMetrics) -> Self {
        let is_confirmed =
            metrics.state == ServerState::Leader && metrics.millis_since_quorum_ack.is_some();
        match metrics.current_leader {
            Some(leader) if leader == metrics.id && is_confirmed => Self::Here {
                term: metrics.current_term,
            },
            Some(leader) if leader != metrics.id => metrics
                .membership_config
                .membership()
                .get_node(&leader)
                .map_or(Self::Nowhere, |member| Self::Elsewhere {
                    node: leader,
                    member: member.clone(),
                }),
            Some(_) | None => Self::Nowhere,
        }
    }
}
