//! Probes the other members at intervals, to compare state checksums and to verify that this node
//! is still a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::failure::{Failure, fail};
use crate::health::state_difference::difference;
use crate::protocol::peer_info::PeerInfo;
use crate::protocol::types::{NodeId, Raft};
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, PeerStatuses, others, probe_peers};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Interval between probes.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct PeerMonitor {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) peer_statuses: PeerStatuses,
    /// Becomes true after all reachable members have been probed and none of them rejects this
    /// node.
    pub(crate) is_known: watch::Sender<bool>,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
    pub(crate) stop: CancellationToken,
}

impl PeerMonitor {
    /// Probes the other members until the node stops or one of them rejects it.
    pub(crate) async fn run(self) {
        loop {
            let members = others(&self.raft, self.peers.local_node.node).await;
            let round = probe_peers(&self.peers, members).await;
            let objection = round
                .iter()
                .find_map(|(node, peer_status)| self.objection(*node, peer_status));
            self.compare_states(&round);
            *self
                .peer_statuses
                .lock()
                .unwrap_or_else(|poisoned| poisoned.into_inner()) = round;

            // A rejected node must not vote while its process stops.
            self.is_known.send_replace(objection.is_none());
            if let Some(reason) = objection {
                return fail(&self.failure, &Failure::removed(reason));
            }

            tokio::select! {
                () = tokio::time::sleep(ROUND_INTERVAL) => {}
                () = self.stop.cancelled() => break,
            }
        }
    }

    /// Quarantines this node if a majority of the voters agrees on another state.
    fn compare_states(&self, responses: &BTreeMap<NodeId, PeerStatus>) {
        let local_node = &self.peers.local_node;
        let own = PeerInfo {
            node: local_node.node,
            cluster: local_node.cluster(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            checksums: local_node.state.divergence.checksums(),
            ..PeerInfo::default()
        };
        let Some(difference) = difference(&own, responses) else {
            return;
        };

        let voters = self
            .raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .voter_ids()
            .collect();

        // There is no objection if this node belongs to the majority, or if no majority agrees.
        match difference.objection(local_node.node, &voters) {
            Some(reason) => local_node.state.divergence.quarantine(&reason),
            None => warn!(%difference, "state checksums differ"),
        }
    }

    /// Returns why this node must stop, if the peer rejects its membership.
    fn objection(&self, peer: NodeId, peer_status: &PeerStatus) -> Option<String> {
        let peer_info = peer_status.response.as_ref().ok()?;
        if peer_info.node != peer {
            warn!(
                peer,
                found = peer_info.node,
                "another node responds at the address of a member"
            );
            return None;
        }
        peer_info
            .membership_status
            .objection(self.peers.local_node.node)
    }
}
