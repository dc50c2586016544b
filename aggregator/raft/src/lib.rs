//! The aggregator's replicated log. This is the only crate that uses openraft.
//!
//! It ensures that every member applies the same commands to its `tiercel_state::State` in the same
//! order. It stores the log and snapshots, communicates with other members, and performs the
//! membership changes that operators request. Command semantics live in `tiercel-state`.
//!
//! The rest of the aggregator uses the [`Cluster`] handle. [`Cluster::start`] opens a member's data
//! using a [`ClusterConfig`], [`Cluster::propose`] commits a command, [`Cluster::read`] reads the
//! applied state, and [`Cluster::operate`] performs an [`Operation`] such as adding a member.
//! [`join`], [`restore`] and [`recover`] prepare a stopped member's data directory.
//!
//! Start reading at `start.rs` and `cluster/mod.rs`. openraft calls into three modules: `log`
//! stores entries, `state_machine` applies them, and `transport` sends them to other members, where
//! `service.rs` receives them.
//!
//! The supporting modules are:
//!
//! - `cluster/elections.rs` decides when to start an election.
//! - `cluster/follower.rs` stops this member if the leader lacks committed entries.
//! - `lag` decides whether this member is up to date.
//! - `clock` derives cluster time from a majority of the voters' clocks.
//! - `membership` bootstraps the cluster, changes its members and transfers leadership.
//! - `health` probes peers to exchange component health and compare state checksums.
//!   `health/components.rs` checks this member's commits, disk, clock and certificate.
//! - `recovery` creates a new cluster from a backup or a surviving member's data.

#![expect(clippy::result_large_err, reason = "openraft defines these errors")]

mod blocking;
mod clock;
mod cluster;
mod data_directory;
mod disk;
mod failure;
mod health;
mod lag;
mod log;
mod membership;
mod protocol;
mod quorum;
mod recovery;
mod service;
mod start;
mod start_error;
mod state_machine;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod transport;

pub use clock::wall_clock;
pub use cluster::config::{ClusterConfig, ClusterConfigError, SnapshotTriggers};
pub use cluster::status::{ClusterStatus, Leadership, MemberStatus, Role};
pub use cluster::{Cluster, PROPOSE_TIMEOUT};
pub use disk::DiskSpace;
pub use failure::Failure;
pub use health::addresses::check_reachable;
pub use health::doctor::HealthReport;
pub use health::{Health, describe_component};
pub use lag::{LAG_MAX, Lag};
pub use log::{LogError, LogOwner, WRITE_BUCKETS_SECONDS};
pub use membership::admin::OPERATION_TIMEOUT;
pub use membership::join::{JoinError, data_dir_owner, has_log, join};
pub use protocol::join_token::{JoinToken, JoinTokenError};
pub use protocol::operation::{Operation, OperationError, Outcome};
pub use protocol::peer_info::{
    BackupFailure, BackupRecord, DiskHour, ExporterClaim, FsyncTimes, MembershipStatus, PeerInfo,
    StateChecksum,
};
pub use protocol::proposal::{AdmitResult, ProposalForwarding, ProposeError};
pub use protocol::snapshot_file::SnapshotFile;
pub use protocol::types::{InvalidAddress, Member, MemberId, TypeConfig, check_address};
pub use quorum::majority;
pub use recovery::backup::{BackupError, Manifest, verify_backup};
pub use recovery::encryption::{Backup, BackupRecipients, CA_FILES, DecryptError, RecipientError};
pub use recovery::{
    Losses, RestoreError, RestoreMode, RestoreOptions, RestoreSummary, recover, restore,
};
pub use service::{
    AgentQueryHandler, DeliveryHandler, HistoryRequestHandler, PeerHandlers, PeerRequestError,
    SecretRequestHandler,
};
pub use start_error::StartError;
pub use state_machine::snapshot::SnapshotError;
pub use transport::probe::PeerStatus;

/// The combined limits of the log's caches and the peer listener's buffers.
pub const MEMORY_BYTES_MAX: usize = log::CACHES_BYTES_MAX + service::LIMITS.buffered_bytes_max;
