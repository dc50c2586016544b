//! Startup errors.

use tiercel_disk::DiskError;

use crate::cluster::config::ClusterConfigError;
use crate::log::LogError;
use crate::state_machine::snapshot::SnapshotError;

/// An error starting a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ClusterConfigError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots cannot be opened.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The data directory cannot be created.
    #[error("failed to create {}", path.display())]
    DataDir {
        /// The data directory.
        path: std::path::PathBuf,
        #[source]
        source: DiskError,
    },
    #[error("failed to start openraft: {0}")]
    Consensus(String),
}
