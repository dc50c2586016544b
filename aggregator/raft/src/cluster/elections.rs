//! Probes the other voters before an election. On its own, openraft would start an election
//! whenever its timer expires.
//!
//! The responses distinguish a failed leader from one that is busy or can't reach this member. They
//! affect only election timing, so a wrong conclusion can't lose data.
//!
//! The timing is based on the *lease*: the period after a leader's message during which a follower
//! rejects candidates.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use openraft::ServerState;
use tracing::{debug, info};

use crate::cluster::Cluster;
use crate::protocol::peer_info::PeerInfo;
use crate::protocol::types::{MemberId, RaftMetrics, Vote};
use crate::quorum::majority;
use crate::transport::probe::probe_peers_with;

/// Each follower's lease expires at a slightly different time, depending on when the leader's last
/// message arrived. To allow for this, elections use a margin of `lease / LEASE_MARGIN_DIVISOR`,
/// which is 50ms with the default lease.
const LEASE_MARGIN_DIVISOR: u32 = 30;

/// When to start an election after losing contact with the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ElectionTiming {
    /// When the lease expires: the leader has failed, and a quorum would vote for this member.
    Early,
    /// After the election timeout.
    OnTimeout,
    /// Not yet: a quorum still follows a leader, and an election would disrupt it.
    Postponed,
}

/// The result of probing the other voters.
#[derive(Debug)]
struct Survey {
    member_id: MemberId,
    last_log_index: Option<u64>,
    /// The leader that this member follows.
    leader: Option<MemberId>,
    voter_count: usize,
    /// Responses from voters that aren't quarantined.
    responses: BTreeMap<MemberId, PeerInfo>,
}

impl Cluster {
    /// Records that a message arrived from a leader, unless the message's `vote` shows that the
    /// leader has been superseded.
    pub(super) fn record_leader_contact(&self, vote: &Vote) {
        if *vote >= self.inner.raft.metrics().borrow().vote {
            *self.inner.last_leader_contact.lock() = Some(Instant::now());
        }
    }

    /// Returns the time since the last message from a leader, or `None` if this process hasn't
    /// received one.
    pub(super) fn since_leader_contact(&self) -> Option<Duration> {
        self.inner.last_leader_contact.lock().map(|at| at.elapsed())
    }

    /// Probes the other voters whenever this member goes half a lease without leader contact. Never
    /// returns.
    pub(crate) async fn schedule_elections(self) {
        let half_lease = self.inner.lease / 2;
        loop {
            let metrics = self.inner.raft.metrics().borrow().clone();
            let remaining = self
                .since_leader_contact()
                .and_then(|elapsed| half_lease.checked_sub(elapsed));
            let can_campaign = matches!(
                metrics.state,
                ServerState::Follower | ServerState::Candidate
            );
            if remaining.is_none() && can_campaign {
                self.schedule_election(&metrics).await;
            } else {
                self.inner.raft.runtime_config().elect(true);
                tokio::time::sleep(remaining.unwrap_or(half_lease)).await;
            }
        }
    }

