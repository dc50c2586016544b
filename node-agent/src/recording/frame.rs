//! Frames of a capture file: length, checksum and one value.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_agent_capture::KernelEvent;
use tiercel_agent_enrich::{Answer, Snapshot};
use tiercel_read_buffer::{self, ReadBuffer, word};

use super::{Damage, MAGIC, RecordingError, VERSION, VERSION_MIN};

/// Maximum length of a frame. The snapshot is the largest one: 10 KiB for each of 100,000
/// processes.
pub(super) const FRAME_BYTES_MAX: u32 = 1 << 30;

/// Size of the length and the checksum that precede the payload of a frame.
const HEAD_BYTES: usize = 8;

/// The payload of a frame. Its first byte is the position of the variant.
#[derive(Serialize)]
pub(super) enum FrameRef<'a> {
    Snapshot(&'a Snapshot),
    KernelEvent(&'a KernelEvent),
    Answer(&'a Answer),
}

/// The kind of value in a frame. It has the same variants as [`FrameRef`], without their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Snapshot,
    KernelEvent,
    Answer,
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
            Err(self.damaged(Damage::Checksum))
        }
    }

    pub(super) fn content(&self) -> Result<Content, RecordingError> {
        match self.payload.first() {
            Some(0) => Ok(Content::Snapshot),
            Some(1) => Ok(Content::KernelEvent),
            Some(2) => Ok(Content::Answer),
            Some(_) | None => Err(self.damaged(Damage::Encoding)),
        }
    }

    /// Decodes the value, which has the type that [`Self::content`] names.
    #[inline]
    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, RecordingError> {
        match postcard::take_from_bytes(self.payload.get(1..).unwrap_or_default()) {
            Ok((value, [])) => Ok(value),
            Ok(_) | Err(_) => Err(self.damaged(Damage::Encoding)),
        }
    }

    pub(super) fn damaged(&self, damage: Damage) -> RecordingError {
        RecordingError::Damaged {
            offset: self.offset,
            damage,
        }
    }
}

/// Reads frames sequentially.
#[derive(Debug)]
pub(super) struct Frames(ReadBuffer);

impl Frames {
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
            found => Err(RecordingError::Version { found }),
        }
    }

    /// Returns the next frame; `None` at the end of the file.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Frame<'_>>, RecordingError> {
        let offset = self.0.offset();
        let damaged = |damage| Err(RecordingError::Damaged { offset, damage });

        let head = self.0.take(HEAD_BYTES).map_err(RecordingError::Read)?;
        if head.is_empty() {
            return Ok(None);
        }
        let (Some(length), Some(checksum)) = (word(head, 0), word(head, 4)) else {
            return damaged(Damage::Cut);
        };
        if length > FRAME_BYTES_MAX {
            return damaged(Damage::Length);
        }

        let payload = self.0.take(length as usize).map_err(RecordingError::Read)?;
        if payload.len() < length as usize {
            return damaged(Damage::Cut);
        }
        Ok(Some(Frame {
            offset,
            checksum,
            payload,
        }))
    }
}
