//! The checkpoint of the spool: how far each stream is acked, and which alerts were dropped.
//!
//! The checkpoint may be older than the segments, or missing. Then some alerts are sent again under
//! the same ID, or a gap is reported without the names of its rules. No alert is lost or counted
//! twice, but some may be written to the fallback output again.
//!
//! While the disk is full, the checkpoint is written to the reserve, a file that was allocated
//! beforehand. The checkpoint lists the alerts that are only in memory, so that the next run can
//! report them as lost if the agent is killed.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tiercel_disk::{Durability, PRIVATE_FILE_MODE, write_atomically};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId};

use super::segment::StreamId;
use super::skipped_ranges::SkippedRange;
use super::stream::Stream;

const MAGIC: &[u8; 8] = b"TIERCKP1";

/// Size of the reserve. A checkpoint has some 100 bytes, and a few KiB if it names the rules of
/// dropped alerts.
const RESERVE_BYTES: usize = 16 * 1024;

/// Size of the magic bytes and the checksum.
const HEADER_BYTES: usize = 12;

/// The state of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    spool: SpoolId,
    generation: Generation,
    lane: Lane,
    /// All earlier sequences are acked.
    pub(super) unacked: Sequence,
    /// All earlier sequences are assigned. Later ones may have been assigned after this checkpoint.
    pub(super) next: Sequence,
    pub(super) skipped: Vec<SkippedRange>,
    /// The first sequence of each segment in memory, and the sequence after its last alert.
    pub(super) in_memory: Vec<(Sequence, Sequence)>,
}

impl Entry {
    pub(super) fn new(stream: &Stream) -> Self {
        let StreamId {
            spool,
            generation,
            lane,
        } = stream.id;
        let in_memory = stream.segments.iter().filter(|segment| segment.is_memory());
        Self {
            spool,
            generation,
            lane,
            unacked: stream.unacked,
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

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) entries: Vec<Entry>,
    /// The last critical alert that was written to the fallback output. All earlier ones were
    /// written as well.
    pub(super) fallback: Option<AlertId>,
}

#[derive(Debug)]
pub(super) struct CheckpointFile {
    path: PathBuf,
    /// The reserve, or `None` if it could not be allocated.
    reserve: Option<File>,
    /// Whether the reserve may contain a checkpoint, which is then newer than the file.
    is_reserve_used: bool,
}

impl CheckpointFile {
    pub(super) fn in_directory(directory: &Path) -> Self {
        let reserve = open_reserve(&directory.join("checkpoint.reserve"));
        if let Err(error) = &reserve {
            tracing::warn!(%error, "failed to allocate reserve of spool checkpoint, alerts lost on a full disk may not be reported");
        }
        Self {
            path: directory.join("checkpoint"),
            reserve: reserve.ok(),
            is_reserve_used: true,
        }
    }

    /// Reads the checkpoint. A missing or damaged file counts as empty.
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

    /// Replaces the checkpoint. If that fails, writes it to the reserve, and returns the error
    /// nevertheless.
    pub(super) fn write(
        &mut self,
        checkpoint: &Checkpoint,
        durability: Durability,
    ) -> io::Result<()> {
        let mut body = postcard::to_stdvec(checkpoint).map_err(io::Error::other)?;
        let written = write_atomically(&self.path, &encode(&body), durability);

        let Some(reserve) = &self.reserve else {
            return written;
        };
        if written.is_err() && body.len() <= RESERVE_BYTES - HEADER_BYTES {
            // The decoder ignores the zeros at the end.
            body.resize(RESERVE_BYTES - HEADER_BYTES, 0);
            reserve.write_all_at(&encode(&body), 0)?;
            self.is_reserve_used = true;
        } else if written.is_ok() && self.is_reserve_used {
            // Invalidates the reserve, which would otherwise be read instead of the newer file.
            reserve.write_all_at(&[0; HEADER_BYTES], 0)?;
            self.is_reserve_used = false;
        }
        written
    }
}

/// Opens the reserve, and allocates it if it is new: overwriting a file needs no free space.
fn open_reserve(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(PRIVATE_FILE_MODE)
        .open(path)?;
    if file.metadata()?.len() < RESERVE_BYTES as u64 {
        file.write_all_at(&vec![0; RESERVE_BYTES], 0)?;
    }
    Ok(file)
}

fn encode(body: &[u8]) -> Vec<u8> {
    [MAGIC.as_slice(), &crc32fast::hash(body).to_le_bytes(), body].concat()
}

fn decode(bytes: &[u8]) -> Option<Checkpoint> {
    let (sum, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
    if u32::from_le_bytes(*sum) != crc32fast::hash(body) {
        return None;
    }
    postcard::from_bytes(body).ok()
}
