//! The replicated log of the aggregator. This is the only crate that uses openraft.

mod blocking;
mod clock;
mod cluster;
mod data_directory;
mod disk;
mod failure;
mod health;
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
pub use health::doctor::HealthReport;
pub use health::{Health, describe_component};
pub use log::{LogError, LogOwner, WRITE_BUCKETS_SECONDS, WriteStats};
pub use membership::admin::OPERATION_TIMEOUT;
pub use membership::join::{JoinError, join, owner_of};
pub use protocol::join_token::{JoinToken, JoinTokenError};
pub use protocol::operation::{Operation, OperationError, Outcome};
pub use protocol::peer_info::{
    BackupFailure, BackupRecord, DiskHour, ExporterClaim, FsyncTimes, MembershipStatus, PeerInfo,
    StateChecksum,
};
pub use protocol::proposal::{Admitted, ProposalForwarding, ProposeError};
pub use protocol::snapshot_file::SnapshotFile;
pub use protocol::types::{Member, NodeId, TypeConfig, check_address};
pub use quorum::majority;
pub use recovery::backup::{BackupError, Manifest, verify_backup};
pub use recovery::{Losses, RestoreError, RestoreOptions, RestoreSummary, recover, restore};
pub use service::ReadHistory;
pub use start_error::StartError;
pub use state_machine::snapshot::SnapshotError;
pub use transport::probe::PeerStatus;
