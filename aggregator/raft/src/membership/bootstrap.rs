//! Bootstraps a cluster of new nodes: after all of them have responded, the node with the lowest ID
//! initializes the log.
//!
//! The bootstrap waits for all nodes, because a member that has lost its disk looks like a new
//! node. Only the other members can tell that the cluster already exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::failure::{Failure, fail};
use crate::protocol::peer_info::{MembershipStatus, PeerInfo};
use crate::protocol::types::{Member, NodeId, Raft};
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, probe_peers};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// Time between two rounds of probes.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Rounds between two warnings that list the missing nodes.
const ROUNDS_PER_WARNING: u32 = 50;

pub(crate) struct Bootstrap {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    /// The members in the configuration, including this node.
    pub(crate) founders: BTreeMap<NodeId, Member>,
    pub(crate) name: String,
    /// Whether this node may bootstrap a cluster, or only wait for one.
    pub(crate) may_bootstrap: bool,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
    pub(crate) stop: CancellationToken,
}

/// The next step, based on the responses of the other nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Initialize the log with these members.
    Bootstrap(BTreeMap<NodeId, Member>),
    /// Wait until a leader contacts this node, or until it can bootstrap the cluster. The texts say
    /// what is still missing.
    Wait(Vec<String>),
    /// Stop, because this node cannot join with its data or configuration.
    GiveUp(String),
}

impl Bootstrap {
    /// Runs until the node belongs to a cluster, is rejected or stops.
    pub(crate) async fn run(self) {
        let own = self.peers.local_node.node;
        for round in 0_u32.. {
            // An error means that Raft has stopped, which ends the loop too.
            if self.raft.is_initialized().await.unwrap_or(true) || self.stop.is_cancelled() {
                return;
            }

            // The founders are the nodes that `cluster.members` lists.
            let mut others = self.founders.clone();
            let own_entry = others.remove(&own);
            let response = probe_peers(&self.peers, others).await;
            match decide(own, &self.founders, self.may_bootstrap, &response) {
                // `members` has the other founders, with the names and disk IDs from their
                // responses. This node adds itself.
                Decision::Bootstrap(mut members) => {
                    let name = self.name.clone();
                    let disk = self.peers.local_node.disk;
                    if let Some(own_entry) = own_entry {
                        let member = Member {
                            name,
                            disk,
                            ..own_entry
                        };
                        members.insert(own, member);
                    }
                    return self.initialize(members).await;
                }
                Decision::Wait(obstacles) => {
                    if round % ROUNDS_PER_WARNING == ROUNDS_PER_WARNING - 1 {
                        warn!(
                            node = own,
                            "the cluster has not formed: {}",
                            obstacles.join("; ")
                        );
                    }
                }
                Decision::GiveUp(reason) => return fail(&self.failure, &Failure::removed(reason)),
            }

            tokio::select! {
                () = tokio::time::sleep(ROUND_INTERVAL) => {}
                () = self.stop.cancelled() => return,
            }
        }
    }

    async fn initialize(&self, members: BTreeMap<NodeId, Member>) {
        let count = members.len();
        match self.raft.initialize(members).await {
            Ok(()) => info!(
                node = self.peers.local_node.node,
                members = count,
                "bootstrapped the cluster"
            ),
            // Another node may have initialized the cluster first, or this node is stopping. The
            // error contains the cause.
            Err(error) => error!(%error, "failed to bootstrap the cluster"),
        }
    }
}

/// Decides from the responses of the other nodes whether the node `own` creates the cluster, waits
/// or gives up. `founders` are the nodes that `cluster.members` lists.
pub(crate) fn decide(
    own: NodeId,
    founders: &BTreeMap<NodeId, Member>,
    may_bootstrap: bool,
    response: &BTreeMap<NodeId, PeerStatus>,
) -> Decision {
    let mut members = BTreeMap::new();
    let mut obstacles = Vec::new();
    for (node, peer_status) in response {
        let Ok(peer_info) = &peer_status.response else {
            let address = founders.get(node).map_or("", |member| &member.raft);
            obstacles.extend(peer_status.failure(*node, address));
            continue;
        };
        if let Some(objection) = objection(own, *node, founders, peer_info) {
            return Decision::GiveUp(objection);
        }

        if peer_info.has_members {
            obstacles.push(format!(
                "node {node} is a member already, and its leader has not contacted node {own} yet"
            ));
        } else if let Some(member) = founders.get(node) {
            let member = Member {
                name: peer_info.name.clone(),
                disk: peer_info.disk,
                ..member.clone()
            };
            members.insert(*node, member);
        }
    }

    // Only the node with the lowest ID initializes the log, so that exactly one cluster is created.
    let first = founders.keys().next().copied().unwrap_or(own);
    if obstacles.is_empty() && first == own && may_bootstrap {
        return Decision::Bootstrap(members);
    }
    if obstacles.is_empty() {
        obstacles.push(format!(
            "node {first} has not bootstrapped it; `cluster.bootstrap` must be true on node {first}"
        ));
    }
    Decision::Wait(obstacles)
}

