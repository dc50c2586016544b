//! Member health: clock, certificate, disk, log writes and peer status.

pub(crate) mod addresses;
mod components;
pub(crate) mod doctor;
mod exporter;
pub(crate) mod peer_monitor;
mod state_difference;

use crate::cluster::Cluster;
use crate::disk::DiskSpace;
use crate::protocol::peer_info::BackupRecord;
use crate::protocol::types::MemberId;
use crate::transport::probe::PeerStatus;
use std::collections::BTreeMap;
use tiercel_health::Component;
use tiercel_state::{UnixMillis, rfc3339};

/// The name of the cluster-wide component that reports which members need attention.
pub const MEMBERS_COMPONENT: &str = "members";

/// This member's health and its view of its peers.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// Space on the data disk. `None` if the operating system doesn't report it.
    pub disk: Option<DiskSpace>,
    /// Size of the log file in bytes.
    pub log_bytes: u64,
    /// The quarantine reason, if this member is quarantined.
    pub quarantine: Option<String>,
    /// Scheduled backup status. `None` if no schedule is configured.
    pub backups: Option<BackupRecord>,
    /// The latest probe result for each peer.
    pub peers: BTreeMap<MemberId, PeerStatus>,
    /// This member's components, plus the cluster-wide ones.
    pub components: Vec<Component>,
}

impl Health {
    /// Returns the components of every reachable member, paired with the member's ID. Cluster-wide
    /// components, such as receivers, are listed once with no ID.
    pub fn all_components(&self, local_id: MemberId) -> Vec<(Option<MemberId>, &Component)> {
        let peers = self
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, &peer.response.as_ref().ok()?.components)));
        merge_components(peers.chain([(local_id, &self.components)]), local_id)
    }
}

/// Lists every member's components, paired with the member's ID. All members report the
/// cluster-wide components, so these are taken only from `reporter` and listed with no ID.
fn merge_components<'a>(
    members: impl Iterator<Item = (MemberId, &'a Vec<Component>)>,
    reporter: MemberId,
) -> Vec<(Option<MemberId>, &'a Component)> {
    let mut all = Vec::new();
    for (member_id, components) in members {
        for component in components {
            if !component.is_cluster_wide() {
                all.push((Some(member_id), component));
            } else if member_id == reporter {
                all.push((None, component));
            }
        }
    }
    all
}

/// Returns a human-readable summary, such as `history of member 2: failed since TIME: no space
/// left`.
pub fn describe_component(member_id: Option<MemberId>, component: &Component) -> String {
    let Component {
        name,
        state,
        reason,
        since_ms,
    } = component;
    let owner = member_id
        .map(|id| format!(" of member {id}"))
        .unwrap_or_default();
    let separator = if reason.is_empty() { "" } else { ": " };
    format!(
        "{name}{owner}: {} since {}{separator}{reason}",
        state.name(),
        rfc3339(UnixMillis(*since_ms))
    )
}

impl Cluster {
    /// Refreshes this member's components and returns its health. Does no I/O.
    pub fn health(&self) -> Health {
        self.update_components();

        let usage = self.inner.disk_trend.usage();
        Health {
            disk: usage.space,
            log_bytes: usage.log_bytes,
            quarantine: self.quarantine_reason().map(str::to_owned),
            backups: self.local_backup_record(),
            peers: self.peer_statuses(),
            components: self.components().all(),
        }
    }
}
