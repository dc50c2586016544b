//! Errors from reading `.scap` files.

use std::path::PathBuf;

/// A `.scap` file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ScapError {
    /// The file cannot be opened.
    #[error("failed to open capture file {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// An I/O error occurred, or the compressed data is truncated or corrupt.
    #[error("failed to read capture file at offset {offset} (uncompressed)")]
    Read {
        /// Offset in the uncompressed file.
        offset: u64,
        #[source]
        source: std::io::Error,
    },
    /// The file is truncated or doesn't conform to the format.
    #[error("failed to read capture file at offset {offset}: {reason}")]
    Malformed {
        /// Offset in the uncompressed file.
        offset: u64,
        reason: &'static str,
    },
}
