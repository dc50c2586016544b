//! The status that members report to each other. Because members running different releases
//! exchange it during an upgrade, it is encoded as JSON, with defaults for missing fields.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::lag::Lag;
use crate::protocol::types::{Member, MemberId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_health::CheckResult;
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_state::UnixMillis;
use uuid::Uuid;

/// Identifies the requesting member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PeerInfoRequest {
    pub(crate) member_id: MemberId,
    pub(crate) disk: Uuid,
    pub(crate) cluster: Option<Uuid>,
    /// Requests [`PeerInfo::missing_alerts`]. Opt-in, because the responding member has to wait for
    /// a history query.
    #[serde(default)]
    pub(crate) with_history: bool,
    /// Set if the requester is stopping because the leader lacks the committed entry at this index.
    #[serde(default)]
    pub(crate) lost_commit: Option<u64>,
}

/// The responding member's status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInfo {
    pub member_id: MemberId,
    pub name: String,
    /// The disk ID, which is generated when the member's log is created.
    pub disk: Uuid,
    /// The cluster ID, or `None` until the member has applied the entry that assigns it.
    #[serde(default)]
    pub cluster: Option<Uuid>,
    /// The release that the member is running.
    #[serde(default)]
    pub version: String,
    /// The newest storage and wire format that the member supports.
    #[serde(default)]
    pub format: u32,
    /// The requester's status in the responding member's cluster.
    #[serde(default)]
    pub membership_status: MembershipStatus,
    /// The requester's entry in the responding member's membership list.
    #[serde(default)]
    pub requester: Option<Member>,
    /// Whether the log lists any members.
    #[serde(default)]
    pub has_members: bool,
    /// The configured initial members and their Raft addresses.
    #[serde(default)]
    pub initial_members: BTreeMap<MemberId, String>,
    /// The member's wall clock time.
    #[serde(default)]
    pub time: UnixMillis,
    /// When the member's certificate expires.
    #[serde(default)]
    pub certificate_expires_at: UnixMillis,
    /// Log index of the last applied entry.
    #[serde(default)]
    pub applied_index: Option<u64>,
    /// Log index of the last entry.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// How far the member is behind the cluster.
    #[serde(default)]
    pub lag: Lag,
    /// The highest log index that the requester is known to have stored. If the requester's log
    /// ends before this index, its disk was reverted to an earlier state.
    #[serde(default)]
    pub requester_stored_index: Option<u64>,
    /// Time since the last message from a leader, or `None` if the member hasn't received one since
    /// it started.
    #[serde(default)]
    pub since_leader_contact: Option<Duration>,
    /// Durations of recent log writes.
    #[serde(default)]
    pub fsync: FsyncTimes,
    /// Hourly disk usage and latency, oldest first.
    #[serde(default)]
    pub disk_trend: Vec<DiskHour>,
    /// Number of connected agents, or `None` if the member's release doesn't report it.
    #[serde(default)]
    pub agents: Option<u64>,
    /// The most recent state checksums.
    #[serde(default)]
    pub checksums: Vec<StateChecksum>,
    /// The reason for the quarantine, if the member is quarantined.
    #[serde(default)]
    pub quarantine: Option<String>,
    /// Status of scheduled backups, if they are configured.
    #[serde(default)]
    pub backups: Option<BackupRecord>,
    #[serde(default)]
    pub checks: Vec<CheckResult>,
    /// The numbers of the alerts that the cluster accepted but that are missing from this member's
    /// history. `None` if they weren't requested or the member's release doesn't report them.
    #[serde(default)]
    pub missing_alerts: Option<Vec<Range<u64>>>,
    /// Set if the member exports the alert counters.
    #[serde(default)]
    pub exporter: Option<ExporterClaim>,
}

/// A member's claim to export the cluster-wide alert counters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExporterClaim {
    /// The address at which the member was last scraped.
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
    /// 99th percentile duration.
    pub p99_us: u64,
}

/// Disk usage and latency over one hour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHour {
    /// Mean log write latency in microseconds, or 0 if there were no writes.
    pub write_us: u64,
    /// Disk usage at the end of the hour.
    pub used_percent: u64,
}

/// The status of a member's scheduled backups, as reported in [`PeerInfo`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// The backup interval in milliseconds.
    pub interval_ms: u64,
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

/// A checksum of the entire state after applying a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateChecksum {
    /// Log index of the entry.
    pub log_index: u64,
    /// SHA-256 of the state, in hexadecimal.
    pub sha256: String,
}

/// A member's status as seen by a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembershipStatus {
    /// A current member whose disk ID matches.
    Member,
    /// Neither a member nor a former member.
    #[default]
    Unknown,
    /// A member with this ID exists, but its disk ID differs.
    DiskMismatch,
    /// A former member that was removed.
    Removed,
    /// A member of the old cluster from which this cluster was restored or recovered.
    Superseded,
    /// A member of another cluster.
    OtherCluster,
}

impl MembershipStatus {
    /// If a member with this status must stop, returns a message for the operator.
    pub(crate) fn stop_reason(self, member_id: MemberId) -> Option<String> {
        match self {
            Self::Member | Self::Unknown | Self::OtherCluster => None,
            Self::DiskMismatch => Some(format!(
                "member {member_id} lost its disk, including its stored vote, so it cannot rejoin with \
                 the same ID; add a new member with `tiercelctl cluster add`, then run `tiercelctl \
                 cluster replace {member_id} --with NEW`"
            )),
            Self::Removed => Some(format!(
                "member {member_id} was removed from the cluster; to add the machine again, delete its \
                 data directory and run `tiercelctl cluster add`"
            )),
            Self::Superseded => Some(format!(
                "the cluster was restored or recovered without member {member_id}, so that member's \
                 data is obsolete; delete its data directory and add it again with `tiercelctl \
                 cluster add`"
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
        .expect("peer info serializes to JSON")
        .into()
}

fn malformed(error: serde_json::Error) -> WireError {
    WireError::new(
        ErrorCode::InvalidRequest,
        format!("failed to decode peer info: {error}"),
    )
}
