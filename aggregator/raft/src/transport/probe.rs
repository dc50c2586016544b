//! Requests the status of other members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::wall_clock;
use crate::protocol::peer_info::{PeerInfo, PeerInfoRequest};
use crate::protocol::types::{Member, NodeId, Raft};
use crate::transport::peers::Peers;
use futures::future::join_all;
use tiercel_proto::error::WireError;

/// How long a member may take to respond. This also limits how long a restarted node waits before
/// it takes part.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of the last probe of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The status of the member, or why it did not respond.
    pub response: Result<PeerInfo, WireError>,
    /// Round-trip time of the probe.
    pub round_trip: Duration,
    /// How far the clock of the member is ahead of the local clock, accurate to about half of the
    /// round-trip time.
    pub clock_skew_ms: i64,
}

impl PeerStatus {
    /// Describes why the member at this address was not reached; `None` if it responded.
    pub(crate) fn failure(&self, node: NodeId, address: &str) -> Option<String> {
        let message = &self.response.as_ref().err()?.message;
        // The message of the transport has the form `... ADDRESS: CAUSE`. Only the cause is kept.
        let cause = message
            .rsplit_once(&format!("{address}: "))
            .map_or(message.as_str(), |(_, cause)| cause);
        Some(format!("node {node} ({address}) was not reached: {cause}"))
    }

    /// Returns whether the member responds and is not quarantined.
    pub(crate) fn takes_part(&self) -> bool {
        self.response
            .as_ref()
            .is_ok_and(|peer_info| peer_info.quarantine.is_none())
    }
}

/// Results of the last probes of all other members. Clones share them.
pub(crate) type PeerStatuses = Arc<Mutex<BTreeMap<NodeId, PeerStatus>>>;

/// Returns all members except this node.
pub(crate) async fn others(raft: &Raft, node: NodeId) -> BTreeMap<NodeId, Member> {
    let members = raft.with_raft_state(|state| {
        let members = state.membership_state.effective().nodes();
        members
            .map(|(id, member)| (*id, member.clone()))
            .collect::<BTreeMap<_, _>>()
    });
    let mut members = members.await.unwrap_or_default();
    members.remove(&node);
    members
}

/// Probes all these members at the same time.
pub(crate) async fn probe_peers(
    peers: &Peers,
    members: BTreeMap<NodeId, Member>,
) -> BTreeMap<NodeId, PeerStatus> {
    probe_peers_with(peers, members, &peers.peer_info_request(), RESPONSE_TIMEOUT).await
}

impl Peers {
    pub(crate) fn peer_info_request(&self) -> PeerInfoRequest {
        let local = &self.local_node;
        PeerInfoRequest {
            node: local.node,
            disk: local.disk,
            cluster: local.cluster(),
            with_history: false,
        }
    }
}

/// Like [`probe_peers`], with another request or timeout.
pub(crate) async fn probe_peers_with(
    peers: &Peers,
    members: BTreeMap<NodeId, Member>,
    request: &PeerInfoRequest,
    timeout: Duration,
) -> BTreeMap<NodeId, PeerStatus> {
    let probes = members.into_iter().map(|(node, member)| async move {
        (
            node,
            probe_peer(peers, &member.raft, request, timeout).await,
        )
    });
    join_all(probes).await.into_iter().collect()
}

/// Asks one peer for its status, and measures the round trip and how far its clock is ahead.
async fn probe_peer(
    peers: &Peers,
    address: &str,
    request: &PeerInfoRequest,
    timeout: Duration,
) -> PeerStatus {
    let answer = peers.probe(address, request, timeout).await;
    let now = wall_clock();
    match answer {
        Ok((peer_info, round_trip)) => {
            // The peer read its clock about half a round trip ago.
            let half_ms = u64::try_from(round_trip.as_millis() / 2).unwrap_or_default();
            let peer_now = peer_info.time.plus_ms(half_ms);
            PeerStatus {
                response: Ok(peer_info),
                round_trip,
                clock_skew_ms: peer_now.0.cast_signed() - now.0.cast_signed(),
            }
        }
        Err(error) => PeerStatus {
            response: Err(error),
            round_trip: timeout,
            clock_skew_ms: 0,
        },
    }
}
