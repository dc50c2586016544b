//! Chooses the one member that exports the counters of alerts, so that their sum over all targets
//! of Prometheus is right.
//!
//! The exporter must be a member that Prometheus scrapes, which need not be the leader. So each
//! member claims the export when it is scraped, and yields if another member has an older claim.

use std::collections::BTreeMap;
use std::time::Duration;

use tiercel_state::UnixMillis;

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::protocol::peer_info::ExporterClaim;
use crate::protocol::types::NodeId;
use crate::transport::probe::{PeerStatus, others, probe_peers};

/// A claim ends if its member is not scraped for this time. Prometheus also treats a sample as
/// stale after this time.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(5);

/// A member that has no leader stops exporting, unless it led a quorum within this time. The time
/// is much longer than an election.
const ISOLATION_MAX_MS: u64 = 30_000;

impl Cluster {
    /// Decides whether this member includes the cluster-wide counters in the current scrape. The
    /// member with the oldest claim does, unless it is cut off from the cluster. `target` is the
    /// address that Prometheus has scraped. Members with the same target are behind one load
    /// balancer, so all of them may export.
    pub async fn claim_export(&self, target: &str) -> bool {
        let node = self.node();
        let previous_claim = self.exporter_claim();
        let now = wall_clock();

        // The claim is made or renewed first, so that other members see it in their probes. It is
        // withdrawn below if this member must not export.
        let since = previous_claim.as_ref().map_or(now, |claim| claim.since);
        *self.inner.exporter.lock() = Some(ExporterClaim {
            target: target.to_owned(),
            since,
            renewed_at: now,
        });

        // The last probe can be seconds old. It is good enough to keep a claim, but the other
        // members are probed again before a claim begins or ends.
        let keeps_claim =
            previous_claim.is_some() && !has_older_claim(&self.health().peers, node, target, since);
        let has_oldest_claim = keeps_claim || {
            let members = others(&self.inner.raft, node).await;
            let peers = probe_peers(&self.inner.peers, members).await;
            !has_older_claim(&peers, node, target, since)
        };

        let status = self.status();
        let is_isolated = status.leader.is_none()
            && status
                .last_quorum_contact_ms
                .is_none_or(|ms| ms > ISOLATION_MAX_MS);
        if !has_oldest_claim || is_isolated {
            *self.inner.exporter.lock() = None;
        }
        has_oldest_claim && !is_isolated
    }

    pub(crate) fn exporter_claim(&self) -> Option<ExporterClaim> {
        self.inner
            .exporter
            .lock()
            .clone()
            .filter(|claim| claim.renewed_at.plus(CLAIM_TIMEOUT) > wall_clock())
    }
}

/// Whether a peer with another target claimed the export before `node`, whose claim began at
/// `since`. If two claims have the same time, the lower node ID wins.
fn has_older_claim(
    peers: &BTreeMap<NodeId, PeerStatus>,
    node: NodeId,
    target: &str,
    since: UnixMillis,
) -> bool {
    peers
        .iter()
        .filter_map(|(peer, status)| {
            Some((*peer, status.response.as_ref().ok()?.exporter.as_ref()?))
        })
        .any(|(peer, claim)| claim.target != target && (claim.since, peer) < (since, node))
}
