//! Why the spool cannot be opened.

use std::io;
use std::path::{Path, PathBuf};

/// Why the spool cannot be opened. Later errors are handled by the spool itself.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    /// Another process uses the directory.
    #[error("spool {} is in use by another process", directory.display())]
    Busy { directory: PathBuf },
    /// The directory cannot be used.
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
