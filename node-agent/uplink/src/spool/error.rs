//! Spool errors.

use std::io;
use std::path::{Path, PathBuf};

/// An error opening the spool. Once open, the spool handles errors internally.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    /// The directory is in use by another process.
    #[error("spool {} is in use by another process", directory.display())]
    Busy { directory: PathBuf },
    /// An I/O operation on the directory failed.
    #[error("failed to {operation} spool {}: {source}", directory.display())]
    Io {
        /// The failed operation.
        operation: &'static str,
        directory: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl SpoolError {
    /// Returns a function for `map_err` that adds the operation and the directory to an I/O error.
    pub(super) fn io(operation: &'static str, directory: &Path) -> impl FnOnce(io::Error) -> Self {
        let directory = directory.to_owned();
        move |source| Self::Io {
            operation,
            directory,
            source,
        }
    }
}
