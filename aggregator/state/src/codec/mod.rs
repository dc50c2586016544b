//! Encodes and decodes the replicated state and its commands for storage and replication.
//!
//! Encoded data is always tagged with a **format** version. A release can read every released
//! format up to [`FORMAT`], but writes the cluster's format ([`State::format`]). The cluster stays
//! on the previous release's format until `tiercelctl cluster finalize-upgrade` raises it to
//! [`FORMAT`]. Until then, both releases interoperate and an upgraded member can be downgraded.
//!
//! **Before the first release**, there's only one format, and it can change freely. Bump both
//! numbers in `format.rs` so that older data is rejected with a clear error. Then rename the
//! directory in `tests/formats` and regenerate its fixtures as in step 4.
//!
//! **After the first release**, any change to a stored type or to a command's behavior requires a
//! new format. To go from format 6 to 7 (see `tests/support/upgrade/next-format.patch` for a
//! complete example):
//!
//! 1. Bump [`FORMAT`].
//! 2. Implement [`Stored::write_format`] and [`Stored::from_format`] for every type that contains
//!    the changed type. Keep the old type in `codec/v6.rs`, and convert with `From`. Encoding a new
//!    command in format 6 must return [`CodecError::NotFinalized`].
//! 3. Until [`State::format`] is 7, apply commands exactly as the previous release does.
//! 4. Generate the new format's fixtures: `TIERCEL_WRITE_FORMAT=1 cargo nextest run -p
//!    tiercel-state codec`.

#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::format::FIRST_FORMAT;
pub use super::format::FORMAT;
use super::{Author, Batch, Command, HeartbeatReport, State, UserAction};

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Values smaller than this aren't worth compressing, because a single alert has little redundancy.
const COMPRESSION_THRESHOLD_BYTES: usize = 4 << 10;

/// Negative zstd levels are the fastest, and still deduplicate the strings that alerts share.
const COMPRESSION_LEVEL: i32 = -1;

/// Caps the allocation that corrupt data can trigger. No valid command comes close.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

const CHUNK_BYTES: usize = 64 << 10;

/// A type that's persisted or sent to members that may run a different release.
pub trait Stored: Serialize + DeserializeOwned {
    /// Whether [`Encoded`] compresses large values. If so, equal values may have different
    /// encodings.
    const IS_COMPRESSED: bool = false;

    /// Encodes the value in the given format, which must be one that this release can write.
    fn write_format<W: Write>(&self, _format: u32, writer: W) -> Result<W, CodecError> {
        Ok(postcard::to_io(self, writer)?)
    }

    /// Like [`Self::write_format`], but returns the bytes.
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        self.write_format(format, Vec::new())
    }

    /// Decodes a value from the given format, which must be one that this release can read.
    fn from_format(_format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(postcard::from_bytes(bytes)?)
    }
}

impl Stored for State {}
impl Stored for Command {
    const IS_COMPRESSED: bool = true;
}

// Types that followers forward to the leader.
impl Stored for Vec<Batch> {
    const IS_COMPRESSED: bool = true;
}
impl Stored for Vec<HeartbeatReport> {}
impl Stored for (Author, UserAction) {}

/// An encoding or decoding error.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    UnknownFormat(#[from] UnknownFormat),
    /// The cluster's format is too old for this release to write.
    #[error(
        "the cluster uses format {0}, which this release cannot write; install the previous \
         release on all members and run `tiercelctl cluster finalize-upgrade` first"
    )]
    SkippedRelease(u32),
    /// Members running the previous release wouldn't be able to apply the command.
    #[error(
        "the cluster uses format {0}, which does not support this command; run `tiercelctl \
         cluster finalize-upgrade` first"
    )]
    NotFinalized(u32),
    /// The value is invalid or its encoding is corrupt.
    #[error(transparent)]
    Postcard(#[from] postcard::Error),
    #[error("failed to compress or decompress: {0}")]
    Compression(#[from] io::Error),
}

/// The data is in a format that this release can't read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnknownFormat {
    #[error(
        "found format {found}, but this release ({RELEASE}) only supports formats up to {FORMAT}; \
         install {release} or later"
    )]
    Newer { found: u32, release: String },
    #[error(
        "found format {0}, which was only used by development builds, but this release \
         ({RELEASE}) needs format {FIRST_FORMAT} or later; keep the data for the build that wrote \
         it, and start with an empty `data_dir`"
    )]
    Unreleased(u32),
}

impl UnknownFormat {
    /// Checks that this release can read the `found` format. `release` describes the release that
    /// wrote the data, such as `release 0.2.0`, for use in the error message.
    pub fn check(found: u32, release: impl fmt::Display) -> Result<(), Self> {
        match found {
            ..FIRST_FORMAT => Err(Self::Unreleased(found)),
            FIRST_FORMAT..=FORMAT => Ok(()),
            _ => Err(Self::Newer {
                found,
                release: release.to_string(),
            }),
        }
    }
}

/// An encoded [`Stored`] value, tagged with its format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoded {
    format: u32,
    bytes: Bytes,
    /// The length before compression, if the bytes are compressed.
    raw_length: Option<usize>,
}

impl Encoded {
    /// Encodes a value in the given format.
    pub fn new<T: Stored>(format: u32, value: &T) -> Result<Self, CodecError> {
        check_writable(format)?;

        let raw = value.to_format(format)?;
        let (bytes, raw_length) = if T::IS_COMPRESSED && raw.len() >= COMPRESSION_THRESHOLD_BYTES {
            let mut compressed = zstd::bulk::compress(&raw, COMPRESSION_LEVEL)?;
            // The Raft log caches recent entries and accounts only for their length, so spare
            // capacity would be untracked memory.
            compressed.shrink_to_fit();
            (compressed, Some(raw.len()))
        } else {
            (raw, None)
        };
        Ok(Self {
            format,
            bytes: bytes.into(),
            raw_length,
        })
    }

    pub fn decode<T: Stored>(&self) -> Result<T, CodecError> {
        self.check()?;
        let Some(raw_length) = self.raw_length else {
            return T::from_format(self.format, &self.bytes);
        };
        let raw = zstd::bulk::decompress(&self.bytes, raw_length.min(DECOMPRESSED_BYTES_MAX))?;
        T::from_format(self.format, &raw)
    }

    /// Returns an error if this release cannot decode the value.
    pub fn check(&self) -> Result<(), UnknownFormat> {
        check_format(self.format)
    }

    /// The format version.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// The stored bytes, which may be compressed.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of bytes before compression.
    pub fn raw_length(&self) -> usize {
        self.raw_length.unwrap_or(self.bytes.len())
    }
}

/// Encodes the state in the cluster's format and passes it to `consume` in chunks. The memory budget
/// has no room for an encoded copy of the whole state.
pub fn encode_in_chunks(state: &State, consume: &mut dyn FnMut(&[u8])) -> Result<(), CodecError> {
    check_writable(state.format())?;
    let writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(consume));
    // Dropping the writer passes on the last chunk.
    state.write_format(state.format(), writer).map(drop)
}

struct ChunkWriter<'a>(&'a mut dyn FnMut(&[u8]));

impl Write for ChunkWriter<'_> {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        (self.0)(chunk);
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_writable(format: u32) -> Result<(), CodecError> {
    check_format(format)?;
    if format + 1 < FORMAT {
        return Err(CodecError::SkippedRelease(format));
    }
    Ok(())
}

fn check_format(format: u32) -> Result<(), UnknownFormat> {
    UnknownFormat::check(format, "the other members' release")
}

impl fmt::Display for Encoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} bytes in format {}",
            self.bytes.len(),
            self.format
        )
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
