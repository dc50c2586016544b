//! Errors of the history.

use std::path::{Path, PathBuf};

use tiercel_disk::DiskError;

/// A failed operation on the history.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// A file or the directory cannot be read or written.
    #[error("failed to access history {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The history of an earlier release cannot be read.
    #[error("failed to convert history {}: {reason}; move the file away to start without these alerts", path.display())]
    Conversion { path: PathBuf, reason: String },
    /// The writer thread cannot be started.
    #[error("failed to start history writer")]
    StartWriter {
        #[source]
        source: std::io::Error,
    },
    /// The database did not return the alerts.
    #[error("{message}")]
    Database {
        /// The failed request.
        message: String,
        /// Next step.
        hint: &'static str,
    },
    /// Alerts that are needed may be on a member that does not respond.
    #[error("{reason}")]
    Unavailable { reason: String },
}

impl HistoryError {
    pub(crate) fn file(path: &Path, source: impl Into<DiskError>) -> Self {
        Self::File {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}
