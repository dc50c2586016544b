//! Cluster operations for operators. Any member accepts them, and the leader applies them one at a
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::join_token::JoinToken;
use crate::protocol::operation::{OperateRequest, Operation, OperationError, Outcome};
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::{Member, NodeId};
use crate::quorum;
use crate::transport::probe::{RESPONSE_TIMEOUT, others, probe_peers, probe_peers_with};
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use tiercel_state::{
    Author, AuthorKind, Change, Command, MembershipChange, MembershipError, Reply, UserAction,
};
use tracing::{info, warn};
use uuid::Uuid;

/// How long an operation may take, including elections in the meantime.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Pause before an operation is retried while there is no leader.
const LEADER_PAUSE: Duration = Duration::from_millis(200);

/// A learner can be promoted if it lags by at most this many entries. It catches up with such a lag
/// faster than new entries arrive.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The result of a membership change in openraft.
pub(crate) type Written = Result<(), RaftError<NodeId, ClientWriteError<NodeId, Member>>>;

impl Cluster {
    /// Applies the operation if this node is the leader, otherwise forwards it to the leader.
    /// Retries during elections, for up to [`OPERATION_TIMEOUT`].
    pub async fn operate(
        &self,
        by: &Author,
        operation: Operation,
    ) -> Result<Outcome, OperationError> {
        let since = Instant::now();
        loop {
            let done = match self.leads() {
                Ok(_) => self.perform(by, operation.clone()).await,
                Err(ProposeError::NotLeader {
                    leader: Some(leader),
                }) => {
                    let request = OperateRequest {
                        by: by.clone(),
                        operation: operation.clone(),
                    };
                    self.inner
                        .peers
                        .operate(leader, &request, OPERATION_TIMEOUT)
                        .await
                }
                Err(error) => Err(error.into()),
            };

            match done {
                Err(OperationError::Unavailable { .. }) if since.elapsed() < OPERATION_TIMEOUT => {
                    tokio::time::sleep(LEADER_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Applies the operation. This node must be the leader.
    pub(crate) async fn perform(
        &self,
        by: &Author,
        operation: Operation,
    ) -> Result<Outcome, OperationError> {
        let Ok(_one_at_a_time) = self.inner.changes.try_lock() else {
            return Err(OperationError::Unavailable {
                reason: "another membership change is in progress".to_owned(),
            });
        };
        self.leads()?;

        match operation {
            Operation::Add { name, raft, ingest } => self.add_member(by, name, raft, ingest).await,
            Operation::Join {
                node,
                token,
                name,
                disk,
            } => self.admit_member(node, token, name, disk).await,
            Operation::Promote { node, force } => self.promote(by, node, force).await,
            Operation::Remove { node, force } => self.remove(by, node, force).await,
            Operation::Replace { old, new, force } => self.replace(by, old, new, force).await,
            Operation::Transfer { to } => self.transfer(by, to).await,
            Operation::FinalizeUpgrade => self.finalize_upgrade(by).await,
            Operation::ChangeAddresses {
                node,
                raft,
                ingest,
                force,
            } => self.change_address(by, node, raft, ingest, force).await,
        }
    }

    /// Reserves a node ID for a new member, and returns the token with which it can join.
    async fn add_member(
        &self,
        by: &Author,
        name: String,
        raft: String,
        ingest: String,
    ) -> Result<Outcome, OperationError> {
        let status = self.status();
        if let Some(member) = status
            .members
            .iter()
            .find(|known| known.member.raft == raft || known.member.name == name)
        {
            let reason = format!("node {} already has this name or address", member.node);
            return Err(OperationError::rejected(
                reason,
                "each member needs its own certificate and address",
            ));
        }

        // The new node can present its token to any of the current members.
        let through = status
            .members
            .into_iter()
            .map(|known| known.member.raft)
            .collect();
        let mut token = JoinToken::new(through);
        let change = MembershipChange::Add {
            name: name.as_str().into(),
            raft: raft.as_str().into(),
            ingest: ingest.as_str().into(),
            token: token.digest(),
        };

        // Committing the change assigns the node ID.
        token.node = self.administer(by, change).await?;

        let message = format!(
            "node {} ({name}) can join at {raft} within 24 h: start it with the join token, then run \
             `tiercelctl cluster promote {}`",
            token.node, token.node
        );
        Ok(Outcome {
            message,
            node: Some(token.node),
            token: Some(token),
        })
    }

    /// Redeems the join token of a node, and adds the node as a learner.
    async fn admit_member(
        &self,
        node: NodeId,
        token: [u8; 32],
        name: String,
        disk: Uuid,
    ) -> Result<Outcome, OperationError> {
        let admitted = Outcome::of_node(node, format!("node {node} ({name}) joined as a learner"));
        // A node repeats its request if it did not get the response.
        let members = self.status().members;
        if members
            .iter()
            .any(|known| known.node == node && known.member.disk == disk)
        {
            return Ok(admitted);
        }

        let joining_member = self.read(|state| state.membership().joining_member(node).cloned());
        let joining_member = joining_member.ok_or(MembershipError::Unknown)?;
        let change = MembershipChange::Join {
            node,
            token,
            name: name.as_str().into(),
            disk,
        };
        self.administer(&Author::new(AuthorKind::Member, name.as_str()), change)
            .await?;

        let member = Member {
            name,
            disk,
            ..Member::at(&*joining_member.raft, &*joining_member.ingest)
        };
        let waits_for_catch_up = false;
        let raft = &self.inner.raft;
        let added = raft.add_learner(node, member, waits_for_catch_up).await;
        operation_result(added.map(drop))?;
        info!(node, "learner joined");
        Ok(admitted)
    }

    async fn promote(
        &self,
        by: &Author,
        node: NodeId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let before = self.voters();
        self.check_candidate(node, &before)?;

        let mut after = before.clone();
        after.insert(node);
        let change = Change::new("promote member", node, "", "");
        let voters = self
            .change_voters(by, change, &before, after, force)
            .await?;
        Ok(Outcome::of_node(
            node,
            format!("node {node} is a voter; {voters}"),
        ))
    }

    /// Makes the learner `new` a voter and removes the voter `old`, in one change.
    async fn replace(
        &self,
        by: &Author,
        old: NodeId,
        new: NodeId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let before = self.voters();
        if !before.contains(&old) {
            return Err(OperationError::rejected(
                format!("node {old} is not a voter"),
                "`tiercelctl cluster status` lists the voters",
            ));
        }
        self.check_candidate(new, &before)?;

        // A single voter is the leader, and has no other voter to transfer its leadership to.
        if before.len() == 1 {
            return Err(OperationError::rejected(
                format!("node {old} is the only voter: promote node {new}, then remove node {old}"),
                "use `tiercelctl cluster promote` and `tiercelctl cluster remove`",
            ));
        }

        // A leader cannot remove itself. `step_aside` transfers the leadership and always returns
        // an error, so that the operation is retried at the new leader.
        if old == self.node() {
            self.step_aside(by, Some(old)).await?;
        }

        let mut after = before.clone();
        after.remove(&old);
        after.insert(new);

        // `change_voters` fills in the voters before and after, for the audit log.
        let change = Change::new("replace member", self.label(old), "", "");
        let voters = self
            .change_voters(by, change, &before, after, force)
            .await?;
        let message = format!("node {new} replaced node {old} as voter; {voters}");
        Ok(Outcome::of_node(new, message))
    }

    /// Removes a voter or a learner, or cancels the token of a node that has not joined yet.
    async fn remove(
        &self,
        by: &Author,
        node: NodeId,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let outcome = |message| Outcome::of_node(node, message);

        if self.read(|state| state.membership().joining_member(node).is_some()) {
            self.administer(by, MembershipChange::CancelJoin { node })
                .await?;
            return Ok(outcome(format!("cancelled the join token of node {node}")));
        }

        let before = self.voters();

        // A member that is not a voter is a learner, whose removal cannot affect the quorum.
        if !before.contains(&node) {
            if !self.status().members.iter().any(|known| known.node == node) {
                return Err(unknown_node(node));
            }
            let change = Change::new("remove member", self.label(node), "learner", "");
            let removal = ChangeMembers::RemoveNodes([node].into());
            operation_result(self.change_members(removal).await)?;
            self.record(by, change).await;
            return Ok(outcome(format!("removed learner {node}")));
        }

        if before.len() == 1 {
            return Err(OperationError::rejected(
                format!("node {node} is the only voter"),
                "add and promote another member first",
            ));
        }

        // A leader cannot remove itself. `step_aside` transfers the leadership and always returns
        // an error, so that the operation is retried at the new leader.
        if node == self.node() {
            self.step_aside(by, Some(node)).await?;
        }

        let mut after = before.clone();
        after.remove(&node);

        // `change_voters` fills in the voters before and after, for the audit log.
        let change = Change::new("remove member", self.label(node), "", "");
        let voters = self
            .change_voters(by, change, &before, after, force)
            .await?;
        Ok(outcome(format!("removed node {node}; {voters}")))
    }

    /// Transfers leadership before this node is removed or becomes unreachable. Always returns an
    /// error, so that [`operate`](Self::operate) retries the operation at the new leader.
    pub(crate) async fn step_aside(
        &self,
        by: &Author,
        going: Option<NodeId>,
    ) -> Result<(), OperationError> {
        info!(
            ?going,
            "transferring leadership before this node is removed"
        );
        self.transfer(by, None).await?;
        Err(OperationError::Unavailable {
            reason: "the leader changed".to_owned(),
        })
    }

    /// Returns an error unless the node is a learner that has caught up with the log.
    fn check_candidate(
        &self,
        node: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), OperationError> {
        if voters.contains(&node) {
            return Err(OperationError::rejected(
                format!("node {node} is already a voter"),
                "no action is needed",
            ));
        }
        if self.read(|state| state.membership().joining_member(node).is_some()) {
            let hint = "start it with its join token first";
            return Err(OperationError::rejected(
                format!("node {node} has not joined yet"),
                hint,
            ));
        }

        let status = self.status();
        let Some(candidate) = status.members.iter().find(|known| known.node == node) else {
            return Err(unknown_node(node));
        };
        let last = status.last_log_index.unwrap_or_default();
        let behind = last.saturating_sub(candidate.match_index.unwrap_or_default());
        if candidate.match_index.is_none() || behind > LAG_ENTRIES_MAX {
            let reason = format!("node {node} is {behind} log entries behind");
            return Err(OperationError::rejected(
                reason,
                "check that it runs and is reachable, then retry with --wait",
            ));
        }
        Ok(())
    }

    /// Changes the set of voters through a joint configuration, and records `change` in the audit
    /// log. A removed voter is no longer a member. Returns a text that says how many failures the
    /// new voters tolerate.
    async fn change_voters(
        &self,
        by: &Author,
        change: Change,
        before: &BTreeSet<NodeId>,
        after: BTreeSet<NodeId>,
        force: bool,
    ) -> Result<String, OperationError> {
        let peers = &self.inner.peers;
        let members = others(&self.inner.raft, self.node()).await;
        let request = PeerInfoRequest {
            with_history: true,
            ..peers.peer_info_request()
        };
        let statuses = probe_peers_with(peers, members, &request, RESPONSE_TIMEOUT).await;

        // Enough of the new voters must be running to form a quorum. Otherwise `objection` says why
        // the change is unsafe.
        let alive = statuses
            .iter()
            .filter(|(_, status)| status.takes_part())
            .map(|(node, _)| *node)
            .chain([self.node()])
            .collect();
        let objection = quorum::objection(&after, &alive);
        if !force && let Some(objection) = &objection {
            let hint = "restart the voters that do not respond first; --force skips this check and may cost the cluster its quorum";
            return Err(OperationError::rejected(objection, hint));
        }

        // A removed voter must not take the only copy of an alert with it. `gaps` has, for each
        // responding member, the alerts that its history lacks.
        let gaps = statuses
            .into_iter()
            .filter_map(|(node, status)| Some((node, status.response.ok()?.missing_alerts)))
            .chain([(self.node(), Some(self.inner.state.sink.missing()))])
            .collect();
        if !force && would_lose_alerts(&gaps, before, &after) {
            let reason = "its history has alerts that no remaining voter has copied yet";
            let hint = "retry when `tiercelctl cluster doctor` has no warning; --force may lose alerts of the history";
            return Err(OperationError::rejected(reason, hint));
        }

        let tolerated_failures = quorum::strength(after.len());
        let forced = if objection.is_some() {
            ", forced without a quorum"
        } else {
            ""
        };
        let change = Change {
            before: format!("voters {before:?}").into(),
            after: format!("voters {after:?}{forced}").into(),
            ..change
        };
        operation_result(
            self.change_members(ChangeMembers::ReplaceAllVoters(after))
                .await,
        )?;
        self.record(by, change).await;
        Ok(tolerated_failures)
    }

    /// Returns the ID and the name of a member for the audit log, which is kept after the member is
    /// removed.
    fn label(&self, node: NodeId) -> String {
        let member = self
            .status()
            .members
            .into_iter()
            .find(|known| known.node == node);
        format!(
            "{node} ({})",
            member.map(|known| known.member.name).unwrap_or_default()
        )
    }

    pub(crate) async fn change_members(&self, change: ChangeMembers<NodeId, Member>) -> Written {
        self.inner
            .raft
            .change_membership(change, false)
            .await
            .map(drop)
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.status()
            .members
            .iter()
            .filter(|known| known.is_voter)
            .map(|known| known.node)
            .collect()
    }

    /// Returns the other members that respond and are not quarantined.
    pub(crate) async fn alive(&self) -> BTreeSet<NodeId> {
        let members = others(&self.inner.raft, self.node()).await;
        let statuses = probe_peers(&self.inner.peers, members).await;
        statuses
            .into_iter()
            .filter(|(_, peer_status)| peer_status.takes_part())
            .map(|(node, _)| node)
            .collect()
    }

    /// Commits a change to the membership records in the state. Returns the number in the reply,
    /// such as the ID of an added node.
    pub(crate) async fn administer(
        &self,
        by: &Author,
        change: MembershipChange,
    ) -> Result<NodeId, OperationError> {
        let command = Command::ChangeMembership {
            at: self.now(),
            author: by.clone(),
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
    pub(crate) async fn record(&self, by: &Author, change: Change) {
        info!(%by, action = &*change.action, object = &*change.object, after = &*change.after, "cluster changed");
        if let Err(error) = self
            .apply_user_action_as_leader(by.clone(), UserAction::Record(change))
            .await
        {
            warn!(%error, "failed to add a change to the audit log");
        }
    }
}

/// Whether a removed voter may have alerts that no remaining voter is known to have. `gaps` has the
/// numbers of the alerts that each running member lacks, or `None` if the member does not report
/// them.
fn would_lose_alerts(
    gaps: &BTreeMap<NodeId, Option<Vec<Range<u64>>>>,
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
) -> bool {
    let has_alert = |node: &NodeId, alert: u64, if_unreported: bool| match gaps.get(node) {
        None => false,
        Some(None) => if_unreported,
        Some(Some(missing)) => !missing.iter().any(|gap| gap.contains(&alert)),
    };

    // It suffices to test the alerts at the edges of gaps, because the set of members that have an
    // alert changes only there.
    let all_gaps = gaps.values().flatten().flatten();
    all_gaps.flat_map(|gap| [gap.start, gap.end]).any(|alert| {
        let is_on_removed = before
            .difference(after)
            .any(|node| has_alert(node, alert, true));
        is_on_removed && !after.iter().any(|node| has_alert(node, alert, false))
    })
}

pub(crate) fn unknown_node(node: NodeId) -> OperationError {
    OperationError::rejected(
        format!("there is no node {node} in the cluster"),
        "`tiercelctl cluster status` lists the members",
    )
}

/// Converts the result of a membership change in openraft to the result of an operation.
pub(crate) fn operation_result(result: Written) -> Result<(), OperationError> {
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

    /// Whether removing node 3 would lose alerts. Each text describes one node: the range of alerts
    /// that it lacks, `old` if it does not report its gaps, or `down`.
    fn loses(nodes: [&str; 3]) -> bool {
        let gap = |text: &str| {
            text.split_once("..")
                .map(|(start, end)| start.parse().unwrap()..end.parse().unwrap())
        };
        let running = (1..).zip(nodes).filter(|(_, text)| *text != "down");
        let gaps = running.map(|(node, text)| {
            (
                node,
                (text != "old").then(|| gap(text).into_iter().collect()),
            )
        });
        would_lose_alerts(&gaps.collect(), &[1, 2, 3].into(), &[1, 2].into())
    }

    #[test]
    fn removal_is_refused_for_the_alerts_that_members_lack_and_not_for_their_number() {
        assert!(loses(["50..60", "50..60", "1..41"]));
        assert!(loses(["1..41", "40..60", ""]), "alert 40");
        assert!(loses(["1..41", "1..41", "1..40"]), "alert 40");
        assert!(!loses(["1..41", "41..60", ""]));
        assert!(!loses(["5..9", "5..9", "1..41"]), "no member has them");
    }

    #[test]
    fn member_that_does_not_tell_its_gaps_is_not_relied_on() {
        assert!(loses(["1..41", "old", ""]));
        assert!(loses(["1..41", "down", ""]));
        assert!(loses(["1..41", "1..41", "old"]));
        assert!(!loses(["", "old", "old"]));
        assert!(
            !loses(["1..41", "1..41", "down"]),
            "a failed member must be replaced"
        );
    }
}
