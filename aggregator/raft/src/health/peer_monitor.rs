//! Probes the other members at intervals, to compare clocks and state checksums, and to verify that
//! this node is still a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::failure::{Failure, fail};
use crate::health::state_difference::difference;
use crate::protocol::peer_info::{MembershipStatus, PeerInfo};
use crate::protocol::types::NodeId;
use crate::transport::probe::{PeerStatus, others, probe_peers};
use tokio::sync::watch;
use tracing::warn;

/// Interval between probes.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between probes until a majority has told this node the time. It is shorter than an
/// election.
const FIRST_ROUNDS_INTERVAL: Duration = Duration::from_millis(500);

/// How long the metrics of Raft may take to show an entry that this node has stored.
const METRICS_DELAY_MAX: Duration = Duration::from_secs(2);

pub(crate) struct PeerMonitor {
    pub(crate) cluster: Cluster,
    /// Becomes true after all reachable members have been probed and none of them rejects this
    /// node.
    pub(crate) is_known: watch::Sender<bool>,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
}

impl PeerMonitor {
    /// Probes the other members until the node stops or one of them rejects it.
    pub(crate) async fn run(self) {
        let inner = &self.cluster.inner;
        loop {
            let members = others(&inner.raft, inner.node).await;
            let round = probe_peers(&inner.peers, members).await;
            self.cluster.compare_clocks(&round);
            self.compare_states(&round);
            self.record_applied(&round);

            let objection = match round
                .iter()
                .find_map(|(node, it)| self.objection(*node, it))
            {
                Some(objection) => Some(objection),
                None => self.find_lost_entries(&round).await,
            };
            *inner.peer_statuses.lock() = round;

            // A rejected node must not vote while its process stops.
            self.is_known.send_replace(objection.is_none());
            if let Some(reason) = objection {
                return fail(&self.failure, &Failure::removed(reason));
            }

            let interval = if self.cluster.has_agreed_time() {
                ROUND_INTERVAL
            } else {
                FIRST_ROUNDS_INTERVAL
            };
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = inner.stop.cancelled() => break,
            }
        }
    }

    /// Remembers how far the other members have come, for [`PeerInfo::requester_had_index`].
    fn record_applied(&self, responses: &BTreeMap<NodeId, PeerStatus>) {
        let mut applied = self.cluster.inner.applied_by_peers.lock();

        applied.retain(|node, _| responses.contains_key(node));
        for peer in self.fellow_members(responses) {
            let highest = applied.entry(peer.node).or_default();
            *highest = peer.applied_index.unwrap_or(0).max(*highest);
        }
    }

    /// Returns why this node must stop, if it lacks entries that it has had. Its disk or machine was
    /// then reverted to a snapshot. It has forgotten votes and entries on which a quorum relies, so
    /// it could help to elect a leader that lacks acked alerts.
    async fn find_lost_entries(&self, responses: &BTreeMap<NodeId, PeerStatus>) -> Option<String> {
        let had = self
            .fellow_members(responses)
            .filter_map(|peer| peer.requester_had_index)
            .max()?;

        // The metrics can lag behind the log for the duration of some writes.
        let raft = &self.cluster.inner.raft;
        raft.with_raft_state(|_| ()).await.ok()?;
        let waiting = raft.wait(Some(METRICS_DELAY_MAX));
        drop(waiting.log_index_at_least(Some(had), "own log").await);
        let has = raft.metrics().borrow().last_log_index.unwrap_or(0);

        let node = self.cluster.node();
        (has < had).then(|| {
            format!(
                "node {node} was reverted to an earlier state: its log ends at entry {has}, but it had stored entry \
                 {had}, so it has lost its vote; delete its data directory, add it as a new node with `tiercelctl \
                 cluster add`, then run `tiercelctl cluster replace {node} --with NEW`"
            )
        })
    }

    /// Returns the responses of the nodes that count this node as a member of their own cluster.
    fn fellow_members<'a>(
        &self,
        responses: &'a BTreeMap<NodeId, PeerStatus>,
    ) -> impl Iterator<Item = &'a PeerInfo> {
        responses.iter().filter_map(|(node, status)| {
            let peer = status.response.as_ref().ok()?;
            (peer.node == *node && peer.membership_status == MembershipStatus::Member)
                .then_some(peer)
        })
    }

    /// Quarantines this node if a majority of the voters agrees on another state.
    fn compare_states(&self, responses: &BTreeMap<NodeId, PeerStatus>) {
        let local_node = &self.cluster.inner.peers.local_node;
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

        let metrics = self.cluster.inner.raft.metrics().borrow().clone();
        let voters = metrics.membership_config.membership().voter_ids().collect();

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
        peer_info.membership_status.objection(self.cluster.node())
    }
}
