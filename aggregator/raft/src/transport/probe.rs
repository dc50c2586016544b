//! Probes other members to get their status, round-trip time and clock skew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::wall_clock;
use crate::lag::Lag;
use crate::protocol::peer_info::{PeerInfo, PeerInfoRequest};
use crate::protocol::types::{Member, MemberId, Raft};
use crate::transport::peers::Peers;
use futures::future::join_all;
use tiercel_proto::error::WireError;

/// How long to wait for a peer's status. Also bounds how long a restarted member waits before
/// rejoining the cluster.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of probing one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The member's status, or the probe error.
    pub response: Result<PeerInfo, WireError>,
    /// Round-trip time of the probe.
    pub round_trip: Duration,
    /// How far the member's clock is ahead of the local clock, accurate to about half the
    /// round-trip time.
    pub clock_skew_ms: i64,
}

impl PeerStatus {
    /// Describes why the member is unreachable, or returns `None` if it responded.
    pub(crate) fn describe_failure(&self, member_id: MemberId, address: &str) -> Option<String> {
        let message = &self.response.as_ref().err()?.message;
        // Transport errors look like `... ADDRESS: CAUSE`. Keep only the cause.
        let cause = message
            .rsplit_once(&format!("{address}: "))
            .map_or(message.as_str(), |(_, cause)| cause);
        Some(format!(
            "member {member_id} ({address}) is unreachable: {cause}"
        ))
    }

    /// Returns the lag that the member reported, which is unknown if it didn't respond.
    pub fn lag(&self) -> Lag {
        self.response.as_ref().map_or(Lag::Unknown, |info| info.lag)
    }

    /// Returns whether the member responded and isn't quarantined.
    pub(crate) fn is_available(&self) -> bool {
        self.response
            .as_ref()
            .is_ok_and(|peer_info| peer_info.quarantine.is_none())
    }
}

/// The latest probe result for each peer.
pub(crate) type PeerStatuses = Arc<Mutex<BTreeMap<MemberId, PeerStatus>>>;

/// Returns all members except `local_id`. Reads the metrics, because openraft doesn't respond to
/// requests while the disk is hung.
pub(crate) fn other_members(raft: &Raft, local_id: MemberId) -> BTreeMap<MemberId, Member> {
    let membership = raft.metrics().borrow().membership_config.clone();
    let others = membership.nodes().filter(|(id, _)| **id != local_id);
    others.map(|(id, member)| (*id, member.clone())).collect()
}

/// Probes the given members concurrently.
pub(crate) async fn probe_peers(
    peers: &Peers,
    members: BTreeMap<MemberId, Member>,
) -> BTreeMap<MemberId, PeerStatus> {
    probe_peers_with(peers, members, &peers.peer_info_request(), PROBE_TIMEOUT).await
}

impl Peers {
    pub(crate) fn peer_info_request(&self) -> PeerInfoRequest {
        let local = &self.local_member;
        PeerInfoRequest {
            member_id: local.member_id,
            disk: local.disk,
            cluster: local.cluster_id(),
            with_history: false,
            lost_commit: None,
        }
    }
}

/// Like [`probe_peers`], but with a custom request and timeout.
pub(crate) async fn probe_peers_with(
    peers: &Peers,
    members: BTreeMap<MemberId, Member>,
    request: &PeerInfoRequest,
    timeout: Duration,
) -> BTreeMap<MemberId, PeerStatus> {
    let probes = members.into_iter().map(|(member_id, member)| async move {
        (
            member_id,
            probe_peer(peers, &member.raft, request, timeout).await,
        )
    });
    join_all(probes).await.into_iter().collect()
}

/// Requests one peer's status, and measures the round-trip time and clock skew.
async fn probe_peer(
    peers: &Peers,
    address: &str,
    request: &PeerInfoRequest,
    timeout: Duration,
) -> PeerStatus {
    let result = peers.probe(address, request, timeout).await;
    let now = wall_clock();
    match result {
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
