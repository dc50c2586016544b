//! The replicated log of the aggregator. This is the only crate that uses openraft.
//!
//! The crate makes several nodes apply the same commands to their `tiercel_state::State`, in the
//! same order. It stores the log and the snapshots, talks to the other members, and carries out
//! the changes of membership that operators request. What a command means is decided by
//! `tiercel-state`.
//!
//! [`Cluster`] is the handle that the rest of the aggregator uses. [`Cluster::start`] opens the
//! data of a node with a [`ClusterConfig`], [`Cluster::propose`] commits a command,
//! [`Cluster::read`] reads the applied state, and [`Cluster::operate`] performs an [`Operation`]
//! such as adding a member. [`join`], [`restore`] and [`recover`] prepare the data directory of a
//! node that is not running.
//!
//! Start reading at `start.rs` and `cluster/mod.rs`. openraft calls three parts of this crate:
//! `log` stores entries, `state_machine` applies them, and `transport` sends them to the other
//! members, where `service.rs` receives them.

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
pub use health::{Health, MEMBERS, describe_component};
pub use log::{LogError, LogOwner, WRITE_BUCKETS_SECONDS};
pub use membership::admin::OPERATION_TIMEOUT;
pub use membership::join::{JoinError, has_log, join, owner_of};
pub use protocol::join_token::{JoinToken, JoinTokenError};
pub use protocol::operation::{Operation, OperationError, Outcome};
pub use protocol::peer_info::{
    BackupFailure, BackupRecord, DiskHour, ExporterClaim, FsyncTimes, MembershipStatus, PeerInfo,
    StateChecksum,
};
pub use protocol::proposal::{Admitted, ProposalForwarding, ProposeError};
pub use protocol::snapshot_file::SnapshotFile;
pub use protocol::types::{InvalidAddress, Member, NodeId, TypeConfig, check_address};
pub use quorum::majority;
pub use recovery::backup::{BackupError, Manifest, verify_backup};
pub use recovery::{Losses, RestoreError, RestoreOptions, RestoreSummary, recover, restore};
pub use service::{PassToAgents, PeerRequestError, ReadHistory, ReadSecret};
pub use start_error::StartError;
pub use state_machine::snapshot::SnapshotError;
pub use transport::probe::PeerStatus;
