//! Health of a node: clock, certificate, disk, log writes, and the status of its peers.

mod components;
pub(crate) mod doctor;
mod exporter;
pub(crate) mod peer_monitor;
mod state_difference;

use crate::cluster::Cluster;
use crate::disk::{DiskSpace, disk_space};
use crate::log::LOG_FILE;
use crate::protocol::peer_info::BackupRecord;
use crate::protocol::types::NodeId;
use crate::transport::probe::PeerStatus;
use std::collections::BTreeMap;
use tiercel_health::Component;
use tiercel_state::{UnixMillis, rfc3339};

/// The component of the cluster that says which members need attention.
pub const MEMBERS: &str = "members";

/// The health of this node, and what it knows about the other members.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// Space on the disk with the data directory; `None` if the operating system does not report
    /// it.
    pub disk: Option<DiskSpace>,
    /// Size of the log file in bytes.
    pub log_bytes: u64,
    /// Why the node is quarantined, if it is.
    pub quarantine: Option<String>,
    /// State of the scheduled backups on the node; `None` without a schedule.
    pub backups: Option<BackupRecord>,
    /// Result of the last probe of each other member.
    pub peers: BTreeMap<NodeId, PeerStatus>,
    /// The components of this node, and those of the whole cluster.
    pub components: Vec<Component>,
}

impl Health {
    /// Returns the components of all members that respond, each with the ID of its node. Those of
    /// the whole cluster, such as receivers, are listed once and without a node.
    pub fn components_of_cluster(&self, own: NodeId) -> Vec<(Option<NodeId>, &Component)> {
        let peers = self
            .peers
            .iter()
            .filter_map(|(node, peer)| Some((*node, &peer.response.as_ref().ok()?.components)));
        components_of_cluster(peers.chain([(own, &self.components)]), own)
    }
}

/// Lists the components of all members, each with the ID of its node. Every member also reports those of
/// the whole cluster; they are taken only from the member `speaker`, and listed without a node.
fn components_of_cluster<'a>(
    members: impl Iterator<Item = (NodeId, &'a Vec<Component>)>,
    speaker: NodeId,
) -> Vec<(Option<NodeId>, &'a Component)> {
    let mut all = Vec::new();
    for (node, components) in members {
        for component in components {
            if !component.is_of_cluster() {
                all.push((Some(node), component));
            } else if node == speaker {
                all.push((None, component));
            }
        }
    }
    all
}

/// Returns a line for people, such as `history of member 2: failed since TIME: no space left`.
pub fn describe_component(node: Option<NodeId>, component: &Component) -> String {
    let Component {
        name,
        state,
        reason,
        since_ms,
    } = component;
    let node = node
        .map(|node| format!(" of member {node}"))
        .unwrap_or_default();
    let separator = if reason.is_empty() { "" } else { ": " };
    format!(
        "{name}{node}: {} since {}{separator}{reason}",
        state.name(),
        rfc3339(UnixMillis(*since_ms))
    )
}

impl Cluster {
    /// Updates the components of this node, and collects its health.
    pub fn health(&self) -> Health {
        let disk = disk_space(&self.inner.data);
        self.update_components(disk);

        Health {
            disk,
            log_bytes: std::fs::metadata(self.inner.data.join(LOG_FILE))
                .map_or(0, |file| file.len()),
            quarantine: self.quarantine_reason().map(str::to_owned),
            backups: self.own_backups(),
            peers: self.peer_statuses(),
            components: self.components().all(),
        }
    }
}
