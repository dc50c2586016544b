//! Transfers leadership to another voter.
//!
//! openraft has no message for a transfer. The leader stops accepting proposals, waits until the
//! target has the whole log, and requests an election from the target. With up to three voters, the
//! votes of these two are a quorum. Other followers vote only after the lease of the leader has
//! expired, so a larger cluster first pauses for that time: half of the maximum election timeout.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::operation::{Operation, OperationError, Outcome};
use crate::protocol::types::NodeId;
use crate::quorum::majority;
use tiercel_state::{Author, AuthorKind, Change};
use tracing::{info, warn};

/// How long the target may take to receive the rest of the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long one election may take before the next request. Each request starts a new election, so
/// the timeout must be sufficient for a slow disk to write the vote.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// How many elections are requested before the transfer fails.
const ELECTIONS_MAX: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Cluster {
    /// Transfers leadership, if this node is the leader and there are other voters.
    pub async fn resign(&self) {
        let others_vote = self
            .status()
            .members
            .iter()
            .any(|known| known.is_voter && known.node != self.node());
        if self.leads().is_err() || !others_vote {
            return;
        }

        let author = Author::new(AuthorKind::Member, &*self.inner.name);
        match self
            .perform(&author, Operation::Transfer { to: None })
            .await
        {
            Ok(outcome) => info!(outcome = outcome.message, "leadership transferred"),
            Err(error) => {
                warn!(%error, "failed to transfer leadership, the other voters will elect a leader")
            }
        }
    }

    /// Transfers leadership to the voter `to`, or else to the reachable voter with the longest log.
    pub(crate) async fn transfer(
        &self,
        by: &Author,
        to: Option<NodeId>,
    ) -> Result<Outcome, OperationError> {
        let target = self.target(to).await?;
        if target == self.node() {
            let message = format!("node {target} is already the leader");
            return Ok(Outcome::of_node(target, message));
        }

        // A recently elected leader refuses to vote for another node, so wait until it would.
        self.outlast_own_lease().await;

        let before = self.node();
        // The audit log entry must be written before the transfer, because this node is not the
        // leader afterwards.
        let change = Change::new(
            "transfer leadership",
            target,
            format!("node {before} leads"),
            "",
        );
        self.record(by, change).await;

        let since = Instant::now();

        // While `resigning` is set, this node rejects proposals. `transfer_to` turns heartbeats
        // off, and they must be turned on again whatever its result is.
        self.inner.resigning.store(true, Ordering::Relaxed);
        let result = self.transfer_to(target).await;
        self.inner.raft.runtime_config().heartbeat(true);
        self.inner.resigning.store(false, Ordering::Relaxed);

        // Another follower than the target may have won the election.
        let leader = result?;
        let message = format!(
            "leadership transferred from node {before} to node {leader} in {} ms",
            since.elapsed().as_millis()
        );
        Ok(Outcome::of_node(leader, message))
    }

    /// Returns the requested voter or, if none was requested, the reachable voter with the highest
    /// match index.
    async fn target(&self, to: Option<NodeId>) -> Result<NodeId, OperationError> {
        let alive = self.alive().await;
        let status = self.status();
        let voters = status.members.iter().filter(|known| known.is_voter);
        let target = match to {
            Some(node) => voters.clone().find(|known| known.node == node),
            None => voters
                .clone()
                .filter(|known| alive.contains(&known.node))
                .max_by_key(|known| known.match_index),
        };
        target
            .map(|target| target.node)
            .ok_or_else(|| OperationError::Rejected {
                reason: to.map_or_else(
                    || "no other voter responds".to_owned(),
                    |node| format!("node {node} is not a voter"),
                ),
                hint: "`tiercelctl cluster status` lists the voters".to_owned(),
            })
    }

    /// Waits until this leader would vote for another node. For one lease after its own election,
    /// it rejects all requests for its vote.
    async fn outlast_own_lease(&self) {
        if let Ok(Some(elected_at)) = self
            .inner
            .raft
            .with_raft_state(|state| state.vote_last_modified())
            .await
        {
            tokio::time::sleep_until(elected_at + self.inner.quorum_contact_max).await;
        }
    }

    /// Lets the target catch up, and asks it to start an election. Returns the ID of the new
    /// leader.
    async fn transfer_to(&self, target: NodeId) -> Result<NodeId, OperationError> {
        let rejected = |what: &str| OperationError::Rejected {
            reason: format!("node {target} {what}, this node remains the leader"),
            hint: "choose another voter, or check this one with `tiercelctl cluster doctor`"
                .to_owned(),
        };
        let target_member = self
            .status()
            .members
            .into_iter()
            .find(|known| known.node == target);
        let target_member = target_member
            .ok_or_else(|| rejected("is not a member"))?
            .member;

        // Give proposals that were just accepted time to reach the log.
        tokio::time::sleep(POLL_INTERVAL).await;

        // `wait` polls the condition, and returns `None` after the timeout.
        self.wait(CATCH_UP_TIMEOUT, || self.has_caught_up(target))
            .await
            .ok_or_else(|| rejected("did not catch up with the log"))?;

        // If a quorum needs more than two votes (this node and the target), other followers must
        // vote too. They do so only after a whole lease without a heartbeat.
        self.inner.raft.runtime_config().heartbeat(false);
        let members = self.status().members;
        let voters = members.iter().filter(|known| known.is_voter).count();
        if majority(voters) > 2 {
            tokio::time::sleep(self.inner.quorum_contact_max + POLL_INTERVAL).await;
        }

        for _ in 0..ELECTIONS_MAX {
            let peers = &self.inner.peers;
            if let Err(error) = peers
                .request_election(target, &target_member, ELECTION_TIMEOUT)
                .await
            {
                warn!(%error, target, "failed to request an election, retrying");
            }
            self.wait(ELECTION_TIMEOUT, || self.other_leader().is_some())
                .await;
            if let Some(leader) = self.other_leader() {
                return Ok(leader);
            }
        }
        Err(rejected("did not win the election"))
    }

    /// Whether this node has applied its whole log, and `target` has received all of it.
    fn has_caught_up(&self, target: NodeId) -> bool {
        let status = self.status();
        let last = self.inner.log.last_index();
        status.applied_index == last
            && status
                .members
                .iter()
                .any(|known| known.node == target && known.match_index == last)
    }

    /// Returns the current leader, unless that is this node.
    fn other_leader(&self) -> Option<NodeId> {
        let leader = self.inner.raft.metrics().borrow().current_leader;
        leader.filter(|leader| *leader != self.node())
    }

    /// Waits until the condition holds. Returns `None` after the timeout.
    async fn wait(&self, timeout: Duration, holds: impl Fn() -> bool) -> Option<()> {
        let since = Instant::now();
        while !holds() {
            if since.elapsed() > timeout {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Some(())
    }
}
