//! Encodes and decodes the replicated state and its commands for storage and replication.
//!
//! The encoding is [`tiercel_codec`]. Encoded data also carries a **format** version, and members
//! write the cluster's format ([`State::format`]). The cluster stays on the previous release's
//! format until `tiercelctl cluster finalize-upgrade` raises it to [`FORMAT`]. Until then, both
//! releases have identical replicas, and an upgraded member can be downgraded.
//!
//! Once a format is released, any change to a stored type or to a command's behavior requires a
//! new one (see `tests/support/upgrade/next-release` for examples):
//!
//! 1. Bump [`FORMAT`], unless that was already done for this release.
//! 2. Mark a new field with [`tiercel_codec::before_format`], and a new variant with
//!    [`tiercel_codec::require_format`]. Every member, including the leader, applies commands as
//!    decoded from the log, so a new field has its default value until the upgrade is finalized.
//! 3. If applying a command does anything else that's new, check [`State::format`] first.
//! 4. Generate the new format's samples: `TIERCEL_WRITE_FORMAT=1 cargo nextest run -p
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
use super::{Batch, Command, Item, State};

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Values smaller than this aren't worth compressing, because a single alert has little redundancy.
const COMPRESSION_THRESHOLD_BYTES: usize = 4 << 10;

/// Negative zstd levels are the fastest, and still deduplicate the strings that alerts share.
const COMPRESSION_LEVEL: i32 = -1;

/// Caps the allocation that corrupt data can trigger. No valid command comes close.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

const CHUNK_BYTES: usize = 64 << 10;

// These methods aren't generic, so that the large amount of code behind them is compiled once, and
// with this crate's optimization level.
impl State {
    /// Encodes the state in the cluster's format and passes it to `consume` in chunks. The memory
    /// budget has no room for an encoded copy of the whole state.
    pub fn encode_in_chunks(&self, consume: &mut dyn FnMut(&[u8])) -> Result<(), CodecError> {
        check_format(self.format())?;
        // Dropping the writer passes on the last chunk.
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(consume));
        Ok(tiercel_codec::write(self.format(), self, &mut writer)?)
    }

    /// Like [`Self::encode_in_chunks`], but returns all the bytes.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::new();
        self.encode_in_chunks(&mut |chunk| bytes.extend_from_slice(chunk))?;
        Ok(bytes)
    }

    /// Decodes a state whose format has passed [`UnknownFormat::check`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(tiercel_codec::decode(bytes)?)
    }
}

impl Command {
    /// Encodes the command for the log, without the fields that were added after `format`.
    pub fn encode(&self, format: u32) -> Result<Encoded, CodecError> {
        Encoded::new(format, self)
    }

    pub fn decode(encoded: &Encoded) -> Result<Self, CodecError> {
        encoded.decode()
    }
}

impl Batch {
    /// Encodes batches that a follower forwards to the leader.
    pub fn encode_all(batches: &[Self], format: u32) -> Result<Encoded, CodecError> {
        Encoded::new(format, &batches)
    }

    pub fn decode_all(encoded: &Encoded) -> Result<Vec<Self>, CodecError> {
        encoded.decode()
    }
}

impl Item {
    /// The item's size in the log, in bytes before compression.
    pub fn encoded_len(&self) -> usize {
        tiercel_codec::encoded_len(self).expect("an item should encode in the newest format")
    }
}

/// An encoding or decoding error.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    UnknownFormat(#[from] UnknownFormat),
    /// The value is invalid or its encoding is corrupt.
    #[error(transparent)]
    Invalid(#[from] tiercel_codec::Error),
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
        "found format {0}, but this release ({RELEASE}) needs format {FIRST_FORMAT} or later; \
         upgrade one release at a time, and run `tiercelctl cluster finalize-upgrade` after each; \
         if the data is older than release 0.1.0, start with an empty `data_dir`"
    )]
    Older(u32),
}

impl UnknownFormat {
    /// Checks that this release can read the `found` format. `release` describes the release that
    /// wrote the data, such as `release 0.2.0`, for use in the error message.
    pub fn check(found: u32, release: impl fmt::Display) -> Result<(), Self> {
        match found {
            ..FIRST_FORMAT => Err(Self::Older(found)),
            FIRST_FORMAT..=FORMAT => Ok(()),
            _ => Err(Self::Newer {
                found,
                release: release.to_string(),
            }),
        }
    }
}

/// An encoded value, tagged with its format and compressed if it is large.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoded {
    format: u32,
    bytes: Bytes,
    /// The length before compression, if the bytes are compressed.
    raw_length: Option<usize>,
}

impl Encoded {
    fn new(format: u32, value: &impl Serialize) -> Result<Self, CodecError> {
        check_format(format)?;

        let mut raw = Vec::new();
        tiercel_codec::write(format, value, &mut raw)?;
        let (bytes, raw_length) = if raw.len() >= COMPRESSION_THRESHOLD_BYTES {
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

    fn decode<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        self.check()?;
        let Some(raw_length) = self.raw_length else {
            return Ok(tiercel_codec::decode(&self.bytes)?);
        };
        let raw = zstd::bulk::decompress(&self.bytes, raw_length.min(DECOMPRESSED_BYTES_MAX))?;
        Ok(tiercel_codec::decode(&raw)?)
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
