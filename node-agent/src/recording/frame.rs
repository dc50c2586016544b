//! Capture file framing. Each frame holds a length, a checksum and one value.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_agent_capture::KernelEvent;
use tiercel_agent_enrich::{HostResponse, Snapshot};
use tiercel_read_buffer::{self, ReadBuffer, read_u32_le};

use super::{Corruption, MAGIC, RecordingError, VERSION, VERSION_MIN};

/// Maximum frame length. Sized for the largest frame, a snapshot of 100,000 processes at 10 KiB
/// each.
pub(super) const FRAME_BYTES_MAX: u32 = 1 << 30;

/// Size of the length and checksum fields.
const FRAME_HEADER_BYTES: usize = 8;

/// The value to write in a frame. The first encoded byte is the variant index.
#[derive(Serialize)]
pub(super) enum FramePayload<'a> {
    Snapshot(&'a Snapshot),
    KernelEvent(&'a KernelEvent),
    Lookup(&'a HostResponse),
}

/// The discriminant of a [`FramePayload`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameKind {
    Snapshot,
    KernelEvent,
    Lookup,
}

/// A frame that is not yet verified or decoded.
pub(super) struct Frame<'a> {
    offset: u64,
    checksum: u32,
    payload: &'a [u8],
}

impl Frame<'_> {
    pub(super) fn verify(&self) -> Result<(), RecordingError> {
        if crc32fast::hash(self.payload) == self.checksum {
            Ok(())
        } else {
            Err(self.corruption_error(Corruption::ChecksumMismatch))
        }
    }

    pub(super) fn kind(&self) -> Result<FrameKind, RecordingError> {
        match self.payload.first() {
            Some(0) => Ok(FrameKind::Snapshot),
            Some(1) => Ok(FrameKind::KernelEvent),
            Some(2) => Ok(FrameKind::Lookup),
            Some(_) | None => Err(self.corruption_error(Corruption::Malformed)),
        }
    }

    /// Decodes the payload. `T` must match [`Self::kind`].
    #[inline]
    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, RecordingError> {
        match postcard::take_from_bytes(self.payload.get(1..).unwrap_or_default()) {
            Ok((value, [])) => Ok(value),
            Ok(_) | Err(_) => Err(self.corruption_error(Corruption::Malformed)),
        }
    }

    pub(super) fn corruption_error(&self, corruption: Corruption) -> RecordingError {
        RecordingError::Corrupt {
            offset: self.offset,
            corruption,
        }
    }
}

/// Reads frames sequentially.
#[derive(Debug)]
pub(super) struct FrameReader(ReadBuffer);

impl FrameReader {
    pub(super) fn open(path: &Path) -> Result<Self, RecordingError> {
        let file = tiercel_read_buffer::open(path).map_err(|source| RecordingError::Open {
            path: path.to_owned(),
            source,
        })?;

        let mut input = ReadBuffer::new(file);
        let header = input
            .take(MAGIC.len() + size_of::<u16>())
            .map_err(RecordingError::Read)?;
        let version = header
            .strip_prefix(&MAGIC)
            .and_then(<[u8]>::first_chunk)
            .ok_or(RecordingError::NotARecording)?;

        match u16::from_le_bytes(*version) {
            VERSION_MIN..=VERSION => Ok(Self(input)),
            found => Err(RecordingError::UnsupportedVersion { found }),
        }
    }

    /// Returns the next frame, or `None` at EOF.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Frame<'_>>, RecordingError> {
        let offset = self.0.offset();
        let corrupt = |corruption| Err(RecordingError::Corrupt { offset, corruption });

        let header = self
            .0
            .take(FRAME_HEADER_BYTES)
            .map_err(RecordingError::Read)?;
        if header.is_empty() {
            return Ok(None);
        }
        let (Some(length), Some(checksum)) = (read_u32_le(header, 0), read_u32_le(header, 4))
        else {
            return corrupt(Corruption::Truncated);
        };
        if length > FRAME_BYTES_MAX {
            return corrupt(Corruption::InvalidLength);
        }

        let payload = self.0.take(length as usize).map_err(RecordingError::Read)?;
        if payload.len() < length as usize {
            return corrupt(Corruption::Truncated);
        }
        Ok(Some(Frame {
            offset,
            checksum,
            payload,
        }))
    }
}
