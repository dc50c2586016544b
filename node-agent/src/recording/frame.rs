//! Frames of a capture file: length, checksum and one value.

use std::io::{self, Read};

use serde::{Deserialize, Serialize};

use super::{Damage, HEADER_BYTES, MAGIC, RecordingError, VERSION, VERSION_MIN};
use crate::capture::KernelEvent;
use crate::enrich::{Answer, Snapshot};

/// Maximum length of a frame. The snapshot is the largest one: 10 KiB for each of 100,000 processes.
pub(super) const FRAME_BYTES_MAX: u32 = 1 << 30;

/// Memory that is allocated at once, because a corrupt length must not allocate more than the file contains.
const READ_STEP_BYTES: u64 = 1 << 20;

#[derive(Deserialize)]
pub(super) enum Frame {
    Snapshot(Snapshot),
    KernelEvent(KernelEvent),
    Answer(Answer),
}

/// The same as [`Frame`], by reference.
#[derive(Serialize)]
pub(super) enum FrameRef<'a> {
    Snapshot(&'a Snapshot),
    KernelEvent(&'a KernelEvent),
    Answer(&'a Answer),
}

/// Reads frames sequentially.
pub(super) struct Frames<R> {
    input: R,
    offset: u64,
}

impl<R: Read> Frames<R> {
    pub(super) fn begin(mut input: R) -> Result<Self, RecordingError> {
        let mut magic = [0; MAGIC.len()];
        let mut version = [0; size_of::<u16>()];
        let read = input.read_exact(&mut magic).and_then(|()| input.read_exact(&mut version));
        match read {
            Ok(()) if magic == MAGIC => {}
            Ok(()) => return Err(RecordingError::NotARecording),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(RecordingError::NotARecording),
            Err(error) => return Err(RecordingError::Read(error)),
        }
        match u16::from_le_bytes(version) {
            VERSION_MIN..=VERSION => Ok(Self { input, offset: HEADER_BYTES }),
            found => Err(RecordingError::Version { found }),
        }
    }

    /// Returns the position of the next frame.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next frame; `None` at the end of the file.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, RecordingError> {
        let head = self.read(8)?;
        if head.is_empty() {
            return Ok(None);
        }
        let Some((length, checksum)) = split_head(&head) else { return Err(self.damaged(Damage::Cut)) };
        if length > FRAME_BYTES_MAX {
            return Err(self.damaged(Damage::Length));
        }
        let payload = self.read(u64::from(length))?;
        if payload.len() as u64 != u64::from(length) {
            return Err(self.damaged(Damage::Cut));
        }
        if crc32fast::hash(&payload) != checksum {
            return Err(self.damaged(Damage::Checksum));
        }
        match postcard::take_from_bytes(&payload) {
            Ok((frame, [])) => {
                self.offset += head.len() as u64 + u64::from(length);
                Ok(Some(frame))
            }
            Ok(_) | Err(_) => Err(self.damaged(Damage::Encoding)),
        }
    }

    /// Reads the given number of bytes, or fewer at the end of the file.
    fn read(&mut self, bytes: u64) -> Result<Vec<u8>, RecordingError> {
        let mut buffer = Vec::new();
        let mut remaining = bytes;
        while remaining > 0 {
            let step = remaining.min(READ_STEP_BYTES);
            let read = self.input.by_ref().take(step).read_to_end(&mut buffer).map_err(RecordingError::Read)? as u64;
            remaining -= read;
            if read < step {
                break;
            }
        }
        Ok(buffer)
    }

    pub(super) fn damaged(&self, damage: Damage) -> RecordingError {
        RecordingError::Damaged { offset: self.offset, damage }
    }
}

fn split_head(head: &[u8]) -> Option<(u32, u32)> {
    let (length, checksum) = head.split_at_checked(4)?;
    Some((u32::from_le_bytes(length.try_into().ok()?), u32::from_le_bytes(checksum.try_into().ok()?)))
}
