//! Finalizes an upgrade by switching the cluster to the new release's storage and wire format.

use crate::cluster::Cluster;
use crate::protocol::operation::{OperationError, Outcome};
use crate::transport::probe::{other_members, probe_peers};
use tiercel_state::codec::{FORMAT, RELEASE};
use tiercel_state::{Author, MembershipChange};

impl Cluster {
    /// Raises the cluster format to the newest one that all members support.
    pub(crate) async fn finalize_upgrade(
        &self,
        author: &Author,
    ) -> Result<Outcome, OperationError> {
        let rejected = |reason: String| OperationError::Rejected {
            reason,
            hint:
                "upgrade or remove the member first; `tiercelctl cluster doctor` shows the versions"
                    .to_owned(),
        };
        let current_format = self.read(|state| state.format());

        // For each member: the newest format that it supports, its ID and its release.
        let mut versions = vec![(FORMAT, self.member_id(), RELEASE.to_owned())];
        let members = other_members(&self.inner.raft, self.member_id());
        for (member_id, peer_status) in probe_peers(&self.inner.peers, members).await {
            let response = peer_status.response.map_err(|error| {
                rejected(format!(
                    "member {member_id} is not responding: {}",
                    error.message
                ))
            })?;
            versions.push((response.format, member_id, response.version));
        }

        // The cluster is limited by the member with the oldest format.
        versions.sort();
        let newest_format = versions
            .last()
            .map_or(current_format, |(format, ..)| *format);
        let (format, member_id, version) = versions.swap_remove(0);

        // The upgrade is incomplete if only some of the members support a newer format.
        let is_incomplete = format <= current_format && newest_format > current_format;
        if is_incomplete {
            return Err(rejected(format!(
                "member {member_id} is running an older release: {version}"
            )));
        }
        if format <= current_format {
            let message = format!(
                "nothing to finalize: the cluster already uses format {current_format}, the newest that \
                 its release supports"
            );
            return Ok(Outcome::for_cluster(message));
        }

        self.commit_membership_change(author, MembershipChange::RaiseFormat { format })
            .await?;
        let message = format!(
            "upgrade finalized: the cluster now uses format {format}; members can no longer be \
             downgraded"
        );
        Ok(Outcome::for_cluster(message))
    }
}
