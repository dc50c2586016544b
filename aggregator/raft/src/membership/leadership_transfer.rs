//! Transfers leadership to another voter, called the target.
//!
//! openraft has no leadership transfer message. Instead, the leader stops accepting proposals,
//! waits for the target to catch up, and asks it to start an election. With up to three voters, the
//! leader and the target form a quorum. A larger cluster also needs votes from other followers,
//! which won't vote until the leader's lease expires. In that case, the leader first waits out the
//! lease, which is half the maximum election timeout.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::operation::{Operation, OperationError, Outcome};
use crate::protocol::types::MemberId;
use crate::quorum::majority;
use tiercel_state::{Author, AuthorKind, Change};
use tracing::{info, warn};

/// How long the target may take to receive the rest of the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for an election before requesting another. Each request restarts the election,
/// so this must leave enough time for a slow disk to persist the vote.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// How many elections are requested before the transfer fails.
const ELECTIONS_MAX: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Cluster {
    /// Transfers leadership if this member is the leader and there are other voters.
    pub async fn resign(&self) {
        let has_other_voters = self
            .status()
            .members
            .iter()
            .any(|peer| peer.is_voter && peer.member_id != self.member_id());
        if self.ensure_leader().is_err() || !has_other_voters {
            return;
        }

        let author = Author::new(AuthorKind::Member, &*self.inner.name);
        match self
            .operate_as_leader(&author, Operation::TransferLeadership { to: None })
            .await
        {
            Ok(outcome) => info!(outcome = outcome.message, "leadership transferred"),
            Err(error) => {
                warn!(%error, "failed to transfer leadership; the other voters will elect a leader")
            }
        }
    }

    /// Transfers leadership to `to`, which defaults to the available follower with the longest log.
    pub(crate) async fn transfer(
        &self,
        author: &Author,
        to: Option<MemberId>,
    ) -> Result<Outcome, OperationError> {
        let target = self.choose_target(to).await?;
        if target == self.member_id() {
            let message = format!("member {target} is already the leader");
            return Ok(Outcome::for_member(target, message));
        }

        self.wait_for_lease_expiry().await;

        let old_leader = self.member_id();
        // Write the audit log entry first, while this member is still the leader.
        let change = Change::new(
            "transfer leadership",
            target,
            format!("member {old_leader} is the leader"),
            "",
        );
        self.record_change(author, change).await;

        let started_at = Instant::now();

        // Reject proposals during the transfer. `transfer_to` disables heartbeats, so re-enable
        // them even if it fails.
        self.inner
            .transferring_leadership
            .store(true, Ordering::Relaxed);
        let result = self.transfer_to(target).await;
        self.inner.raft.runtime_config().heartbeat(true);
        self.inner
            .transferring_leadership
            .store(false, Ordering::Relaxed);

        // A follower other than the target may have won the election.
        let leader = result?;
        let message = format!(
            "leadership transferred from member {old_leader} to member {leader} in {}ms",
            started_at.elapsed().as_millis()
        );
        Ok(Outcome::for_member(leader, message))
    }

    /// Returns the requested voter or, if none was requested, the available follower with the
    /// longest log.
    async fn choose_target(&self, to: Option<MemberId>) -> Result<MemberId, OperationError> {
        let available = self.available_peers().await?;
        let members = self.status().members;
        let mut voters = members.iter().filter(|peer| peer.is_voter);
        let rejected = |reason: String| {
            OperationError::rejected(reason, "`tiercelctl cluster status` lists the voters")
        };

        match to {
            None => voters
                .filter(|peer| available.contains(&peer.member_id))
                .max_by_key(|peer| peer.match_index)
                .map(|peer| peer.member_id)
                .ok_or_else(|| rejected("no other voter is up to date".to_owned())),
            Some(id) if !voters.any(|peer| peer.member_id == id) => {
                Err(rejected(format!("member {id} is not a voter")))
            }
            Some(id) if id == self.member_id() || available.contains(&id) => Ok(id),
            Some(id) => Err(rejected(format!("member {id} is not up to date"))),
        }
    }

    /// Waits until this leader is willing to vote for another member. It rejects all vote requests
    /// for one lease period after being elected.
    async fn wait_for_lease_expiry(&self) {
        if let Ok(Some(elected_at)) = self
            .inner
            .raft
            .with_raft_state(|state| state.vote_last_modified())
            .await
        {
            tokio::time::sleep_until(elected_at + self.inner.lease).await;
        }
    }

    /// Lets the target catch up, and asks it to start an election. Returns the ID of the new
    /// leader.
    async fn transfer_to(&self, target: MemberId) -> Result<MemberId, OperationError> {
        let rejected = |problem: &str| OperationError::Rejected {
            reason: format!("member {target} {problem}, so the leader is unchanged"),
            hint: "choose another voter, or check this one with `tiercelctl cluster doctor`"
                .to_owned(),
        };
        let target_member = self
            .status()
            .members
            .into_iter()
            .find(|peer| peer.member_id == target);
        let target_member = target_member
            .ok_or_else(|| rejected("is not a member"))?
            .member;

        // Give proposals that were just accepted time to reach the log.
        tokio::time::sleep(POLL_INTERVAL).await;

        self.poll_until(CATCH_UP_TIMEOUT, || self.has_caught_up(target))
            .await
            .ok_or_else(|| rejected("did not catch up with the log"))?;

        // If the leader and the target aren't a quorum, other followers must vote too, which they
        // do only after a full lease period without a heartbeat.
        self.inner.raft.runtime_config().heartbeat(false);
        let members = self.status().members;
        let voters = members.iter().filter(|peer| peer.is_voter).count();
        if majority(voters) > 2 {
            tokio::time::sleep(self.inner.lease + POLL_INTERVAL).await;
        }

        for _ in 0..ELECTIONS_MAX {
            let peers = &self.inner.peers;
            if let Err(error) = peers
                .request_election(target, &target_member, ELECTION_TIMEOUT)
                .await
            {
                warn!(%error, target, "failed to request an election, retrying");
            }
            self.poll_until(ELECTION_TIMEOUT, || self.other_leader().is_some())
                .await;
            if let Some(leader) = self.other_leader() {
                return Ok(leader);
            }
        }
        Err(rejected("did not win the election"))
    }

    /// Whether this member has applied its entire log and `target` has received all of it.
    fn has_caught_up(&self, target: MemberId) -> bool {
        let status = self.status();
        let last = self.inner.log.last_index();
        status.applied_index == last
            && status
                .members
                .iter()
                .any(|peer| peer.member_id == target && peer.match_index == last)
    }

    /// Returns the current leader, unless it is this member.
    fn other_leader(&self) -> Option<MemberId> {
        let leader = self.inner.raft.metrics().borrow().current_leader;
        leader.filter(|leader| *leader != self.member_id())
    }

    /// Polls until `condition` is true. Returns `None` on timeout.
    pub(super) async fn poll_until(
        &self,
        timeout: Duration,
        condition: impl Fn() -> bool,
    ) -> Option<()> {
        let started_at = Instant::now();
        while !condition() {
            if started_at.elapsed() > timeout {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Some(())
    }
}
