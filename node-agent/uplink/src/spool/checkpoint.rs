//! The spool checkpoint, which records each stream's ack position and dropped alerts.
//!
//! If the checkpoint is missing or older than the segment files, some alerts are resent under the
//! same ID, or dropped alerts are reported without their rule names. No alert is lost or counted
//! twice, but some may be written to the fallback output again.
//!
//! While the disk is full, the checkpoint is written to a preallocated reserve file. The checkpoint
//! lists the alerts that are only in memory, so that the next run can report them as lost if the
//! agent is killed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tiercel_disk::{Access, Durability, PRIVATE_FILE_MODE, open_or_create, write_atomically};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId};

use super::segment::StreamId;
use super::skipped_ranges::SkippedRange;
use super::stream::Stream;

const MAGIC: &[u8; 8] = b"TIERCKP1";

/// The size of the reserve file. A checkpoint takes on the order of 100 bytes, or a few KiB if it
/// includes rule names for dropped alerts.
const RESERVE_BYTES: usize = 16 * 1024;

/// Size of the magic bytes and the checksum.
const HEADER_BYTES: usize = 12;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamCheckpoint {
    spool: SpoolId,
    generation: Generation,
    lane: Lane,
    pub(super) first_unacked: Sequence,
    /// The next sequence number to assign, as of this checkpoint. More may have been assigned
    /// since.
    pub(super) next: Sequence,
    pub(super) skipped: Vec<SkippedRange>,
    /// The half-open sequence range of each in-memory segment.
    pub(super) in_memory: Vec<(Sequence, Sequence)>,
}

impl StreamCheckpoint {
    pub(super) fn new(stream: &Stream) -> Self {
        let StreamId {
            spool,
            generation,
            lane,
        } = stream.id;
        let in_memory = stream
            .segments
            .iter()
            .filter(|segment| segment.is_in_memory());
        Self {
            spool,
            generation,
            lane,
            first_unacked: stream.first_unacked,
            next: stream.next,
            skipped: stream.skipped.ranges().cloned().collect(),
            in_memory: in_memory
                .map(|segment| (segment.first, segment.end))
                .collect(),
        }
    }

    pub(super) fn id(&self) -> StreamId {
        StreamId {
            spool: self.spool,
            generation: self.generation,
            lane: self.lane,
        }
    }
}

/// The contents of the checkpoint file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) streams: Vec<StreamCheckpoint>,
    /// The last critical alert that was written to the fallback output. The fallback resumes after
    /// this alert.
    pub(super) fallback_written: Option<AlertId>,
}

#[derive(Debug)]
pub(super) struct CheckpointFile {
    path: PathBuf,
    /// The reserve file, or `None` if it couldn't be allocated.
    reserve: Option<File>,
    /// Whether the reserve may hold a checkpoint, which would be newer than the main file.
    is_reserve_used: bool,
}

impl CheckpointFile {
    pub(super) fn in_directory(directory: &Path) -> Self {
        let reserve = open_reserve(&directory.join("checkpoint.reserve"));
        if let Err(error) = &reserve {
            tracing::warn!(%error, "failed to allocate spool checkpoint reserve, alerts lost on a full disk may not \
                 be reported");
        }
        Self {
            path: directory.join("checkpoint"),
            reserve: reserve.ok(),
            is_reserve_used: true,
        }
    }

    /// Reads the checkpoint. A missing or corrupt file is treated as empty.
    pub(super) fn read(&self) -> Checkpoint {
        let mut reserve = vec![0; RESERVE_BYTES];
        if let Some(file) = &self.reserve
            && file.read_exact_at(&mut reserve, 0).is_ok()
            && let Some(checkpoint) = decode(&reserve)
        {
            return checkpoint;
        }

        let error = match fs::read(&self.path) {
            Ok(bytes) => match decode(&bytes) {
                Some(checkpoint) => return checkpoint,
                None => io::ErrorKind::InvalidData.into(),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Checkpoint::default(),
            Err(error) => error,
        };
        tracing::warn!(%error, file = %self.path.display(), "failed to read spool checkpoint, acked alerts may be sent again");
        Checkpoint::default()
    }

    /// Replaces the checkpoint. On failure, falls back to the reserve but still returns the error.
    pub(super) fn write(
        &mut self,
        checkpoint: &Checkpoint,
        durability: Durability,
    ) -> io::Result<()> {
        let mut body = postcard::to_vec(checkpoint).map_err(io::Error::other)?;
        let result = write_atomically(&self.path, &encode(&body), durability);

        let Some(reserve) = &self.reserve else {
            return result;
        };
        if result.is_err() && body.len() <= RESERVE_BYTES - HEADER_BYTES {
            // The decoder ignores trailing zeros.
            body.resize(RESERVE_BYTES - HEADER_BYTES, 0);
            reserve.write_all_at(&encode(&body), 0)?;
            self.is_reserve_used = true;
        } else if result.is_ok() && self.is_reserve_used {
            // Invalidate the reserve, which would otherwise take precedence over the newer file.
            reserve.write_all_at(&[0; HEADER_BYTES], 0)?;
            self.is_reserve_used = false;
        }
        result
    }
}

/// Opens the reserve, preallocating it if it is new so that later overwrites need no free space.
fn open_reserve(path: &Path) -> io::Result<File> {
    let file = open_or_create(path, Access::ReadWrite, PRIVATE_FILE_MODE)?;
    if file.metadata()?.len() < RESERVE_BYTES as u64 {
        file.write_all_at(&vec![0; RESERVE_BYTES], 0)?;
    }
    Ok(file)
}

fn encode(body: &[u8]) -> Vec<u8> {
    [MAGIC.as_slice(), &crc32fast::hash(body).to_le_bytes(), body].concat()
}

fn decode(bytes: &[u8]) -> Option<Checkpoint> {
    let (checksum, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
    if u32::from_le_bytes(*checksum) != crc32fast::hash(body) {
        return None;
    }
    postcard::from_bytes(body).ok()
}
