//! Keeps two kinds of follower responses, which would crash the leader, away from openraft 0.9.
//!
//! - **A higher vote in response to a heartbeat.** The replication task reports the vote and exits.
//!   If the leader decides to send that follower a snapshot before it reads the report, it fails
//!   with "replication channel closed". Other requests are safe, because the leader sends nothing
//!   new to a follower while entries or a snapshot are in flight.
//! - **A conflict at an entry that the follower has acked**, which means that the follower was
//!   reverted. It finds that out on its next probe, and stops.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use openraft::error::{Fatal, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, CommittedLeaderId, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::protocol::types::{
    LogId, Member, MemberId, Raft, RaftError, Snapshot, TypeConfig, Vote,
};

type RpcError = RPCError<MemberId, Member, RaftError>;

/// Wraps a network to filter its responses.
#[derive(Debug)]
pub struct GuardedNetwork<N> {
    network: N,
    guard: Arc<Guard>,
}

/// A connection of a [`GuardedNetwork`].
#[derive(Debug)]
pub struct GuardedConnection<C> {
    connection: C,
    target: MemberId,
    guard: Arc<Guard>,
}

/// The higher votes that a [`GuardedNetwork`] intercepted.
#[derive(Debug)]
pub struct HigherVotes(watch::Receiver<Vote>);

/// State that outlives connections, which openraft replaces on every membership change.
#[derive(Debug, Default)]
struct Guard {
    /// The last entry that each peer has acked, and this member's vote at the time.
    acks: Mutex<BTreeMap<MemberId, (Vote, Option<LogId>)>>,
    higher_vote: watch::Sender<Vote>,
}

impl<N> GuardedNetwork<N> {
    /// Wraps `network`. Run [`HigherVotes::deliver`] once Raft has started.
    pub fn new(network: N) -> (Self, HigherVotes) {
        let guard = Arc::new(Guard::default());
        let higher_votes = HigherVotes(guard.higher_vote.subscribe());
        (Self { network, guard }, higher_votes)
    }
}

impl HigherVotes {
    /// Makes the leader step down by passing it each higher vote as a vote request. Runs until Raft
    /// stops.
    pub async fn deliver(mut self, raft: Raft) {
        // The vote must be adopted whatever the candidate's log contains. That doesn't help the
        // candidate win: the response is discarded, and its own request is checked against the log.
        let longest_log = LogId::new(CommittedLeaderId::new(u64::MAX, 0), 0);

        while self.0.changed().await.is_ok() {
            let request = VoteRequest::new(*self.0.borrow_and_update(), Some(longest_log));
            if raft.vote(request).await.is_err() {
                return;
            }
        }
    }
}

impl<C> GuardedConnection<C> {
    fn last_acked(&self, vote: Vote) -> Option<LogId> {
        let (acked_vote, log_id) = *self.guard.acks.lock().get(&self.target)?;
        log_id.filter(|_| acked_vote == vote)
    }

    fn record_ack(&self, vote: Vote, log_id: Option<LogId>) {
        let mut acks = self.guard.acks.lock();
        let latest = acks.entry(self.target).or_default();
        if (vote, log_id) > *latest {
            *latest = (vote, log_id);
        }
    }
}

impl<N: RaftNetworkFactory<TypeConfig>> RaftNetworkFactory<TypeConfig> for GuardedNetwork<N> {
    type Network = GuardedConnection<N::Network>;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> Self::Network {
        GuardedConnection {
            connection: self.network.new_client(target, member).await,
            target,
            guard: self.guard.clone(),
        }
    }
}

impl<C: RaftNetwork<TypeConfig>> RaftNetwork<TypeConfig> for GuardedConnection<C> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<MemberId>, RpcError> {
        let vote = request.vote;
        let previous = request.prev_log_id;
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        let was_previous_acked = previous <= self.last_acked(vote);

