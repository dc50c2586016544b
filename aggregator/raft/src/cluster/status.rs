//! Cluster status, for operators and other modules.

use crate::lag::Lag;
use crate::protocol::types::{Member, MemberId, RaftMetrics};
use openraft::ServerState;
use tiercel_state::{JoiningMember, State};
use uuid::Uuid;

/// A member's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Appends new entries to the log and replicates them.
    Leader,
    /// Replicates the leader's log and can vote.
    Follower,
    /// Requests votes in an election.
    Candidate,
    /// Replicates the leader's log but can't vote.
    Learner,
    Stopping,
}

impl Role {
    /// Returns the name used in the API, logs and metrics.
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

/// This member's view of the current leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This member is the leader.
    Local { term: u64 },
    /// Another member is the leader.
    Remote {
        /// The leader's ID.
        member_id: MemberId,
        /// The leader's name and addresses.
        member: Member,
    },
    /// No leader is known.
    Unknown,
}

/// This member's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    pub member_id: MemberId,
    /// The cluster ID. `None` until the first leader assigns it.
    pub cluster_id: Option<Uuid>,
    pub role: Role,
    pub term: u64,
    /// The leader's ID, if known.
    pub leader: Option<MemberId>,
    /// Index of the last entry in this member's log.
    pub last_log_index: Option<u64>,
    /// Index of the last entry that this member applied.
    pub applied_index: Option<u64>,
    /// Index of the last entry in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the last purged entry.
    pub purged_index: Option<u64>,
    /// Milliseconds since the last quorum contact. `None` unless this member is the leader.
    pub last_quorum_contact_ms: Option<u64>,
    /// How far this member is behind the cluster.
    pub lag: Lag,
    /// Voters and learners.
    pub members: Vec<MemberStatus>,
    /// Members that were issued a join token but haven't joined yet.
    pub joining: Vec<(MemberId, Member)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub member_id: MemberId,
    /// The member's name and addresses.
    pub member: Member,
    pub is_voter: bool,
    /// Index of the last entry known to be replicated to the member. Available only on the leader.
    pub match_index: Option<u64>,
}

impl ClusterStatus {
    /// Combines openraft's metrics with the cluster ID and joining members from the replicated
    /// state.
    pub(crate) fn new(metrics: &RaftMetrics, state: &State, lag: Lag) -> Self {
        let membership = metrics.membership_config.membership();
        let voters: Vec<_> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(member_id, member)| MemberStatus {
            member_id: *member_id,
            member: member.clone(),
            is_voter: voters.contains(member_id),
            match_index: match_index(metrics, *member_id),
        });

        Self {
            member_id: metrics.id,
            cluster_id: state.cluster_id(),
            role: metrics.state.into(),
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_log_index: metrics.last_log_index,
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            last_quorum_contact_ms: metrics.millis_since_quorum_ack,
            lag,
            members: members.collect(),
            joining: state
                .membership()
                .joining()
                .map(|(member_id, joining_member)| (member_id, joining_member.into()))
                .collect(),
        }
    }
}

/// Returns the index of the last entry replicated to `member_id`. Only the leader tracks this.
fn match_index(metrics: &RaftMetrics, member_id: MemberId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&member_id)?;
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
    /// Derives the leader from openraft's metrics. After a restart, a former leader assumes that it
    /// still leads until it sees a newer term. This member is therefore reported as the leader only
    /// after a quorum has responded to it.
    pub(crate) fn new(metrics: &RaftMetrics) -> Self {
        let is_confirmed =
            metrics.state == ServerState::Leader && metrics.millis_since_quorum_ack.is_some();
        match metrics.current_leader {
            Some(leader) if leader == metrics.id && is_confirmed => Self::Local {
                term: metrics.current_term,
            },
            Some(leader) if leader != metrics.id => metrics
                .membership_config
                .membership()
                .get_node(&leader)
                .map_or(Self::Unknown, |member| Self::Remote {
                    member_id: leader,
                    member: member.clone(),
                }),
            Some(_) | None => Self::Unknown,
        }
    }
}
