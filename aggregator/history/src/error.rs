//! Errors of the history.

use std::path::{Path, PathBuf};

use tiercel_disk::DiskError;
use tiercel_proto::error::Chain;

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
    /// The history is a database, as development builds wrote it before there were blocks.
    #[error(
        "failed to open history {}: it has format 5 or older, which only development builds wrote, \
         but this release reads format {expected}; move the file and the directory `history` away \
         to start without these alerts",
        path.display()
    )]
    OldFormat { path: PathBuf, expected: u32 },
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

/// Why the history cannot answer another member's request. The message is sent to that member, so
/// it includes the causes.
#[derive(Debug, thiserror::Error)]
pub enum RespondError {
    #[error("failed to decode request: {0}")]
    Decode(postcard::Error),
    #[error("it does not store this content")]
    UnknownContent,
    #[error("{}", Chain(.0))]
    Read(HistoryError),
    #[error(transparent)]
    Encode(postcard::Error),
}