        match self.connection.append_entries(request, option).await? {
            AppendEntriesResponse::Success => {
                self.record_ack(vote, last_entry.or(previous));
                Ok(AppendEntriesResponse::Success)
            }
            AppendEntriesResponse::Conflict if was_previous_acked => {
                Err(unreachable("peer lost entries that it had acked"))
            }
            AppendEntriesResponse::HigherVote(higher) if last_entry.is_none() => {
                self.guard.higher_vote.send_replace(higher);
                Err(unreachable("peer has a higher vote"))
            }
            response @ (AppendEntriesResponse::Conflict
            | AppendEntriesResponse::PartialSuccess(_)
            | AppendEntriesResponse::HigherVote(_)) => Ok(response),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, RpcError> {
        self.connection.vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>> {
        let last_entry = snapshot.meta.last_log_id;
        let transfer = self
            .connection
            .full_snapshot(vote, snapshot, cancel, option);
        let response = transfer.await?;

        if response.vote == vote {
            self.record_ack(vote, last_entry);
        }
        Ok(response)
    }

    fn backoff(&self) -> Backoff {
        self.connection.backoff()
    }
}

/// Returns an error that makes openraft back off and retry.
fn unreachable(reason: &str) -> RpcError {
    Unreachable::new(&AnyError::error(reason)).into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use openraft::EntryPayload;
    use openraft::raft::AppendEntriesResponse::{Conflict, HigherVote, Success};

    use super::*;
    use crate::protocol::types::Entry;

    /// A peer that responds to one append.
    struct Peer(Option<AppendEntriesResponse<MemberId>>);

    impl RaftNetwork<TypeConfig> for Peer {
        async fn append_entries(
            &mut self,
            _: AppendEntriesRequest<TypeConfig>,
            _: RPCOption,
        ) -> Result<AppendEntriesResponse<MemberId>, RpcError> {
            Ok(self.0.take().unwrap())
        }

        async fn vote(
            &mut self,
            _: VoteRequest<MemberId>,
            _: RPCOption,
        ) -> Result<VoteResponse<MemberId>, RpcError> {
            panic!("unexpected vote request")
        }

        async fn full_snapshot(
            &mut self,
            _: Vote,
            _: Snapshot,
            _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
            _: RPCOption,
        ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>>
        {
            panic!("unexpected snapshot")
        }
    }

    /// Sends the entries at `indexes` over a new connection, and returns whether `response` is
    /// passed on to openraft.
    fn passes(
        guard: &Arc<Guard>,
        term: u64,
        indexes: std::ops::Range<u64>,
        response: AppendEntriesResponse<MemberId>,
    ) -> bool {
        let log_id = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
        let entry = |index| Entry {
            log_id: log_id(index),
            payload: EntryPayload::Blank,
        };
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: Some(log_id(indexes.start - 1)),
            entries: indexes.map(entry).collect(),
            leader_commit: None,
        };

        let mut connection = GuardedConnection {
            connection: Peer(Some(response)),
            target: 2,
            guard: guard.clone(),
        };
        let append = connection.append_entries(request, RPCOption::new(Duration::ZERO));
        append.now_or_never().unwrap().is_ok()
    }

    #[test]
    fn conflict_at_acked_entry_is_intercepted_for_the_rest_of_the_term() {
        let guard = Arc::default();
        assert!(passes(&guard, 1, 5..9, Conflict));
        assert!(passes(&guard, 1, 1..9, Success));

        assert!(!passes(&guard, 1, 9..12, Conflict));
        assert!(passes(&guard, 1, 10..12, Conflict));
        assert!(passes(&guard, 2, 9..12, Conflict));
    }

    #[test]
    fn higher_vote_is_intercepted_only_for_heartbeats() {
        let guard = Arc::default();
        let higher = Vote::new(2, 2);
        assert!(passes(&guard, 1, 5..6, HigherVote(higher)));

        assert!(!passes(&guard, 1, 5..5, HigherVote(higher)));
        assert_eq!(*guard.higher_vote.borrow(), higher);
    }
}
