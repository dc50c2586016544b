//! Health of a node: clock, certificate, disk, log writes, and the status of its peers.

pub(crate) mod doctor;
mod exporter;
pub(crate) mod peer_monitor;
mod state_difference;

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::disk::{DiskSpace, disk_space};
use crate::log::{LOG_FILE, WriteStats};
use crate::protocol::peer_info::BackupRecord;
use crate::protocol::types::NodeId;
use crate::transport::probe::PeerStatus;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;
use tiercel_health::Component;
use tiercel_state::{UnixMillis, rfc3339};

/// The health of this node, and what it knows about the other members.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// Wall clock of the node.
    pub now: UnixMillis,
    /// Expiration time of the certificate.
    pub certificate_ends_at: UnixMillis,
    /// Why peers reject the certificate, if they do.
    pub certificate_error: Option<String>,
    /// Space on the disk with the data directory; `None` if the operating system does not report
    /// it.
    pub disk: Option<DiskSpace>,
    /// Size of the log file in bytes.
    pub log_bytes: u64,
    /// Whether the node has verified its membership with the other members.
    pub is_known: bool,
    /// Why the node is quarantined, if it is.
    pub quarantine: Option<String>,
    /// Statistics of writes to the log.
    pub writes: WriteStats,
    /// Number of leader changes since the process started.
    pub leader_changes: u64,
    /// Number of failed proposals since the process started.
    pub proposals_failed: u64,
    /// State of the scheduled backups on the node; `None` without a schedule.
    pub backups: Option<BackupRecord>,
    /// Result of the last probe of each other member.
    pub peers: BTreeMap<NodeId, PeerStatus>,
    /// The components of this node, and the receivers.
    pub components: Vec<Component>,
}

impl Health {
    /// Returns the components of all members that respond, each with the ID of its node. Receivers
    /// belong to the whole cluster, so they are listed once and without a node.
    pub fn components_of_cluster(&self, own: NodeId) -> Vec<(Option<NodeId>, &Component)> {
        let peers = self
            .peers
            .iter()
            .filter_map(|(node, peer)| Some((*node, &peer.response.as_ref().ok()?.components)));
        components_of_cluster(peers.chain([(own, &self.components)]), own)
    }
}

/// Lists the components of all members, each with the ID of its node. Every member also reports the
/// receivers; they are taken only from the member `with_receivers`, and listed without a node.
fn components_of_cluster<'a>(
    members: impl Iterator<Item = (NodeId, &'a Vec<Component>)>,
    with_receivers: NodeId,
) -> Vec<(Option<NodeId>, &'a Component)> {
    let mut all = Vec::new();
    for (node, components) in members {
        for component in components {
            if component.receiver().is_none() {
                all.push((Some(node), component));
            } else if node == with_receivers {
                all.push((None, component));
            }
        }
    }
    all
}

/// Returns a line for people, such as `history of node 2: failed since TIME: no space left`.
pub fn describe_component(node: Option<NodeId>, component: &Component) -> String {
    let Component {
        name,
        state,
        reason,
        since_ms,
    } = component;
    let node = node
        .map(|node| format!(" of node {node}"))
        .unwrap_or_default();
    let separator = if reason.is_empty() { "" } else { ": " };
    format!(
        "{name}{node}: {} since {}{separator}{reason}",
        state.name(),
        rfc3339(UnixMillis(*since_ms))
    )
}

impl Cluster {
    /// Collects the health of this node.
    pub fn health(&self) -> Health {
        let ends_at = self
            .inner
            .credentials
            .not_after()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Health {
            now: wall_clock(),
            certificate_ends_at: UnixMillis::default().plus(ends_at),
            certificate_error: self.certificate_error(),
            disk: disk_space(&self.inner.data),
            log_bytes: std::fs::metadata(self.inner.data.join(LOG_FILE))
                .map_or(0, |file| file.len()),
            is_known: *self.inner.is_known.borrow(),
            quarantine: self.quarantine_reason().map(str::to_owned),
            writes: self.inner.log.writes(),
            leader_changes: self.inner.counts.leader_changes.load(Ordering::Relaxed),
            proposals_failed: self.inner.counts.proposals_failed.load(Ordering::Relaxed),
            backups: self.own_backups(),
            peers: self.peer_statuses(),
            components: self.components().all(),
        }
    }

    /// Returns why other members would reject the certificate of this node, if they would.
    fn certificate_error(&self) -> Option<String> {
        let members = self.status().members;
        let own = members
            .iter()
            .find(|member| member.node == self.node())
            .filter(|_| members.len() > 1);
        self.inner
            .credentials
            .verify(own.map(|member| &*member.member.raft))
            .err()
            .map(|error| error.to_string())
    }
}
