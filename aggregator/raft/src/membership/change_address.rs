//! Changes the addresses of a member. Its ID, disk and vote stay the same.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::cluster::status::MemberStatus;
use crate::membership::admin::{operation_result, unknown_node};
use crate::protocol::operation::{OperationError, Outcome};
use crate::protocol::types::{Member, NodeId};
use crate::quorum;
use openraft::ChangeMembers;
use tiercel_state::{Author, Change};

/// How long the node may take to respond at its new address.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Which node responds at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Responder {
    /// The member whose address is changed.
    Itself,
    /// Another node, or the same node with another disk.
    Another(NodeId),
    NoResponse,
}

impl Cluster {
    /// Changes the addresses of a member, before or after the member itself has moved.
    pub(crate) async fn change_address(
        &self,
        by: &Author,
        node: NodeId,
        raft: String,
        ingest: String,
        force: bool,
    ) -> Result<Outcome, OperationError> {
        let members = self.status().members;
        let Some(known) = members.iter().find(|known| known.node == node) else {
            return Err(unknown_node(node));
        };
        if known.member.raft == raft && known.member.ingest == ingest {
            let message = format!(
                "node {node} already has the addresses {raft} (raft) and {ingest} (ingest)"
            );
            return Ok(Outcome::of_node(node, message));
        }

        check_addresses_are_free(&members, node, &raft, &ingest)?;
        let responder = self.find_responder(node, &known.member, &raft).await;
        if let Responder::Another(other) = responder {
            let reason = format!("node {other} responds at {raft}, not node {node}");
            return Err(OperationError::rejected(
                reason,
                "check the address, and that data_dir belongs to member.id",
            ));
        }

        let voters: BTreeSet<NodeId> = members
            .iter()
            .filter(|known| known.is_voter)
            .map(|known| known.node)
            .collect();
        // The other members could not reach a leader that does not respond at its new address, so
        // another voter must lead first. A single voter remains the leader. `step_aside` always
        // returns an error, so that the operation is retried at the new leader.
        if node == self.node() && voters.len() > 1 && responder == Responder::NoResponse {
            self.step_aside(by, Some(node)).await?;
        }

        // After the change, a member that does not respond at its new address is unreachable.
        let mut alive = self.alive().await;
        alive.insert(self.node());
        if responder == Responder::NoResponse && node != self.node() {
            alive.remove(&node);
        }
        if let Some(objection) = quorum::objection(&voters, &alive).filter(|_| !force) {
            return Err(OperationError::rejected(
                objection,
                "start the node at its new address, or restart the voters that do not respond; --force skips this check",
            ));
        }

        let member = Member {
            raft: raft.clone(),
            ingest: ingest.clone(),
            ..known.member.clone()
        };
        let update = ChangeMembers::SetNodes([(node, member)].into());
        operation_result(self.change_members(update).await)?;
        let before = format!("{}, {} for agents", known.member.raft, known.member.ingest);
        let after = format!("{raft}, {ingest} for agents");
        self.record(by, Change::new("update addresses", node, before, after))
            .await;

        let next = match responder {
            Responder::Itself => "it responds there",
            Responder::NoResponse | Responder::Another(_) => {
                "it does not respond there yet: start it with this address"
            }
        };
        let message =
            format!("node {node} has the addresses {raft} (raft) and {ingest} (ingest); {next}");
        Ok(Outcome::of_node(node, message))
    }

    async fn find_responder(&self, node: NodeId, member: &Member, address: &str) -> Responder {
        let request = self.inner.peers.peer_info_request();
        match self
            .inner
            .peers
            .probe(address, &request, RESPONSE_TIMEOUT)
            .await
        {
            Ok((found, _)) if found.node == node && found.disk == member.disk => Responder::Itself,
            Ok((found, _)) => Responder::Another(found.node),
            Err(_) => Responder::NoResponse,
        }
    }
}

/// Fails if a member other than `node` has one of these addresses.
fn check_addresses_are_free(
    members: &[MemberStatus],
    node: NodeId,
    raft: &str,
    ingest: &str,
) -> Result<(), OperationError> {
    for other in members.iter().filter(|other| other.node != node) {
        if other.member.raft == raft || other.member.ingest == ingest {
            let reason = format!(
                "node {} ({}) already has this address",
                other.node, other.member.name
            );
            return Err(OperationError::rejected(
                reason,
                "each member needs its own addresses",
            ));
        }
    }
    Ok(())
}
