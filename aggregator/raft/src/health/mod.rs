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
use tiercel_health::{Check, CheckResult, Component};
use tiercel_state::{UnixMillis, rfc3339};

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
    /// This member's checks, plus the cluster-wide ones.
    pub checks: Vec<CheckResult>,
}

impl Health {
    /// Returns this member's components, plus the cluster-wide ones.
    pub fn components(&self) -> Vec<Component> {
        Component::merge(&self.checks)
    }

    /// Returns the checks of every reachable member, by member ID. Cluster-wide checks have no ID.
    pub fn all_checks(&self, local_id: MemberId) -> ChecksByOwner<'_> {
        let peers = self
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, &peer.response.as_ref().ok()?.checks)));
        checks_by_owner(peers.chain([(local_id, &self.checks)]), local_id)
    }

    /// Returns the components of every reachable member, paired with the member's ID. Cluster-wide
    /// components, such as receivers, are listed once with no ID.
    pub fn all_components(&self, local_id: MemberId) -> Vec<(Option<MemberId>, Component)> {
        merge_components(self.all_checks(local_id))
    }
}

/// Checks by member ID, or under `None` if they are cluster-wide.
type ChecksByOwner<'a> = BTreeMap<Option<MemberId>, Vec<&'a CheckResult>>;

/// All members run the cluster-wide checks, so these are taken only from `reporter`.
fn checks_by_owner<'a>(
    members: impl Iterator<Item = (MemberId, &'a Vec<CheckResult>)>,
    reporter: MemberId,
) -> ChecksByOwner<'a> {
    let mut all = ChecksByOwner::new();
    for (member_id, checks) in members {
        for check in checks {
            if !check.id.check().is_some_and(Check::is_cluster_wide) {
                all.entry(Some(member_id)).or_default().push(check);
            } else if member_id == reporter {
                all.entry(None).or_default().push(check);
            }
        }
    }
    all
}

fn merge_components(checks: ChecksByOwner<'_>) -> Vec<(Option<MemberId>, Component)> {
    checks
        .into_iter()
        .flat_map(|(owner, checks)| std::iter::repeat(owner).zip(Component::merge(checks)))
        .collect()
}

/// Returns a human-readable summary, such as `history of member 2: failed since TIME: no space
/// left`.
pub fn describe_component(member_id: Option<MemberId>, component: &Component) -> String {
    let Component {
        name,
        state,
        reason,
        since_ms,
        ..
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
            checks: self.components().checks(),
        }
    }
}
