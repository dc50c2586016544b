//! Periodically probes peers to compare clocks and state checksums, and to verify that this member
//! still belongs to the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::failure::{Failure, fail};
use crate::health::state_difference::find_difference;
use crate::protocol::peer_info::{MembershipStatus, PeerInfo};
use crate::protocol::types::MemberId;
use crate::transport::probe::{PeerStatus, other_members, probe_peers};
use tokio::sync::watch;
use tracing::warn;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The probe interval until this member has compared clocks with a quorum. The interval is shorter
/// than an election takes.
const STARTUP_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stored entry can take to appear in the Raft metrics.
const METRICS_DELAY_MAX: Duration = Duration::from_secs(2);

pub(crate) struct PeerMonitor {
    pub(crate) cluster: Cluster,
    /// Set to `true` once a probe round has found no reason for this member to stop.
    pub(crate) membership_verified: watch::Sender<bool>,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
}

impl PeerMonitor {
    /// Probes peers until shutdown, or until a peer rejects this member or reveals that this member
    /// has lost log entries.
    pub(crate) async fn run(self) {
        let inner = &self.cluster.inner;
        loop {
            let members = other_members(&inner.raft, inner.member_id);
            let probes = probe_peers(&inner.peers, members).await;
            self.cluster.compare_clocks(&probes);
            self.compare_states(&probes);
            self.record_applied(&probes);

            let stop_reason = match probes
                .iter()
                .find_map(|(id, status)| self.rejection_reason(*id, status))
            {
                Some(reason) => Some(reason),
                None => self.find_lost_entries(&probes).await,
            };
            *inner.peer_statuses.lock() = probes;

            // A rejected member must not vote while it shuts down.
            self.membership_verified.send_replace(stop_reason.is_none());
            if let Some(reason) = stop_reason {
                return fail(&self.failure, &Failure::removed(reason));
            }

            let interval = if self.cluster.has_agreed_time() {
                PROBE_INTERVAL
            } else {
                STARTUP_PROBE_INTERVAL
            };
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = inner.stop.cancelled() => break,
            }
        }
    }

    /// Records each peer's highest applied index, for [`PeerInfo::requester_stored_index`].
    fn record_applied(&self, probes: &BTreeMap<MemberId, PeerStatus>) {
        let mut applied = self.cluster.inner.applied_by_peers.lock();

        applied.retain(|id, _| probes.contains_key(id));
        for peer in self.confirmed_peers(probes) {
            let highest = applied.entry(peer.member_id).or_default();
            *highest = peer.applied_index.unwrap_or(0).max(*highest);
        }
    }

    /// Returns a reason to stop if this member is missing entries that it once stored, which means
    /// that it was reverted to a disk or VM snapshot. Such a member may have lost votes and entries
    /// that a quorum relies on, so it could help elect a leader that is missing acked alerts.
    async fn find_lost_entries(&self, probes: &BTreeMap<MemberId, PeerStatus>) -> Option<String> {
        let expected_index = self
            .confirmed_peers(probes)
            .filter_map(|peer| peer.requester_stored_index)
            .max()?;
        if self.cluster.inner.log.last_index() >= Some(expected_index) {
            return None;
        }

        // The metrics can lag a few writes behind the log.
        let raft = &self.cluster.inner.raft;
        raft.with_raft_state(|_| ()).await.ok()?;
        let wait = raft.wait(Some(METRICS_DELAY_MAX));
        drop(
            wait.log_index_at_least(Some(expected_index), "local log")
                .await,
        );
        let last_index = raft.metrics().borrow().last_log_index.unwrap_or(0);

        let member_id = self.cluster.member_id();
        (last_index < expected_index).then(|| {
            format!(
                "member {member_id} was reverted to an earlier state: its log ends at entry \
                 {last_index}, but it had stored entry {expected_index}, so it can no longer vote; \
                 delete its data directory, add it as a new member with `tiercelctl cluster add`, \
                 then run `tiercelctl cluster replace {member_id} --with NEW`"
            )
        })
    }

    /// Returns the responses from peers that recognize this member as part of their cluster.
    fn confirmed_peers<'a>(
        &self,
        probes: &'a BTreeMap<MemberId, PeerStatus>,
    ) -> impl Iterator<Item = &'a PeerInfo> {
        probes.iter().filter_map(|(id, status)| {
            let peer = status.response.as_ref().ok()?;
            (peer.member_id == *id && peer.membership_status == MembershipStatus::Member)
                .then_some(peer)
        })
    }

    /// Quarantines this member if a quorum agrees on a different state.
    fn compare_states(&self, probes: &BTreeMap<MemberId, PeerStatus>) {
        let local_member = &self.cluster.inner.peers.local_member;
        let local_info = PeerInfo {
            member_id: local_member.member_id,
            cluster: local_member.cluster_id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            checksums: local_member.state.divergence.checksums(),
            ..PeerInfo::default()
        };
        let Some(difference) = find_difference(&local_info, probes) else {
            return;
        };

        let metrics = self.cluster.inner.raft.metrics().borrow().clone();
        let voters = metrics.membership_config.membership().voter_ids().collect();

        // If this member is in the majority, or there is no majority, just log a warning.
        match difference.quarantine_reason(local_member.member_id, &voters) {
            Some(reason) => local_member.state.divergence.quarantine(&reason),
            None => warn!(%difference, "state checksums differ"),
        }
    }

    /// Returns a reason to stop if the peer rejects this member.
    fn rejection_reason(&self, peer: MemberId, peer_status: &PeerStatus) -> Option<String> {
        let peer_info = peer_status.response.as_ref().ok()?;
        if peer_info.member_id != peer {
            warn!(
                peer,
                found = peer_info.member_id,
                "a different member responded at the peer's address"
            );
            return None;
        }
        peer_info
            .membership_status
            .stop_reason(self.cluster.member_id())
    }
}
