//! Administrative cluster operations. Any member accepts them, and the leader applies them one at a
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::join_token::JoinToken;
use crate::protocol::operation::{Operation, OperationError, OperationRequest, Outcome};
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::{Member, MemberId};
use crate::protocol::wire::IndexRequest;
use crate::quorum;
use crate::transport::probe::{PROBE_TIMEOUT, other_members, probe_peers, probe_peers_with};
use futures::stream::{FuturesUnordered, StreamExt as _};
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use tiercel_state::{
    Author, AuthorKind, Change, Command, MembershipChange, MembershipError, Reply, UserAction,
};
use tracing::{info, warn};
use uuid::Uuid;

/// Timeout for an operation, including any elections that interrupt it.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Delay between retries while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long a peer may take to store a new entry and still count as available.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a membership change in openraft.
pub(crate) type MembershipChangeResult =
    Result<(), RaftError<MemberId, ClientWriteError<MemberId, Member>>>;

impl Cluster {
    /// Applies the operation on the leader, forwarding it if necessary. Retries during elections
    /// for up to [`OPERATION_TIMEOUT`].
    pub async fn operate(
        &self,
        author: &Author,
        operation: Operation,
    ) -> Result<Outcome, OperationError> {
        let started_at = Instant::now();
        loop {
            match self.try_operate(author, operation.clone()).await {
                Err(OperationError::Unavailable { .. })
                    if started_at.elapsed() < OPERATION_TIMEOUT =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn try_operate(
        &self,
        author: &Author,
        operation: Operation,
    ) -> Result<Outcome, OperationError> {
        let no_leader = match self.ensure_leader() {
            Ok(_) => return self.operate_as_leader(author, operation).await,
            Err(error @ ProposeError::Stopping) => return Err(error.into()),
            Err(ProposeError::NotLeader { .. }) => {
                OperationError::unreachable("no member responded as the leader")
            }
            Err(error) => error.into(),
        };

        let leader = self.find_leader().await.ok_or(no_leader)?;
        let request = OperationRequest {
            author: author.clone(),
            operation,
        };
        let peers = &self.inner.peers;
        peers
            .forward_operation(leader, &request, OPERATION_TIMEOUT)
            .await
    }

    /// Asks the peers which of them is the leader. A member whose address has changed can still
    /// make requests, but no leader can contact it, so its own view may be out of date.
    async fn find_leader(&self) -> Option<(MemberId, Member)> {
        let peers = &self.inner.peers;
        let timeout = PROBE_TIMEOUT.max(self.inner.lease);
        let requests: FuturesUnordered<_> = other_members(&self.inner.raft, self.member_id())
            .into_iter()
            .map(|peer| async move {
                let response = peers.read_index(peer.clone(), IndexRequest::LastEntry, timeout);
                response.await.ok().map(|_| peer)
            })
            .collect();
        requests.filter_map(std::future::ready).next().await
    }

    /// Applies the operation. This member must be the leader.
    pub(crate) async fn operate_as_leader(
        &self,
        author: &Author,
        operation: Operation,
    ) -> Result<Outcome, OperationError> {
        let Ok(_guard) = self.inner.membership_lock.try_lock() else {
            return Err(OperationError::Unavailable {
                reason: "another membership change is in progress".to_owned(),
            });
        };
        self.ensure_leader()?;

        match operation {
            Operation::Add {
                name,
                raft,
                ingest,
                needs_keys,
            } => {
                self.add_member(author, name, raft, ingest, needs_keys)
                    .await
            }
            Operation::Join {
                member_id,
                token_hash,
                name,
                disk_id,
            } => {
                self.admit_member(member_id, token_hash, name, disk_id)
                    .await
            }
            Operation::Promote { member_id, force } => self.promote(author, member_id, force).await,
            Operation::Remove { member_id, force } => self.remove(author, member_id, force).await,
            Operation::Replace { old, new, force } => self.replace(author, old, new, force).await,
            Operation::TransferLeadership { to } => self.transfer(author, to).await,
            Operation::FinalizeUpgrade => self.finalize_upgrade(author).await,
            Operation::ChangeAddresses {
                member_id,
                raft,
                ingest,
                force,
            } => {
                self.change_address(author, member_id, raft, ingest, force)
                    .await
            }
        }
    }

    /// Reserves an ID for a new member and returns its join token. There is no token if the member
    /// has already joined.
    async fn add_member(
        &self,
        author: &Author,
        name: String,
        raft: String,
        ingest: String,
        needs_keys: bool,
    ) -> Result<Outcome, OperationError> {
        let status = self.status();
        if let Some(member) = status
            .members
            .iter()
            .find(|peer| peer.member.raft == raft || peer.member.name == name)
        {
            let (id, existing) = (member.member_id, &member.member);
            if existing.name == name && existing.raft == raft && existing.ingest == ingest {
                let message = format!("already added: {name} is member {id}");
                return Ok(Outcome::for_member(id, message));
            }

            return Err(OperationError::rejected(
                format!("member {id} already has this name or address"),
                "each member needs its own certificate and address; to move a member, run \
                 `tiercelctl cluster update`",
            ));
        }

        // The new member can present its token to any current member.
        let addresses = status
            .members
            .into_iter()
            .map(|peer| peer.member.raft)
            .collect();
        let mut token = JoinToken::new(addresses);
        let change = MembershipChange::Add {
            name: name.as_str().into(),
            raft: raft.as_str().into(),
            ingest: ingest.as_str().into(),
            token_hash: token.secret_hash(),
            needs_keys,
        };

        // Committing the change assigns the member ID.
        token.member_id = self.commit_membership_change(author, change).await?;

        let message = format!(
            "member {} ({name}) has 24 hours to join at {raft}: start it with the join token, \
             then run `tiercelctl cluster promote {}`",
            token.member_id, token.member_id
        );
        Ok(Outcome {
            message,
            member_id: Some(token.member_id),
            token: Some(token),
        })
    }

    /// Redeems a join token and adds the new member as a learner.
    async fn admit_member(
        &self,
        member_id: MemberId,
        token_hash: [u8; 32],
        name: String,
        disk_id: Uuid,
    ) -> Result<Outcome, OperationError> {
        let outcome = Outcome::for_member(
            member_id,
            format!("member {member_id} ({name}) joined as a learner"),
        );
        // Joining is idempotent, because the request is retried if the response is lost.
        let members = self.status().members;
        if members
            .iter()
            .any(|peer| peer.member_id == member_id && peer.member.disk_id == disk_id)
        {
            return Ok(outcome);
        }

        let joining_member =
            self.read(|state| state.membership().joining_member(member_id).cloned());
        let joining_member = joining_member.ok_or(MembershipError::UnknownToken)?;
        let change = MembershipChange::Join {
            member_id,
            token_hash,
            name: name.as_str().into(),
            disk: disk_id,
        };
        self.commit_membership_change(&Author::new(AuthorKind::Member, name.as_str()), change)
            .await?;

        let member = Member {
            name,
            disk_id,
            ..Member::at(&*joining_member.raft, &*joining_member.ingest)
        };
        let wait_for_catch_up = false;
        let raft = &self.inner.raft;
        let result = raft.add_learner(member_id, member, wait_for_catch_up).await;
        operation_result(result.map(drop))?;
        info!(member = member_id, "learner joined");
        Ok(outcome)
    }

    async fn promote(
        &self,
        author: &Author,
        member_id: MemberId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let before = self.voters();
        if before.contains(&member_id) {
            let message = format!("already promoted: member {member_id} is a voter");
            return Ok(Outcome::for_member(member_id, message));
        }
        self.check_promotable(member_id, &before).await?;

        let mut after = before.clone();
        after.insert(member_id);
        let change = Change::new("promote member", member_id, "", "");
        let fault_tolerance = self
            .change_voters(author, change, &before, after, force)
            .await?;
        Ok(Outcome::for_member(
            member_id,
            format!("member {member_id} is now a voter; {fault_tolerance}"),
        ))
    }

    /// Makes the learner `new` a voter and removes the voter `old`, in one change.
    async fn replace(
        &self,
        author: &Author,
        old: MemberId,
        new: MemberId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let before = self.voters();
        if !before.contains(&old) {
            return Err(OperationError::rejected(
                format!("member {old} is not a voter"),
                "`tiercelctl cluster status` lists the voters",
            ));
        }
        self.check_promotable(new, &before).await?;

        // The only voter is also the leader, and there is no other voter to take over.
        if before.len() == 1 {
            return Err(OperationError::rejected(
                format!(
                    "member {old} is the only voter: promote member {new}, then remove member \
                     {old}"
                ),
                "use `tiercelctl cluster promote` and `tiercelctl cluster remove`",
            ));
        }

        // A leader can't remove itself.
        if old == self.member_id() {
            self.step_down_and_retry(author, Some(old)).await?;
        }

        let mut after = before.clone();
        after.remove(&old);
        after.insert(new);

        let change = Change::new(Change::REPLACE_MEMBER, self.member_name(old), "", "");
        let fault_tolerance = self
            .change_voters(author, change, &before, after, force)
            .await?;
        let message = format!("member {new} replaced member {old} as a voter; {fault_tolerance}");
        Ok(Outcome::for_member(new, message))
    }

    /// Removes a voter or learner, or cancels an unused join token.
    async fn remove(
        &self,
        author: &Author,
        member_id: MemberId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let outcome = |message| Outcome::for_member(member_id, message);

        if self.read(|state| state.membership().joining_member(member_id).is_some()) {
            self.commit_membership_change(author, MembershipChange::CancelJoin { member_id })
                .await?;
            return Ok(outcome(format!(
                "canceled the join token for member {member_id}"
            )));
        }

        let before = self.voters();

        // Removing a learner can't affect the quorum.
        if !before.contains(&member_id) {
            if !self
                .status()
                .members
                .iter()
                .any(|peer| peer.member_id == member_id)
            {
                return Err(unknown_member(member_id));
            }
            let change = Change::new(
                Change::REMOVE_MEMBER,
                self.member_name(member_id),
                format_args!("learner {member_id}"),
                "",
            );
            let removal = ChangeMembers::RemoveNodes([member_id].into());
            operation_result(self.change_members(removal).await)?;
            self.record_change(author, change).await;
            return Ok(outcome(format!("removed learner {member_id}")));
        }

        if before.len() == 1 {
            return Err(OperationError::rejected(
                format!("member {member_id} is the only voter"),
                "add and promote another member first",
            ));
        }

        // A leader can't remove itself.
        if member_id == self.member_id() {
            self.step_down_and_retry(author, Some(member_id)).await?;
        }

        let mut after = before.clone();
        after.remove(&member_id);

        let change = Change::new(Change::REMOVE_MEMBER, self.member_name(member_id), "", "");
        let fault_tolerance = self
            .change_voters(author, change, &before, after, force)
            .await?;
        Ok(outcome(format!(
            "removed member {member_id}; {fault_tolerance}"
        )))
    }

    /// Transfers leadership before this member is removed or changes its address. Always returns an
    /// error. After a successful transfer, the error makes [`operate`](Self::operate) retry the
    /// operation on the new leader.
    pub(crate) async fn step_down_and_retry(
        &self,
        author: &Author,
        leaving: Option<MemberId>,
    ) -> Result<(), OperationError> {
        info!(
            ?leaving,
            "transferring leadership before this member is removed or changes its address"
        );
        self.transfer(author, None).await?;
        Err(OperationError::Unavailable {
            reason: "the leader changed".to_owned(),
        })
    }

    /// Checks that `member_id` is a learner that has caught up with the log.
    async fn check_promotable(
        &self,
        member_id: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> Result<(), OperationError> {
        if voters.contains(&member_id) {
            return Err(OperationError::rejected(
                format!("member {member_id} is already a voter"),
                "no action is needed",
            ));
        }
        if self.read(|state| state.membership().joining_member(member_id).is_some()) {
            let hint = "start it with its join token first";
            return Err(OperationError::rejected(
                format!("member {member_id} has not joined yet"),
                hint,
            ));
        }

        if !other_members(&self.inner.raft, self.member_id()).contains_key(&member_id) {
            return Err(unknown_member(member_id));
        }

        if !self.available_peers().await?.contains(&member_id) {
            return Err(OperationError::rejected(
                format!("member {member_id} is not up to date"),
                "check that it is running and reachable, then retry with --wait",
            ));
        }
        Ok(())
    }

    /// Changes the voter set through joint consensus, and records `change` in the audit log with
    /// the old and new voters filled in. Removed voters leave the cluster. Returns a description of
    /// the resulting fault tolerance.
    async fn change_voters(
        &self,
        author: &Author,
        change: Change,
        before: &BTreeSet<MemberId>,
        after: BTreeSet<MemberId>,
        force: bool,
    ) -> Result<String, OperationError> {
        // Enough of the new voters must be storing entries to form a quorum.
        let mut available = self.available_peers().await?;
        available.insert(self.member_id());
        let quorum_error = quorum::describe_shortfall(&after, &available);
        if !force && let Some(reason) = &quorum_error {
            let hint = "restart the unresponsive voters first; --force skips this check, but the cluster \
                 may lose quorum";
            return Err(OperationError::rejected(reason, hint));
        }

        // Don't remove a voter that holds the only copy of an alert.
        let peers = &self.inner.peers;
        let members = other_members(&self.inner.raft, self.member_id());
        let request = PeerInfoRequest {
            with_history: true,
            ..peers.peer_info_request()
        };
        let statuses = probe_peers_with(peers, members, &request, PROBE_TIMEOUT).await;
        let gaps = statuses
            .into_iter()
            .filter_map(|(id, status)| Some((id, status.response.ok()?.missing_alerts)))
            .chain([(self.member_id(), Some(self.inner.state.sink.missing()))])
            .collect();
        if !force && would_lose_alerts(&gaps, before, &after) {
            let reason = "the member's history has alerts that no remaining voter has copied yet";
            let hint = "retry once `tiercelctl cluster doctor` reports no warnings; --force may lose \
                 alert history";
            return Err(OperationError::rejected(reason, hint));
        }

        let fault_tolerance = quorum::describe_fault_tolerance(after.len());
        let forced_suffix = if quorum_error.is_some() {
            ", forced without a quorum"
        } else {
            ""
        };
        let change = Change {
            before: format!("voters {before:?}").into(),
            after: format!("voters {after:?}{forced_suffix}").into(),
            ..change
        };
        operation_result(
            self.change_members(ChangeMembers::ReplaceAllVoters(after))
                .await,
        )?;
        self.record_change(author, change).await;
        Ok(fault_tolerance)
    }

    fn member_name(&self, member_id: MemberId) -> String {
        let member = self
            .status()
            .members
            .into_iter()
            .find(|peer| peer.member_id == member_id);
        member.map(|peer| peer.member.name).unwrap_or_default()
    }

    pub(crate) async fn change_members(
        &self,
        change: ChangeMembers<MemberId, Member>,
    ) -> MembershipChangeResult {
        self.inner
            .raft
            .change_membership(change, false)
            .await
            .map(drop)
    }

    fn voters(&self) -> BTreeSet<MemberId> {
        self.status()
            .members
            .iter()
            .filter(|peer| peer.is_voter)
            .map(|peer| peer.member_id)
            .collect()
    }

    /// Returns the peers that a quorum can rely on: they respond, aren't quarantined or behind, and
    /// store an entry that this call commits. This member must be the leader.
    pub(crate) async fn available_peers(&self) -> Result<BTreeSet<MemberId>, OperationError> {
        let tick = self.propose(Command::Tick { at: self.now() }).await;
        let (index, _) = tick.map_err(|error| OperationError::Unavailable {
            reason: format!("failed to check which members are up to date: {error}"),
        })?;

        let members = other_members(&self.inner.raft, self.member_id());
        let mut candidates = probe_peers(&self.inner.peers, members).await;
        candidates.retain(|_, peer| peer.is_available() && !peer.lag().is_behind());

        let with_entry = || -> BTreeSet<MemberId> {
            let members = self.status().members.into_iter();
            members
                .filter(|peer| peer.match_index >= Some(index))
                .map(|peer| peer.member_id)
                .filter(|id| candidates.contains_key(id))
                .collect()
        };
        let is_replicated = || with_entry().len() == candidates.len();
        self.poll_until(REPLICATION_TIMEOUT, is_replicated).await;
        Ok(with_entry())
    }

    /// Commits a change to the membership records in the replicated state. Returns the value from
    /// the state machine's reply, such as a new member's ID.
    pub(crate) async fn commit_membership_change(
        &self,
        author: &Author,
        change: MembershipChange,
    ) -> Result<MemberId, OperationError> {
        let command = Command::ChangeMembership {
            at: self.now(),
            author: author.clone(),
            change,
        };
        match self.propose(command).await? {
            (_, Reply::MembershipChanged(result)) => Ok(result?),
            (_, Reply::Admitted(_) | Reply::Claimed(_) | Reply::Done | Reply::UserAction(_)) => {
                Err(OperationError::Unknown)
            }
        }
    }

    /// Adds a change to the audit log. The change has already been applied, so a failure is only
    /// logged.
    pub(crate) async fn record_change(&self, author: &Author, change: Change) {
        info!(%author, action = &*change.action, object = &*change.object, after = &*change.after, "cluster changed");
        if let Err(error) = self
            .apply_user_action_as_leader(author.clone(), UserAction::Audit(change))
            .await
        {
            warn!(%error, "failed to add a change to the audit log");
        }
    }
}

/// Whether a removed voter may hold alerts that no remaining voter is known to have. `gaps` maps
/// each running member to the ranges of alerts that are missing from its history, or to `None` if
/// the member doesn't report its gaps.
fn would_lose_alerts(
    gaps: &BTreeMap<MemberId, Option<Vec<Range<u64>>>>,
    before: &BTreeSet<MemberId>,
    after: &BTreeSet<MemberId>,
) -> bool {
    let has_alert = |id: &MemberId, alert: u64, if_unreported: bool| match gaps.get(id) {
        None => false,
        Some(None) => if_unreported,
        Some(Some(missing)) => !missing.iter().any(|gap| gap.contains(&alert)),
    };

    // The set of members that hold an alert changes only at the start or end of a gap, so it is
    // enough to check the alerts there.
    let all_gaps = gaps.values().flatten().flatten();
    all_gaps.flat_map(|gap| [gap.start, gap.end]).any(|alert| {
        let is_on_removed = before
            .difference(after)
            .any(|id| has_alert(id, alert, true));
        is_on_removed && !after.iter().any(|id| has_alert(id, alert, false))
    })
}

pub(crate) fn unknown_member(member_id: MemberId) -> OperationError {
    OperationError::rejected(
        format!("member {member_id} is not in the cluster"),
        "`tiercelctl cluster status` lists the members",
    )
}

/// Maps openraft membership errors to [`OperationError`].
pub(crate) fn operation_result(result: MembershipChangeResult) -> Result<(), OperationError> {
    match result {
        Ok(()) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        ))) => Err(OperationError::Unavailable {
            reason: "another membership change is in progress".to_owned(),
        }),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
            Err(OperationError::rejected(
                error.to_string(),
                "`tiercelctl cluster status` lists the members",
            ))
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)) | RaftError::Fatal(_)) => {
            Err(OperationError::Unknown)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether removing member 3 would lose alerts. Each string describes one member: its range of
    /// missing alerts (empty if none are missing), `old` if it doesn't report gaps, or `down`.
    fn loses_alerts(members: [&str; 3]) -> bool {
        let gap = |text: &str| {
            text.split_once("..")
                .map(|(start, end)| start.parse().unwrap()..end.parse().unwrap())
        };
        let running = (1..).zip(members).filter(|(_, text)| *text != "down");
        let gaps = running
            .map(|(id, text)| (id, (text != "old").then(|| gap(text).into_iter().collect())));
        would_lose_alerts(&gaps.collect(), &[1, 2, 3].into(), &[1, 2].into())
    }

    #[test]
    fn removal_check_compares_gap_ranges_not_sizes() {
        assert!(loses_alerts(["50..60", "50..60", "1..41"]));
        assert!(loses_alerts(["1..41", "40..60", ""]), "alert 40");
        assert!(loses_alerts(["1..41", "1..41", "1..40"]), "alert 40");
        assert!(!loses_alerts(["1..41", "41..60", ""]));
        assert!(
            !loses_alerts(["5..9", "5..9", "1..41"]),
            "no member has the missing alerts"
        );
    }

    #[test]
    fn member_with_unknown_gaps_does_not_count_as_a_copy() {
        assert!(loses_alerts(["1..41", "old", ""]));
        assert!(loses_alerts(["1..41", "down", ""]));
        assert!(loses_alerts(["1..41", "1..41", "old"]));
        assert!(!loses_alerts(["", "old", "old"]));
        assert!(
            !loses_alerts(["1..41", "1..41", "down"]),
            "a failed member must be replaceable"
        );
    }
}
