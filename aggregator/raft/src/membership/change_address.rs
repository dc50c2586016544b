//! Changes a member's addresses. The member keeps its ID, data and vote.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::cluster::status::MemberStatus;
use crate::membership::admin::{operation_result, unknown_member};
use crate::protocol::operation::{OperationError, Outcome};
use crate::protocol::peer_info::{MembershipStatus, PeerInfo};
use crate::protocol::types::{Member, MemberId};
use crate::quorum;
use openraft::ChangeMembers;
use tiercel_health::{Check, State};
use tiercel_state::{Author, Change};

/// Timeout for probing the new address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of probing the new address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressProbe {
    /// The member whose address is being changed responded.
    SameMember,
    /// A different member responded, or one with the same member ID but a different disk ID.
    OtherMember(MemberId),
    NoResponse,
}

impl Cluster {
    /// Returns the hosts that this member's certificate must name. This includes what the peers
    /// report, because a member that has moved receives no log entries until its certificate has
    /// the new address.
    pub fn advertised_hosts(&self) -> BTreeSet<String> {
        let mut members = self.status().members.into_iter();
        let local = members.find(|member| member.member_id == self.member_id());

        self.peer_statuses()
            .into_values()
            .filter_map(|peer| peer.response.ok())
            .filter(|peer| peer.membership_status == MembershipStatus::Member)
            .filter_map(|peer| peer.requester)
            .chain(local.map(|local| local.member))
            .filter(|member| !member.has_wildcard_address())
            .flat_map(|member| member.hosts().map(str::to_owned))
            .collect()
    }

    /// Changes a member's addresses. This works both before and after the member has moved to the
    /// new addresses.
    pub(crate) async fn change_address(
        &self,
        author: &Author,
        member_id: MemberId,
        raft: String,
        ingest: String,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let members = self.status().members;
        let Some(current) = members.iter().find(|peer| peer.member_id == member_id) else {
            return Err(unknown_member(member_id));
        };
        if current.member.raft == raft && current.member.ingest == ingest {
            let message =
                format!("member {member_id} already uses {raft} (raft) and {ingest} (ingest)");
            return Ok(Outcome::for_member(member_id, message));
        }

        check_addresses_are_free(&members, member_id, &raft, &ingest)?;
        let probe = self
            .probe_new_address(member_id, &current.member, &raft)
            .await;
        if let AddressProbe::OtherMember(other) = probe {
            let reason =
                format!("expected member {member_id} at {raft}, but member {other} responded");
            return Err(OperationError::rejected(
                reason,
                "check the address, and that data_dir matches member.id",
            ));
        }

        let voters: BTreeSet<MemberId> = members
            .iter()
            .filter(|peer| peer.is_voter)
            .map(|peer| peer.member_id)
            .collect();
        // If the leader is changing its own address and isn't responding there yet, the change
        // would cut it off from its peers, so transfer leadership first. A sole voter remains the
        // leader.
        if member_id == self.member_id() && voters.len() > 1 && probe == AddressProbe::NoResponse {
            self.step_down_and_retry(author, Some(member_id)).await?;
        }

        // After the change, a member that does not respond at its new address is unreachable.
        let mut available = self.available_peers().await?;
        available.insert(self.member_id());
        if probe == AddressProbe::NoResponse && member_id != self.member_id() {
            available.remove(&member_id);
        }
        if let Some(reason) = quorum::describe_shortfall(&voters, &available).filter(|_| !force) {
            return Err(OperationError::rejected(
                reason,
                "start the member at its new address, or restart the unresponsive voters; --force \
                 skips this check",
            ));
        }

        let member = Member {
            raft: raft.clone(),
            ingest: ingest.clone(),
            ..current.member.clone()
        };
        let update = ChangeMembers::SetNodes([(member_id, member)].into());
        operation_result(self.change_members(update).await)?;
        let before = format!(
            "{}, {} for agents",
            current.member.raft, current.member.ingest
        );
        let after = format!("{raft}, {ingest} for agents");
        self.record_change(
            author,
            Change::new("update addresses", member_id, before, after),
        )
        .await;

        let note = match probe {
            AddressProbe::SameMember => "it is responding there",
            AddressProbe::NoResponse | AddressProbe::OtherMember(_) => {
                "it is not responding there yet: start it with the new address"
            }
        };
        let message =
            format!("member {member_id} now uses {raft} (raft) and {ingest} (ingest); {note}");
        Ok(Outcome::for_member(member_id, message))
    }

    async fn probe_new_address(
        &self,
        member_id: MemberId,
        member: &Member,
        address: &str,
    ) -> AddressProbe {
        let peers = &self.inner.peers;
        let request = peers.peer_info_request();
        let mut response = peers.probe(address, &request, PROBE_TIMEOUT).await.ok();

        // The member may be there already, and add the address to its certificate after the change.
        if response.is_none() {
            let [old_host, _] = member.hosts();
            let moved = peers.probe_moved(address, old_host, PROBE_TIMEOUT).await;
            response = moved.ok().filter(|(peer, _)| issues_own_certificate(peer));
        }

        match response {
            Some((peer, _)) if peer.member_id == member_id && peer.disk == member.disk_id => {
                AddressProbe::SameMember
            }
            Some((peer, _)) => AddressProbe::OtherMember(peer.member_id),
            None => AddressProbe::NoResponse,
        }
    }
}

fn issues_own_certificate(peer: &PeerInfo) -> bool {
    let mut checks = peer.checks.iter();
    checks.any(|check| check.id.is(Check::Renewal) && check.state == State::Ok)
}

/// Fails if a member other than `member_id` has one of these addresses.
fn check_addresses_are_free(
    members: &[MemberStatus],
    member_id: MemberId,
    raft: &str,
    ingest: &str,
) -> Result<(), OperationError> {
    for other in members.iter().filter(|other| other.member_id != member_id) {
        if other.member.raft == raft || other.member.ingest == ingest {
            let reason = format!(
                "member {} ({}) already has this address",
                other.member_id, other.member.name
            );
            return Err(OperationError::rejected(
                reason,
                "each member needs its own addresses",
            ));
        }
    }
    Ok(())
}
