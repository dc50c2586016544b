//! Capture file errors.

use std::io;
use std::path::PathBuf;

use super::{VERSION, VERSION_MIN};

/// A capture file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// The file could not be opened.
    #[error("failed to open capture file {}", .path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file does not start with the magic number.
    #[error("failed to read capture file: not a .tcap file")]
    NotARecording,
    /// The format version is unsupported.
    #[error(
        "failed to read capture file: unsupported format version {found}; this agent supports \
         versions {VERSION_MIN} to {VERSION}"
    )]
    UnsupportedVersion {
        /// The file's version.
        found: u16,
    },
    /// A frame is truncated or corrupt.
    #[error("failed to read capture file: {corruption} at byte {offset}")]
    Corrupt {
        /// The frame's byte offset.
        offset: u64,
        /// The kind of corruption.
        corruption: Corruption,
    },
    /// Reading failed.
    #[error("failed to read capture file")]
    Read(#[source] io::Error),
    /// Writing failed.
    #[error("failed to write capture file")]
    Write(#[source] io::Error),
    /// A value could not be encoded as a frame, for example because it is too large.
    #[error("failed to write capture file: frame cannot be encoded")]
    Encode,
}

/// The ways a frame can be corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// The file ends mid-frame.
    #[error("truncated frame")]
    Truncated,
    /// The length exceeds the limit.
    #[error("invalid frame length")]
    InvalidLength,
    /// The payload doesn't match its checksum.
    #[error("checksum mismatch")]
    ChecksumMismatch,
    /// The payload cannot be decoded.
    #[error("malformed frame")]
    Malformed,
    /// The first frame is not a snapshot, or the file has a second snapshot.
    #[error("missing or duplicate snapshot")]
    MissingOrDuplicateSnapshot,
}