/// Returns why the node `own` cannot form a cluster with `node`, which has sent `peer_info`.
fn objection(
    own: NodeId,
    node: NodeId,
    founders: &BTreeMap<NodeId, Member>,
    peer_info: &PeerInfo,
) -> Option<String> {
    let address = founders.get(&node).map_or("", |member| &member.raft);
    if peer_info.node != node {
        let found = peer_info.node;
        return Some(format!(
            "node {found} responds at {address}, but cluster.members lists it as node {node}"
        ));
    }

    // A peer that already belongs to a cluster says what that cluster knows about `own`.
    if peer_info.has_members {
        return match peer_info.membership_status {
            MembershipStatus::Member => None,
            MembershipStatus::Stranger | MembershipStatus::Foreign => Some(format!(
                "node {node} at {address} belongs to a cluster without node {own}; add this node with \
                 `tiercelctl cluster add`"
            )),
            MembershipStatus::OtherDisk
            | MembershipStatus::Departed
            | MembershipStatus::Superseded => peer_info.membership_status.objection(own),
        };
    }

    // The peer is new too, so both nodes must have the same list of founders.
    let ours: BTreeMap<NodeId, String> = founders
        .iter()
        .map(|(id, member)| (*id, member.raft.clone()))
        .collect();
    (peer_info.founders != ours).then(|| {
        format!(
            "cluster.members differ: node {node} has {:?}, this node has {ours:?}; they must be the same on all nodes",
            peer_info.founders
        )
    })
}

#[cfg(test)]
mod tests {
    use tiercel_proto::error::{ErrorCode, WireError};
    use uuid::Uuid;

    use super::*;

    fn founders() -> BTreeMap<NodeId, Member> {
        (1..=3)
            .map(|id| (id, Member::at(format!("{id}:5051"), format!("{id}:5050"))))
            .collect()
    }

    fn new_node(node: NodeId) -> PeerInfo {
        let founders = founders()
            .iter()
            .map(|(id, member)| (*id, member.raft.clone()))
            .collect();
        let text = format!(
            r#"{{"node": {node}, "name": "node-{node}", "disk": "{}"}}"#,
            Uuid::from_u128(node.into())
        );
        PeerInfo {
            founders,
            ..serde_json::from_str(&text).unwrap()
        }
    }

    fn response(answers: impl IntoIterator<Item = PeerInfo>) -> BTreeMap<NodeId, PeerStatus> {
        let silent = Err(WireError::new(ErrorCode::Timeout, "silent"));
        let silent = PeerStatus {
            response: silent,
            round_trip: Duration::ZERO,
            clock_skew_ms: 0,
        };
        let mut all: BTreeMap<_, _> = (1..=3).map(|id| (id, silent.clone())).collect();
        for answer in answers {
            all.insert(
                answer.node,
                PeerStatus {
                    response: Ok(answer),
                    ..silent.clone()
                },
            );
        }
        all
    }

    fn without(
        own: NodeId,
        mut response: BTreeMap<NodeId, PeerStatus>,
    ) -> BTreeMap<NodeId, PeerStatus> {
        response.remove(&own);
        response
    }

    #[test]
    fn first_node_forms_the_cluster_when_all_have_met() {
        let one_is_missing = without(1, response([new_node(2)]));
        let expected = Decision::Wait(vec!["node 3 (3:5051) was not reached: silent".to_owned()]);
        assert_eq!(decide(1, &founders(), true, &one_is_missing), expected);
        let all = response([new_node(1), new_node(2), new_node(3)]);
        let Decision::Bootstrap(members) = decide(1, &founders(), true, &without(1, all.clone()))
        else {
            panic!("all have met")
        };
        assert_eq!(members[&3].disk, Uuid::from_u128(3));
        assert_eq!(members[&3].name, "node-3");
        for (own, may_bootstrap) in [(2, true), (1, false)] {
            let Decision::Wait(obstacles) =
                decide(own, &founders(), may_bootstrap, &without(own, all.clone()))
            else {
                panic!("only node 1 may bootstrap, and only if it is configured")
            };
            assert!(
                obstacles[0].starts_with("node 1 has not bootstrapped it; "),
                "{obstacles:?}"
            );
        }
    }

    #[test]
    fn node_that_lost_its_disk_is_detected_by_any_member() {
        let knows_better = PeerInfo {
            has_members: true,
            membership_status: MembershipStatus::OtherDisk,
            ..new_node(3)
        };
        let Decision::GiveUp(reason) =
            decide(1, &founders(), true, &without(1, response([knows_better])))
        else {
            panic!("rejected")
        };
        assert!(reason.starts_with("node 1 lost its disk"), "{reason}");
    }

    #[test]
    fn lists_that_differ_form_nothing() {
        let mut other = new_node(2);
        other.founders.remove(&3);
        let Decision::GiveUp(reason) = decide(1, &founders(), true, &without(1, response([other])))
        else {
            panic!("rejected")
        };
        assert!(
            reason.contains("cluster.members differ: node 2 has"),
            "{reason}"
        );
    }
}