    /// Probes the other voters during the second half of the lease, when no follower would vote
    /// anyway. Depending on their responses, postpones the election, starts it as soon as the lease
    /// expires, or leaves it to openraft's timer.
    ///
    /// `initial_metrics` must have been read at least halfway through the lease.
    async fn schedule_election(&self, initial_metrics: &RaftMetrics) {
        let raft = &self.inner.raft;
        let lease = self.inner.lease;

        // Half the lease has passed, so wait for the other half plus a margin.
        let margin = lease / LEASE_MARGIN_DIVISOR;
        let lease_end = tokio::time::sleep(lease / 2 + margin);

        let probe_timeout = lease / 2;
        let survey = self.survey(initial_metrics, probe_timeout).await;

        // A voter counts as still following a leader if its last leader contact is more recent than
        // ours. If a quorum is still following, postpone the election by disabling openraft's
        // election timer.
        let timing = survey.election_timing(lease / 2 - margin);
        let is_timer_enabled = timing != ElectionTiming::Postponed;
        raft.runtime_config().elect(is_timer_enabled);
        lease_end.await;

        // A leader message or a new vote may have arrived in the meantime.
        let has_lease_expired = self
            .since_leader_contact()
            .is_some_and(|elapsed| elapsed >= lease);
        if timing == ElectionTiming::Early
            && has_lease_expired
            && raft.metrics().borrow().vote == initial_metrics.vote
        {
            info!(
                leader = initial_metrics.current_leader,
                "leader is not responding; starting an election"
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
            .filter(|id| *id != metrics.id)
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect();

        let peers = &self.inner.peers;
        let statuses = probe_peers_with(peers, others, &peers.peer_info_request(), timeout).await;
        let responses = statuses
            .into_iter()
            .filter(|(_, status)| status.is_available())
            .filter_map(|(id, status)| Some((id, status.response.ok()?)))
            .collect();

        Survey {
            member_id: metrics.id,
            last_log_index: metrics.last_log_index,
            leader: metrics.current_leader,
            voter_count: membership.voter_ids().count(),
            responses,
        }
    }
}

impl Survey {
    /// Decides when this member should start an election. A voter counts as still following a
    /// leader if its last leader contact was less than `contact_max` ago.
    fn election_timing(&self, contact_max: Duration) -> ElectionTiming {
        let still_following = self
            .responses
            .values()
            .filter_map(|peer| peer.since_leader_contact)
            .filter(|elapsed| *elapsed < contact_max)
            .count();
        // A leader or candidate counts toward its own quorum.
        let is_quorum = |others: usize| others + 1 >= majority(self.voter_count);
        let has_leader_failed = self
            .leader
            .is_some_and(|leader| !self.responses.contains_key(&leader));

        // The successor is the voter with the longest log, with ties going to the highest ID. All
        // voters pick the same successor, which avoids a split vote.
        let own_rank = (self.last_log_index, self.member_id);
        let is_successor = self
            .responses
            .iter()
            .all(|(id, peer)| (peer.last_log_index, *id) < own_rank);

        // Postpone if the leader still has a quorum. Otherwise, this member can win if the
        // leaderless voters that responded give it a quorum.
        if still_following > 0 && is_quorum(still_following) {
            ElectionTiming::Postponed
        } else if has_leader_failed
            && is_successor
            && is_quorum(self.responses.len() - still_following)
        {
            ElectionTiming::Early
        } else {
            ElectionTiming::OnTimeout
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts the decision of member 3, which has 10 log entries and follows member 1. Each
    /// response is a voter's ID, log length and seconds since leader contact.
    #[track_caller]
    fn check(
        voter_count: usize,
        responses: &[(MemberId, u64, Option<u64>)],
        expected: ElectionTiming,
    ) {
        let responses = responses.iter().map(|&(id, entries, seconds)| {
            let since_leader_contact = seconds.map(Duration::from_secs);
            (
                id,
                PeerInfo {
                    last_log_index: Some(entries),
                    since_leader_contact,
                    ..PeerInfo::default()
                },
            )
        });
        let survey = Survey {
            member_id: 3,
            last_log_index: Some(10),
            leader: Some(1),
            voter_count,
            responses: responses.collect(),
        };
        assert_eq!(survey.election_timing(Duration::from_secs(1)), expected);
    }

    #[test]
    fn only_successor_starts_early_election() {
        check(3, &[(2, 10, Some(1))], ElectionTiming::Early);
        check(3, &[(4, 9, Some(1))], ElectionTiming::Early);
        check(3, &[(4, 10, Some(1))], ElectionTiming::OnTimeout);
        check(3, &[(2, 11, Some(1))], ElectionTiming::OnTimeout);
    }

    #[test]
    fn responsive_leader_gets_full_timeout() {
        check(
            3,
            &[(1, 10, None), (2, 10, Some(1))],
            ElectionTiming::OnTimeout,
        );
    }

    #[test]
    fn early_election_requires_leaderless_quorum() {
        check(3, &[], ElectionTiming::OnTimeout);
        check(
            5,
            &[(2, 9, Some(1)), (4, 9, Some(0))],
            ElectionTiming::OnTimeout,
        );
        check(
            5,
            &[(2, 9, Some(1)), (4, 9, Some(1))],
            ElectionTiming::Early,
        );
    }

    #[test]
    fn postpones_election_while_leader_has_quorum() {
        check(3, &[(2, 10, Some(0))], ElectionTiming::Postponed);
        check(
            5,
            &[(1, 10, None), (2, 10, Some(0)), (4, 10, Some(0))],
            ElectionTiming::Postponed,
        );
    }
}
