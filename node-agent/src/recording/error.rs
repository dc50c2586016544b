//! Errors of capture files.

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
    #[error("failed to read capture file: it is not in the .tcap format")]
    NotARecording,
    /// The file has a different format version.
    #[error(
        "failed to read capture file: format version {found} is not supported, this agent reads versions {VERSION_MIN} to {VERSION}"
    )]
    Version {
        /// Version of the file.
        found: u16,
    },
    /// A frame is truncated or corrupt.
    #[error("failed to read capture file: {damage} at byte {offset}")]
    Damaged {
        /// Position of the frame.
        offset: u64,
        /// The kind of damage.
        damage: Damage,
    },
    /// Reading failed.
    #[error("failed to read capture file")]
    Read(#[source] io::Error),
    /// Writing failed.
    #[error("failed to write capture file")]
    Write(#[source] io::Error),
    /// A value is too large for a frame.
    #[error("failed to write capture file: frame cannot be encoded")]
    Encode(#[source] postcard::Error),
}

/// Damage of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The file ends within the frame.
    #[error("truncated frame")]
    Cut,
    /// The length exceeds the limit.
    #[error("invalid frame length")]
    Length,
    /// The content was modified.
    #[error("wrong checksum")]
    Checksum,
    /// The content cannot be decoded.
    #[error("undecodable frame")]
    Encoding,
    /// The first frame is not a snapshot, or the file has a second snapshot.
    #[error("missing or repeated snapshot")]
    Order,
}
