//! Turns the replicated state, and commands for it, into bytes that are stored or sent to other
//! members, and back.
//!
//! Bytes always carry their **format**, a number. A release reads the formats of all earlier
//! releases, up to [`FORMAT`]. It writes the format of the cluster ([`State::format`]), which stays
//! that of the previous release until `tiercelctl cluster finalize-upgrade` raises it to
//! [`FORMAT`]. So members of both releases work together, and an upgraded member can be downgraded
//! until then.
//!
//! **Before the first release** there is only one format, and it may change freely. Raise both
//! numbers in `format.rs`, so that older data is rejected with a clear error. Then rename the
//! folder in `tests/formats`, and write its files again as in step 4.
//!
//! **After the first release**, a change of a stored type or of the effect of a command needs a
//! further format. These are the steps from format 6 to 7 (`tests/support/upgrade/next-format.patch` is a
//! complete example):
//!
//! 1. Raise [`FORMAT`].
//! 2. Implement both functions of [`Stored`] for each type that contains the changed one: keep the
//!    old type in `codec/v6.rs`, and convert with `From`. A command that format 6 does not have is
//!    [`CodecError::NotFinalized`] there.
//! 3. Until [`State::format`] is 7, apply commands exactly as the previous release does.
//! 4. Write the files of the new format:
//!    `TIERCEL_WRITE_FORMAT=1 cargo nextest run -p tiercel-state codec`.

#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::format::FIRST_FORMAT;
pub use super::format::FORMAT;
use super::{Author, Batch, Command, HeartbeatReport, State, UserAction};

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Smaller values are not compressed: they have only one alert, which does not repeat itself.
const COMPRESSED_BYTES_MIN: usize = 4 << 10;

/// The fastest levels of zstd are negative. They still find the texts that alerts have in common.
const COMPRESSION_LEVEL: i32 = -1;

/// Limit for the memory that damaged bytes can claim. No command comes near it.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// A type whose bytes are stored or sent to members of another release.
pub trait Stored: Serialize + DeserializeOwned {
    /// Whether [`Encoded`] compresses large values. Equal values then need not have equal bytes.
    const IS_COMPRESSED: bool = false;

    /// Returns the bytes of the value in a format that this release writes.
    fn to_format(&self, _format: u32) -> Result<Vec<u8>, CodecError> {
        Ok(postcard::to_stdvec(self)?)
    }

    /// Reads bytes of a format that this release reads.
    fn from_format(_format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(postcard::from_bytes(bytes)?)
    }
}

impl Stored for State {}
impl Stored for Command {
    const IS_COMPRESSED: bool = true;
}

// What followers forward to the leader.
impl Stored for Vec<Batch> {
    const IS_COMPRESSED: bool = true;
}
impl Stored for Vec<HeartbeatReport> {}
impl Stored for (Author, UserAction) {}

/// A value that cannot be turned into bytes or back.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    UnknownFormat(#[from] UnknownFormat),
    /// The cluster still has a format that only earlier releases write.
    #[error(
        "the cluster has format {0}, which this release cannot write; install the previous release on all members and run `tiercelctl cluster finalize-upgrade` first"
    )]
    SkippedRelease(u32),
    /// Members of the previous release could not apply the command.
    #[error(
        "the cluster has format {0}, which lacks this command; run `tiercelctl cluster finalize-upgrade` first"
    )]
    NotFinalized(u32),
    /// The value or its bytes are damaged.
    #[error(transparent)]
    Postcard(#[from] postcard::Error),
    #[error("failed to compress or decompress: {0}")]
    Compression(#[from] std::io::Error),
}

/// Bytes in a format that this release does not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnknownFormat {
    #[error(
        "it has format {found}, but this release ({RELEASE}) reads formats up to {FORMAT}; install {release} or a newer release"
    )]
    Newer { found: u32, release: String },
    #[error(
        "it has format {0}, which only development builds wrote, but this release ({RELEASE}) needs \
         format {FIRST_FORMAT} or later; keep the data for the build that wrote it, and start with \
         an empty `data_dir`"
    )]
    Unreleased(u32),
}

impl UnknownFormat {
    /// `release` names the writer in the error, such as `release 0.2.0`.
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

/// The bytes of a [`Stored`] value with their format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoded {
    format: u32,
    bytes: Bytes,
    /// The length before compression, if the bytes are compressed.
    raw_length: Option<usize>,
}

impl Encoded {
    /// Encodes a value in that format.
    pub fn new<T: Stored>(format: u32, value: &T) -> Result<Self, CodecError> {
        check_format(format)?;
        if format + 1 < FORMAT {
            return Err(CodecError::SkippedRelease(format));
        }

        let raw = value.to_format(format)?;
        let (bytes, raw_length) = if T::IS_COMPRESSED && raw.len() >= COMPRESSED_BYTES_MIN {
            let mut compressed = zstd::bulk::compress(&raw, COMPRESSION_LEVEL)?;
            // The log keeps its latest entries in memory and counts only their length, so unused
            // capacity would take memory that is not counted.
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

    /// The format of the bytes.
    pub fn format(&self) -> u32 {
        self.format
    }

    /// The bytes as they are stored, which may be compressed.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of bytes before compression.
    pub fn raw_length(&self) -> usize {
        self.raw_length.unwrap_or(self.bytes.len())
    }
}

fn check_format(format: u32) -> Result<(), UnknownFormat> {
    UnknownFormat::check(format, "the release of the other members")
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
