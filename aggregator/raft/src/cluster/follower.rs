//! Checks a leader's messages before openraft acts on them.
//!
//! Raft guarantees that a leader has every committed entry, but only if no voter was reverted to an
//! earlier state. openraft relies on that guarantee, so following a leader that breaks it would
//! panic or overwrite what may be the only copy of acked alerts. This member stops instead.

use std::cmp::Ordering;

use openraft::error::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tiercel_proto::error::{ErrorCode, WireError};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::types::{LogId, MemberId, RaftError, TypeConfig, Vote};
use crate::transport::probe::{PROBE_TIMEOUT, other_members, probe_peers_with};

/// Maximum number of appends in openraft's queue, which has no limit of its own. While the disk is
/// hung, the leader resends up to a megabyte of entries on every heartbeat.
pub(super) const QUEUED_APPENDS_MAX: usize = 16;

impl Cluster {
    /// Handles an append from a leader that has the given term boundaries. The outer error means
    /// that the leader lacks committed entries.
    pub async fn append_entries(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        term_boundaries: Vec<LogId>,
    ) -> Result<Result<AppendEntriesResponse<MemberId>, RaftError>, WireError> {
        let mut leader_log = term_boundaries;
        leader_log.extend(request.prev_log_id);
        leader_log.extend(request.leader_commit);
        leader_log.extend(request.entries.iter().map(|entry| entry.log_id));
        self.check_leader(request.vote, &leader_log).await?;
        self.record_leader_contact(&request.vote);

        // The append stays queued if the leader cancels its request, so a task holds the permit.
        let permit = self.inner.append_permits.clone().acquire_owned().await;
        let raft = self.inner.raft.clone();
        let append = tokio::spawn(async move {
            let _permit = permit;
            raft.append_entries(request).await
        });
        Ok(append.await.unwrap_or(Err(Fatal::Stopped.into())))
    }

    /// Fails, and makes this member stop, if the leader lacks an entry that this member has
    /// applied. `leader_log` is any subset of the IDs in the leader's log.
    pub(crate) async fn check_leader(
        &self,
        vote: Vote,
        leader_log: &[LogId],
    ) -> Result<(), WireError> {
        let applied = self.inner.state.read().last_log_id;
        if let Some(applied) = applied
            && !leader_log.iter().all(|id| can_share_log(*id, applied))
            && self.would_follow(vote).await
        {
            self.inner.lost_commit.send_replace(Some(applied.index));
        }

        let Some(index) = *self.inner.lost_commit.borrow() else {
            return Ok(());
        };
        let message = format!("the leader lacks committed log entry {index}");
        Err(WireError::new(ErrorCode::Unavailable, message))
    }

    /// Returns `false` for a former leader, which is expected to lack entries.
    async fn would_follow(&self, vote: Vote) -> bool {
        let raft = &self.inner.raft;
        let is_current = raft.with_raft_state(move |state| vote >= *state.vote_ref());
        is_current.await.unwrap_or(false)
    }

    /// Waits until [`Self::check_leader`] fails. Then notifies the other members, so that they can
    /// explain why this one is down, and returns the reason to stop.
    pub(crate) async fn wait_for_lost_commit(self) -> Failure {
        let mut receiver = self.inner.lost_commit.subscribe();
        let found = receiver.wait_for(Option::is_some).await.map(|index| *index);
        let Ok(Some(index)) = found else {
            return Failure::stopped();
        };

        let peers = &self.inner.peers;
        let request = PeerInfoRequest {
            lost_commit: Some(index),
            ..peers.peer_info_request()
        };
        let others = other_members(&self.inner.raft, self.member_id());
        probe_peers_with(peers, others, &request, PROBE_TIMEOUT).await;

        Failure::removed(describe_lost_commit(self.member_id(), index))
    }
}

pub(crate) fn describe_lost_commit(member_id: MemberId, index: u64) -> String {
    format!(
        "the other members lack committed log entries that member {member_id} has (up to entry \
         {index}), because a member was reverted to an earlier state; member {member_id} stopped \
         to preserve its log; to keep those entries and lose what the others have accepted since, \
         stop the others and run `tiercel-aggregator recover --force-new-cluster` on member \
         {member_id}; to discard them, run `tiercelctl cluster remove {member_id}`"
    )
}

/// Whether one log can contain both entries. Terms never decrease within a log.
fn can_share_log(left: LogId, right: LogId) -> bool {
    match left.index.cmp(&right.index) {
        Ordering::Less => left.leader_id <= right.leader_id,
        Ordering::Equal => left.leader_id == right.leader_id,
        Ordering::Greater => left.leader_id >= right.leader_id,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_conflict_if_terms_and_indexes_disagree() {
        let log_id = |term, index| LogId::new(openraft::CommittedLeaderId::new(term, 1), index);
        let applied = log_id(3, 20);

        for (term, index) in [(2, 19), (3, 19), (3, 20), (3, 21), (4, 21)] {
            assert!(
                can_share_log(log_id(term, index), applied),
                "{term}-{index}"
            );
        }
        for (term, index) in [(4, 19), (4, 20), (2, 20), (2, 21)] {
            assert!(
                !can_share_log(log_id(term, index), applied),
                "{term}-{index}"
            );
        }
    }
}
