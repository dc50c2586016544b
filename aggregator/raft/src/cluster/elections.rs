//! Probes the other voters before an election. On its own, openraft would start an election
//! whenever its timer expires.
//!
//! The responses distinguish a leader that has failed from one that is busy or does not reach this
//! node. They only change the time of an election, so a wrong conclusion cannot lose data.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use openraft::ServerState;
use tracing::{debug, info};

use crate::cluster::Cluster;
use crate::protocol::peer_info::PeerInfo;
use crate::protocol::types::{NodeId, RaftMetrics, Vote};
use crate::quorum::majority;
use crate::transport::probe::probe_peers_with;

/// The last message of a leader reaches the followers at slightly different times. The lease is
/// divided by this number to get a margin for that difference, which is 50 ms by default.
const MARGIN_PARTS: u32 = 30;

/// When a node without contact to the leader starts an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Election {
    /// At the end of the lease: the leader has failed, and a quorum would vote for this node.
    Early,
    /// After the election timeout.
    OnTimeout,
    /// Not for now: a quorum still follows a leader, and an election would depose that leader.
    Postponed,
}

/// What a node knows after it has probed the other voters.
#[derive(Debug)]
struct Survey {
    node: NodeId,
    last_log_index: Option<u64>,
    /// The leader that this node follows.
    leader: Option<NodeId>,
    voters: usize,
    /// The voters that have responded and are not quarantined.
    responses: BTreeMap<NodeId, PeerInfo>,
}

impl Cluster {
    /// Records that a leader with this vote has sent a message. A leader whose vote is outdated is
    /// ignored.
    pub(crate) fn record_leader_contact(&self, vote: &Vote) {
        if *vote >= self.inner.raft.metrics().borrow().vote {
            *self.inner.leader_contact.lock() = Some(Instant::now());
        }
    }

    /// Returns the time since the last message from a leader; `None` if this process has received
    /// none.
    pub(super) fn since_leader_contact(&self) -> Option<Duration> {
        self.inner.leader_contact.lock().map(|at| at.elapsed())
    }

    /// Probes the other voters whenever this node has had no contact to a leader for half of the
    /// lease. Never returns.
    pub(crate) async fn schedule_elections(self) {
        let half_lease = self.inner.quorum_contact_max / 2;
        loop {
            let metrics = self.inner.raft.metrics().borrow().clone();
            let remaining = self
                .since_leader_contact()
                .and_then(|elapsed| half_lease.checked_sub(elapsed));
            let has_vote = matches!(
                metrics.state,
                ServerState::Follower | ServerState::Candidate
            );
            if remaining.is_none() && has_vote {
                self.schedule_election(&metrics).await;
            } else {
                self.inner.raft.runtime_config().elect(true);
                tokio::time::sleep(remaining.unwrap_or(half_lease)).await;
            }
        }
    }

    /// Probes the other voters during the second half of the lease, in which no follower would vote
    /// anyway. Depending on their responses, it postpones the election, starts it as soon as the
    /// lease ends, or leaves it to the timer of openraft.
    ///
    /// The lease is the time after a message of the leader in which a follower rejects candidates.
    /// `before` has the metrics of this node at the call, after at least half of the lease.
    async fn schedule_election(&self, before: &RaftMetrics) {
        let raft = &self.inner.raft;
        let lease = self.inner.quorum_contact_max;

        // The last message of a leader reaches the followers at slightly different times. Half of
        // the lease has passed, so `lease_end` waits for the other half and for a margin.
        let margin = lease / MARGIN_PARTS;
        let lease_end = tokio::time::sleep(lease / 2 + margin);

        let probe_timeout = lease / 2;
        let survey = self.survey(before, probe_timeout).await;

        // A voter still follows a leader if it has had contact more recently than this node. If a
        // quorum does, the election is postponed by turning off the election timer of openraft.
        let election = survey.election(lease / 2 - margin);
        let is_timer_enabled = election != Election::Postponed;
        raft.runtime_config().elect(is_timer_enabled);
        lease_end.await;

        // A message of the leader or a new vote may have arrived in the meantime.
        let has_lease_expired = self
            .since_leader_contact()
            .is_some_and(|elapsed| elapsed >= lease);
        if election == Election::Early
            && has_lease_expired
            && raft.metrics().borrow().vote == before.vote
        {
            info!(
                leader = before.current_leader,
                "leader does not respond, starting an election"
            );
            if let Err(error) = raft.trigger().elect().await {
                debug!(%error, "failed to start an election: openraft has stopped");
            }
        }
    }

