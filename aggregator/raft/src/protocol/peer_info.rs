//! Status that nodes report to each other. It is encoded as JSON with default values, because nodes
//! of different releases exchange it during an upgrade.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::protocol::types::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_health::Component;
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_state::UnixMillis;
use uuid::Uuid;

/// Identifies the requesting node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PeerInfoRequest {
    pub(crate) node: NodeId,
    pub(crate) disk: Uuid,
    pub(crate) cluster: Option<Uuid>,
    /// Asks for [`PeerInfo::missing_alerts`]. It is optional because the responding node has to
    /// wait for its history to answer.
    #[serde(default)]
    pub(crate) with_history: bool,
}

/// Status of the responding node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInfo {
    pub node: NodeId,
    pub name: String,
    /// The ID of the disk of the node, which is created with its log.
    pub disk: Uuid,
    /// The cluster that the node belongs to; `None` until the node has applied the first entry of
    /// the cluster.
    #[serde(default)]
    pub cluster: Option<Uuid>,
    /// Release of the node.
    #[serde(default)]
    pub version: String,
    /// The newest format of stored and sent data that the node supports.
    #[serde(default)]
    pub format: u32,
    /// Status of the requesting node in the cluster of the responding node.
    #[serde(default)]
    pub membership_status: MembershipStatus,
    /// Whether the log of the node contains any members.
    #[serde(default)]
    pub has_members: bool,
    /// The members in the configuration of the node, with their addresses for peers.
    #[serde(default)]
    pub founders: BTreeMap<NodeId, String>,
    /// Wall clock of the node.
    #[serde(default)]
    pub time: UnixMillis,
    /// When the certificate of the node expires.
    #[serde(default)]
    pub certificate_ends_at: UnixMillis,
    /// Log index of the last applied entry.
    #[serde(default)]
    pub applied_index: Option<u64>,
    /// Log index of the last entry.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// The highest log index that the requesting node is known to have stored. If its log ends
    /// earlier, its disk was reverted.
    #[serde(default)]
    pub requester_had_index: Option<u64>,
    /// Time since the last message from a leader; `None` if the process has received none.
    #[serde(default)]
    pub since_leader_contact: Option<Duration>,
    /// Durations of recent log writes.
    #[serde(default)]
    pub fsync: FsyncTimes,
    /// The usage and speed of the disk in each of the last hours, oldest first.
    #[serde(default)]
    pub disk_trend: Vec<DiskHour>,
    /// Agents that are connected to the node; `None` if its release does not report them.
    #[serde(default)]
    pub agents: Option<u64>,
    /// The most recent checksums of the state.
    #[serde(default)]
    pub checksums: Vec<StateChecksum>,
    /// Why the node is quarantined, if it is.
    #[serde(default)]
    pub quarantine: Option<String>,
    /// Status of scheduled backups, if they are configured.
    #[serde(default)]
    pub backups: Option<BackupRecord>,
    #[serde(default)]
    pub components: Vec<Component>,
    /// The numbers of the accepted alerts that the history of the node lacks. It is `None` if they
    /// were not requested, or if the release of the node does not report them.
    #[serde(default)]
    pub missing_alerts: Option<Vec<Range<u64>>>,
    /// Set if the node exports the counters of alerts.
    #[serde(default)]
    pub exporter: Option<ExporterClaim>,
}

/// The claim of a node to export the counters of alerts for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExporterClaim {
    /// The address at which the node was last scraped.
    pub target: String,
    pub since: UnixMillis,
    pub renewed_at: UnixMillis,
}

/// Durations of recent log writes including fsync, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FsyncTimes {
    /// Number of log writes since the process started.
    pub writes: u64,
    /// Median duration.
    pub p50_us: u64,
    /// 99th percentile of the duration.
    pub p99_us: u64,
}

/// The usage and speed of a disk in one hour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHour {
    /// Mean duration of a log write in microseconds; 0 without writes.
    pub write_us: u64,
    /// Used part of the disk in percent, at the end of the hour.
    pub used_percent: u64,
}

/// Status of the scheduled backups of a node, as reported in [`PeerInfo`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// Interval between two backups, in milliseconds.
    pub every_ms: u64,
    /// When the newest backup in the backup directory was created.
    pub succeeded_at: Option<UnixMillis>,
    /// The last attempt, if it failed.
    pub failure: Option<BackupFailure>,
}

/// A scheduled backup that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// When the backup was attempted.
    pub at: UnixMillis,
    pub reason: String,
}

/// Checksum of the whole state after one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChecksum {
    /// Log index of the entry.
    pub log_index: u64,
    /// SHA-256 of the state, in hexadecimal.
    pub sha256: String,
}

/// Status of a node, as seen by another node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembershipStatus {
    /// A member with the same disk.
    Member,
    /// Neither a member nor a former member.
    #[default]
    Stranger,
    /// The member with this ID has another disk.
    OtherDisk,
    /// A former member that was removed.
    Departed,
    /// A member of the old cluster from which this cluster was restored or recovered.
    Superseded,
    /// A node of another cluster.
    Foreign,
}

impl MembershipStatus {
    /// Returns why a node with this status must stop, as a message for the operator.
    pub(crate) fn objection(self, node: NodeId) -> Option<String> {
        match self {
            Self::Member | Self::Stranger | Self::Foreign => None,
            Self::OtherDisk => Some(format!(
                "node {node} lost its disk and with it its vote, so it cannot return under its ID; add a new node with \
                 `tiercelctl cluster add`, then run `tiercelctl cluster replace {node} --with NEW`"
            )),
            Self::Departed => Some(format!(
                "node {node} was removed from the cluster; to add the machine again, delete its data directory and run \
                 `tiercelctl cluster add`"
            )),
            Self::Superseded => Some(format!(
                "the cluster was restored or recovered without node {node}, whose data is obsolete; delete its data \
                 directory and add the node with `tiercelctl cluster add`"
            )),
        }
    }
}

impl PeerInfoRequest {
    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, WireError> {
        serde_json::from_slice(body).map_err(malformed)
    }
}

impl PeerInfo {
    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, WireError> {
        serde_json::from_slice(body).map_err(malformed)
    }
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message)
        .expect("plain values have a JSON form")
        .into()
}

fn malformed(error: serde_json::Error) -> WireError {
    WireError::new(
        ErrorCode::InvalidRequest,
        format!("failed to decode peer info: {error}"),
    )
}
