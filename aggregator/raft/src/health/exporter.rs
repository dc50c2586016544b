//! Chooses the one member that exports the counters of alerts, so that their sum over all targets of Prometheus is right.
//!
//! Only a member that is scraped can do it, which need not be the leader. So each one claims the task when it is scraped, and
//! gives it up if another one has an older claim.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::protocol::peer_info::ExporterClaim;
use crate::protocol::types::NodeId;
use crate::transport::probe::{PeerStatus, others, probe_peers};

/// A claim ends if the member is not scraped for this time, after which Prometheus no longer uses a sample either.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(5);

/// Much longer than an election. A member that is cut off for longer leaves the task to the others.
const ISOLATION_MAX_MS: u64 = 30_000;

impl Cluster {
    /// Returns whether this member exports the counters in this scrape. `target` is the address that the client has requested:
    /// members with the same one are behind a load balancer, and count as one.
    pub async fn claim_export(&self, target: &str) -> bool {
        let node = self.node();
        let known = self.exporter_claim();
        let now = wall_clock();
        let since = known.as_ref().map_or(now, |claim| claim.since);
        *self.claim() = Some(ExporterClaim {
            target: target.to_owned(),
            since,
            renewed_at: now,
        });
        let is_taken = |peers: &BTreeMap<NodeId, PeerStatus>| {
            let mut claims = peers
                .iter()
                .filter_map(|(id, it)| Some((*id, it.response.as_ref().ok()?.exporter.as_ref()?)));
            claims.any(|(other, claim)| {
                claim.target != target && (claim.since, other) < (since, node)
            })
        };
        // The last probe can be seconds old.
        let is_certain = known.is_some() && !is_taken(&self.health().peers);
        let is_free = is_certain
            || !is_taken(
                &probe_peers(&self.inner.peers, others(&self.inner.raft, node).await).await,
            );
        let status = self.status();
        let is_isolated = status.leader.is_none()
            && status
                .last_quorum_contact_ms
                .is_none_or(|ms| ms > ISOLATION_MAX_MS);
        if !is_free || is_isolated {
            *self.claim() = None;
        }
        is_free && !is_isolated
    }

    pub(crate) fn exporter_claim(&self) -> Option<ExporterClaim> {
        self.claim()
            .clone()
            .filter(|claim| claim.renewed_at.plus(CLAIM_TIMEOUT) > wall_clock())
    }

    fn claim(&self) -> MutexGuard<'_, Option<ExporterClaim>> {
        self.inner
            .exporter
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
