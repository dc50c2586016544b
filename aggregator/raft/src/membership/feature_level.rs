//! Finalizes an upgrade: the cluster then stores and sends data in the format of the new release.

use crate::cluster::Cluster;
use crate::protocol::operation::{OperationError, Outcome};
use crate::transport::probe::{others, probe_peers};
use tiercel_state::codec::{FORMAT, RELEASE};
use tiercel_state::{Author, MembershipChange};

impl Cluster {
    /// Raises the format of the cluster to the newest one that all members support.
    pub(crate) async fn finalize_upgrade(&self, by: &Author) -> Result<Outcome, OperationError> {
        let rejected = |reason: String| OperationError::Rejected {
            reason,
            hint: "upgrade or remove it first; `tiercelctl cluster doctor` shows the versions"
                .to_owned(),
        };
        let before = self.read(|state| state.format());

        // For each member: the newest format that it supports, its node ID and its release.
        let mut versions = vec![(FORMAT, self.node(), RELEASE.to_owned())];
        let members = others(&self.inner.raft, self.node()).await;
        for (node, peer_status) in probe_peers(&self.inner.peers, members).await {
            let response = peer_status.response.map_err(|error| {
                rejected(format!("node {node} does not respond: {}", error.message))
            })?;
            versions.push((response.format, node, response.version));
        }

        // The member with the oldest format decides what the cluster can use.
        versions.sort();
        let newest = versions.last().map_or(before, |(format, ..)| *format);
        let (format, node, version) = versions.swap_remove(0);

        // Some member supports a newer format than the cluster uses, but the oldest one does not.
        let is_held_back = format <= before && newest > before;
        if is_held_back {
            return Err(rejected(format!(
                "node {node} runs an older release: {version}"
            )));
        }
        if format <= before {
            let message = format!(
                "nothing to finalize: the cluster uses format {before}, the newest of its release"
            );
            return Ok(Outcome::of_cluster(message));
        }

        self.administer(by, MembershipChange::RaiseFormat { format })
            .await?;
        let message = format!(
            "upgrade finalized: the cluster uses format {format}; members cannot be downgraded"
        );
        Ok(Outcome::of_cluster(message))
    }
}
