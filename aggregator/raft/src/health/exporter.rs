//! Picks a single member to export the alert counters, so that summing them across Prometheus
//! targets doesn't double count.
//!
//! The exporter must be a member that Prometheus scrapes, which isn't necessarily the leader. Each
//! member therefore claims the role when scraped, and yields to any member with an older claim.

use std::collections::BTreeMap;
use std::time::Duration;

use tiercel_state::UnixMillis;

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::protocol::peer_info::ExporterClaim;
use crate::protocol::types::MemberId;
use crate::transport::probe::{PeerStatus, other_members, probe_peers};

/// A claim expires if its member isn't scraped for this long. Matches the Prometheus staleness
/// period.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(5);

/// A member that knows of no leader counts as isolated and stops exporting. The exception is a
/// leader that had quorum contact within this period, which is much longer than an election takes.
const ISOLATION_MAX_MS: u64 = 30_000;

impl Cluster {
    /// Decides whether to include the cluster-wide alert counters in the current scrape. The member
    /// with the oldest claim exports them, unless it is isolated from the cluster or behind it.
    ///
    /// `target` is the address that Prometheus scraped. Members that share a target are behind one
    /// load balancer, so they may all export.
    pub async fn claim_export(&self, target: &str) -> bool {
        let local_id = self.member_id();
        let previous_claim = self.exporter_claim();
        let now = wall_clock();

        // Make or renew the claim first, so that peers see it in their probes. It is withdrawn
        // below if this member shouldn't export.
        let since = previous_claim.as_ref().map_or(now, |claim| claim.since);
        *self.inner.exporter_claim.lock() = Some(ExporterClaim {
            target: target.to_owned(),
            since,
            renewed_at: now,
        });

        // The last probe can be several seconds old. That is recent enough to keep an existing
        // claim, but acquiring a claim or yielding to a peer requires a fresh probe.
        let keeps_claim = previous_claim.is_some()
            && !has_older_claim(&self.health().peers, local_id, target, since);
        let has_oldest_claim = keeps_claim || {
            let members = other_members(&self.inner.raft, local_id);
            let peers = probe_peers(&self.inner.peers, members).await;
            !has_older_claim(&peers, local_id, target, since)
        };

        let status = self.status();
        let is_stale = match status.leader {
            Some(_) => status.lag.is_behind(),
            None => status
                .last_quorum_contact_ms
                .is_none_or(|ms| ms > ISOLATION_MAX_MS),
        };
        if !has_oldest_claim || is_stale {
            *self.inner.exporter_claim.lock() = None;
        }
        has_oldest_claim && !is_stale
    }

    pub(crate) fn exporter_claim(&self) -> Option<ExporterClaim> {
        self.inner
            .exporter_claim
            .lock()
            .clone()
            .filter(|claim| claim.renewed_at.plus(CLAIM_TIMEOUT) > wall_clock())
    }
}

/// Whether a peer with a different target has a claim older than `since`. Ties go to the lower
/// member ID.
fn has_older_claim(
    peers: &BTreeMap<MemberId, PeerStatus>,
    local_id: MemberId,
    target: &str,
    since: UnixMillis,
) -> bool {
    peers
        .iter()
        .filter_map(|(peer, status)| {
            Some((*peer, status.response.as_ref().ok()?.exporter.as_ref()?))
        })
        .any(|(peer, claim)| claim.target != target && (claim.since, peer) < (since, local_id))
}