    async fn survey(&self, metrics: &RaftMetrics, timeout: Duration) -> Survey {
        let membership = metrics.membership_config.membership();
        let others = membership
            .voter_ids()
            .filter(|node| *node != metrics.id)
            .filter_map(|node| Some((node, membership.get_node(&node)?.clone())))
            .collect();

        let peers = &self.inner.peers;
        let statuses = probe_peers_with(peers, others, &peers.peer_info_request(), timeout).await;
        let responses = statuses
            .into_iter()
            .filter(|(_, status)| status.takes_part())
            .filter_map(|(node, status)| Some((node, status.response.ok()?)))
            .collect();

        Survey {
            node: metrics.id,
            last_log_index: metrics.last_log_index,
            leader: metrics.current_leader,
            voters: membership.voter_ids().count(),
            responses,
        }
    }
}

impl Survey {
    /// Decides when this node starts an election. Another voter counts as a follower if its last
    /// contact with a leader was less than `contact_max` ago.
    fn election(&self, contact_max: Duration) -> Election {
        let still_following = self
            .responses
            .values()
            .filter_map(|peer| peer.since_leader_contact)
            .filter(|elapsed| *elapsed < contact_max)
            .count();
        // A leader or a candidate is part of its own quorum.
        let is_quorum = |others: usize| others + 1 >= majority(self.voters);
        let has_leader_failed = self
            .leader
            .is_some_and(|leader| !self.responses.contains_key(&leader));

        // The successor is the voter with the longest log, and then with the highest ID. All voters
        // choose the same successor, so the vote is not split.
        let own = (self.last_log_index, self.node);
        let is_successor = self
            .responses
            .iter()
            .all(|(node, peer)| (peer.last_log_index, *node) < own);

        // The leader keeps its quorum with the voters that still follow it. Otherwise this node
        // can win if the responding voters that follow no leader give it a quorum.
        if still_following > 0 && is_quorum(still_following) {
            Election::Postponed
        } else if has_leader_failed
            && is_successor
            && is_quorum(self.responses.len() - still_following)
        {
            Election::Early
        } else {
            Election::OnTimeout
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts the decision of node 3, which has 10 log entries and follows node 1. Each response
    /// has the ID of a voter, its number of log entries, and the seconds since its last contact
    /// with a leader.
    #[track_caller]
    fn check(voters: usize, responses: &[(NodeId, u64, Option<u64>)], expected: Election) {
        let responses = responses.iter().map(|&(node, entries, seconds)| {
            let since_leader_contact = seconds.map(Duration::from_secs);
            (
                node,
                PeerInfo {
                    last_log_index: Some(entries),
                    since_leader_contact,
                    ..PeerInfo::default()
                },
            )
        });
        let survey = Survey {
            node: 3,
            last_log_index: Some(10),
            leader: Some(1),
            voters,
            responses: responses.collect(),
        };
        assert_eq!(survey.election(Duration::from_secs(1)), expected);
    }

    #[test]
    fn only_the_longest_log_with_the_highest_id_replaces_a_failed_leader_early() {
        check(3, &[(2, 10, Some(1))], Election::Early);
        check(3, &[(4, 9, Some(1))], Election::Early);
        check(3, &[(4, 10, Some(1))], Election::OnTimeout);
        check(3, &[(2, 11, Some(1))], Election::OnTimeout);
    }

    #[test]
    fn leader_that_responds_has_the_whole_timeout() {
        check(3, &[(1, 10, None), (2, 10, Some(1))], Election::OnTimeout);
    }

    #[test]
    fn early_election_needs_a_quorum_without_a_leader() {
        check(3, &[], Election::OnTimeout);
        check(5, &[(2, 9, Some(1)), (4, 9, Some(0))], Election::OnTimeout);
        check(5, &[(2, 9, Some(1)), (4, 9, Some(1))], Election::Early);
    }

    #[test]
    fn leader_of_a_quorum_is_not_deposed() {
        check(3, &[(2, 10, Some(0))], Election::Postponed);
        check(
            5,
            &[(1, 10, None), (2, 10, Some(0)), (4, 10, Some(0))],
            Election::Postponed,
        );
    }
}
