//! History error types.

use std::path::{Path, PathBuf};

use tiercel_disk::DiskError;
use tiercel_proto::error::Chain;

/// An error from a history operation.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// A history file or directory couldn't be read or written.
    #[error("failed to access history {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The writer thread failed to start.
    #[error("failed to start history writer")]
    StartWriter {
        #[source]
        source: std::io::Error,
    },
    /// A database query failed.
    #[error("{message}")]
    Database {
        /// A description of the failure. Viewers can read it, so it must not quote the database.
        message: String,
        /// A suggested fix.
        hint: &'static str,
    },
    /// The requested alerts may be on an unreachable member.
    #[error("{reason}")]
    Unavailable { reason: String },
    #[error(transparent)]
    Panicked(#[from] tiercel_panic::Panicked),
}

impl HistoryError {
    pub(crate) fn file(path: &Path, source: impl Into<DiskError>) -> Self {
        Self::File {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}

/// An error that occurred while handling another member's request. That member only receives the
/// error message, so each message includes the cause chain.
#[derive(Debug, thiserror::Error)]
pub enum RespondError {
    #[error("failed to decode request: {0}")]
    Decode(tiercel_codec::Error),
    #[error("store not found on this member")]
    UnknownStore,
    #[error("{}", Chain(.0))]
    Read(HistoryError),
    #[error(transparent)]
    Encode(tiercel_codec::Error),
}
