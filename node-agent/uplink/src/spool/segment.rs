//! Spool segments. A segment is a file of records, one per alert, or an in-memory buffer if the
//! disk is failing. Only the newest segment of a stream is appended to, and a segment is only ever
//! deleted as a whole.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tiercel_disk::record::{self, ParseResult};
use tiercel_disk::{Access, PRIVATE_FILE_MODE, open_or_create};
use tiercel_proto::{Generation, Lane, Sequence, SpoolId};

const EXTENSION: &str = "segment";

/// File sizes are rounded up to this block size when they are counted toward the spool's disk
/// limit, so that a crash loop can't fill the disk with tiny files.
const BLOCK_BYTES: u64 = 4096;

/// Identifies a stream: one lane's alerts from one agent run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamId {
    pub(crate) spool: SpoolId,
    /// Identifies the agent run.
    pub(crate) generation: Generation,
    pub(crate) lane: Lane,
}

impl std::fmt::Display for StreamId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{}/{}/{}",
            self.spool,
            self.generation,
            self.lane.number()
        )
    }
}

/// Where the records are stored.
#[derive(Debug)]
enum Store {
    /// On disk. The file is kept open while it is being appended to or has unsynced records.
    Disk {
        path: PathBuf,
        file: Option<File>,
        state: SyncState,
    },
    /// In memory, because the disk failed.
    Memory(Vec<u8>),
}

/// Whether the records survive a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SyncState {
    Synced,
    Unsynced,
    /// A sync failed. The kernel may have discarded the dirty pages, and the next sync would
    /// succeed without them, so the segment accepts no more appends. Records that can't be read
    /// back become a gap.
    Broken,
}

/// Records with ascending sequence numbers, starting at `first` or later.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) first: Sequence,
    /// One past the last record's sequence number.
    pub(super) end: Sequence,
    bytes: u64,
    store: Store,
}

impl Segment {
    /// Creates a segment file, named after its stream and first sequence number.
    pub(super) fn create(directory: &Path, stream: StreamId, first: Sequence) -> io::Result<Self> {
        let path = directory.join(file_name(stream, first));
        let file = OpenOptions::new()
            .append(true)
            .read(true)
            .create_new(true)
            .mode(PRIVATE_FILE_MODE)
            .open(&path)?;
        Ok(Self {
            first,
            end: first,
            bytes: 0,
            store: Store::Disk {
                path,
                file: Some(file),
                state: SyncState::Synced,
            },
        })
    }

    pub(super) fn in_memory(first: Sequence) -> Self {
        Self {
            first,
            end: first,
            bytes: 0,
            store: Store::Memory(Vec::new()),
        }
    }

    /// Opens a file from an earlier run and validates its records. Truncates any incomplete
    /// trailing record, and returns the segment and the number of bytes truncated.
    pub(super) fn recover(path: PathBuf, first: Sequence) -> io::Result<(Self, u64)> {
        let bytes = fs::read(&path)?;
        let scan = scan(&bytes, first);
        let torn_bytes = bytes.len() - scan.length;
        if torn_bytes > 0 {
            open_or_create(&path, Access::ReadWrite, PRIVATE_FILE_MODE)?
                .set_len(scan.length as u64)?;
        }

        // The earlier run may have been killed before it synced the file.
        if let Err(error) = File::open(&path).and_then(|file| file.sync_data()) {
            tracing::warn!(%error, file = %path.display(), "failed to sync recovered spool segment");
        }

        let segment = Self {
            first,
            end: scan.end,
            bytes: scan.length as u64,
            store: Store::Disk {
                path,
                file: None,
                state: SyncState::Synced,
            },
        };
        Ok((segment, torn_bytes as u64))
    }

    /// Appends encoded records. `end` is one past the last record's sequence number. On error, the
    /// segment is unchanged.
    pub(super) fn append(&mut self, records: &[u8], end: Sequence) -> io::Result<()> {
        match &mut self.store {
            Store::Memory(bytes) => bytes.extend_from_slice(records),
            Store::Disk { file, state, .. } => {
                let file = file.as_mut().expect("the newest segment's file is open");
                if let Err(error) = file.write_all(records) {
                    // Roll back the partial write, because these records will be stored elsewhere.
                    drop(file.set_len(self.bytes));
                    return Err(error);
                }
                *state = SyncState::Unsynced;
            }
        }
        self.bytes += records.len() as u64;
        self.end = end;
        Ok(())
    }

    /// Moves the records from memory to a file. On error, the segment is unchanged.
    pub(super) fn persist(&mut self, directory: &Path, stream: StreamId) -> io::Result<()> {
        let Store::Memory(bytes) = &self.store else {
            return Ok(());
        };
        let mut persisted = Self::create(directory, stream, self.first)?;
        if let Err(error) = persisted
            .append(bytes, self.end)
            .and_then(|()| persisted.sync())
        {
            persisted.delete()?;
            return Err(error);
        }
        *self = persisted;
        Ok(())
    }

    /// Renames the file so that it belongs to `stream`.
    pub(super) fn rename(&mut self, directory: &Path, stream: StreamId) -> io::Result<()> {
        if let Store::Disk { path, .. } = &mut self.store {
            let renamed = directory.join(file_name(stream, self.first));
            fs::rename(&path, &renamed)?;
            *path = renamed;
        }
        Ok(())
    }

    /// Syncs the file. Returns whether there were unsynced records.
    pub(super) fn sync(&mut self) -> io::Result<bool> {
        match &mut self.store {
            Store::Disk {
                file: Some(file),
                state: state @ SyncState::Unsynced,
                ..
            } => {
                // If the sync fails, the segment is left broken.
                *state = SyncState::Broken;
                file.sync_data()?;
                *state = SyncState::Synced;
                Ok(true)
            }
            Store::Disk { .. } | Store::Memory(_) => Ok(false),
        }
    }

    /// Closes the file after the last append, unless it has unsynced records.
    pub(super) fn close(&mut self) {
        if let Store::Disk {
            file,
            state: SyncState::Synced | SyncState::Broken,
            ..
        } = &mut self.store
        {
            *file = None;
        }
    }

    /// Returns whether a sync failed, in which case nothing more may be appended.
    pub(super) fn is_broken(&self) -> bool {
        matches!(
            self.store,
            Store::Disk {
                state: SyncState::Broken,
                ..
            }
        )
    }

    /// Reads up to `length_max` bytes, starting at `offset`.
    pub(super) fn read(&self, offset: u64, length_max: usize) -> io::Result<Vec<u8>> {
        let remaining = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = remaining.min(length_max);
        match &self.store {
            Store::Memory(bytes) => {
                let start = usize::try_from(offset)
                    .unwrap_or(usize::MAX)
                    .min(bytes.len());
                Ok(bytes[start..start + length].to_vec())
            }
            Store::Disk { path, file, .. } => {
                let mut buffer = vec![0; length];
                match file {
                    Some(file) => file.read_exact_at(&mut buffer, offset)?,
                    None => File::open(path)?.read_exact_at(&mut buffer, offset)?,
                }
                Ok(buffer)
            }
        }
    }

    /// Reads from `offset` to the end of the segment.
    pub(super) fn read_to_end(&self, offset: u64) -> io::Result<Vec<u8>> {
        self.read(offset, usize::MAX)
    }

    /// Deletes the file or frees the memory.
    pub(super) fn delete(self) -> io::Result<()> {
        match self.store {
            Store::Disk { path, .. } => fs::remove_file(path),
            Store::Memory(_) => Ok(()),
        }
    }

    /// Returns the size of the records.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size that counts toward the disk limit.
    pub(super) fn disk_bytes(&self) -> u64 {
        if self.is_in_memory() {
            0
        } else {
            self.bytes.next_multiple_of(BLOCK_BYTES).max(BLOCK_BYTES)
        }
    }

    /// Returns the size that counts toward the memory limit.
    pub(super) fn memory_bytes(&self) -> u64 {
        if self.is_in_memory() { self.bytes } else { 0 }
    }

    /// Returns whether the segment exists only in memory, and would be lost on exit.
    pub(super) fn is_in_memory(&self) -> bool {
        matches!(self.store, Store::Memory(_))
    }
}

struct Scan {
    /// One past the last record's sequence number.
    end: Sequence,
    /// The number of bytes up to the end of the last record.
    length: usize,
}

/// Finds the end of the last complete record, skipping corrupt records along the way.
fn scan(bytes: &[u8], first: Sequence) -> Scan {
    let mut end = first;
    let mut offset = 0;
    loop {
        if let ParseResult::Record(record) = record::parse(&bytes[offset..])
            && Sequence(record.sequence) >= end
        {
            end = Sequence(record.sequence).plus(1);
            offset += record.length();
            continue;
        }

        // No valid record here. Resume after the next valid one, if any.
        let remaining = bytes.len() - offset;
        let plausible = end.0..sequence_limit(end, remaining).0;
        if let Some((start, record)) = record::find(bytes, offset + 1, plausible) {
            end = Sequence(record.sequence).plus(1);
            offset = start + record.length();
            continue;
        }

        // If the final record's length field matches the remaining bytes, the record was fully
        // written and corrupted later, so it counts as one alert. Anything else is a torn write.
        if record::claimed_length(&bytes[offset..]) == Some(remaining) {
            return Scan {
                end: end.plus(1),
                length: bytes.len(),
            };
        }
        return Scan {
            end,
            length: offset,
        };
    }
}

/// Returns an exclusive upper bound on the sequence numbers that fit in `bytes` bytes of records
/// starting at `from`. Without this bound, scanning corrupt data could accept a wildly high
/// sequence number and create a huge gap.
pub(super) fn sequence_limit(from: Sequence, bytes: usize) -> Sequence {
    from.plus((bytes / (record::HEADER_BYTES + 1)) as u64 + 1)
}

fn file_name(stream: StreamId, first: Sequence) -> String {
    let StreamId {
        spool,
        generation,
        lane,
    } = stream;
    format!(
        "{spool}-{:010}-{}-{:020}.{EXTENSION}",
        generation.0,
        lane.number(),
        first.0
    )
}

/// Parses a segment filename. Returns `None` for any other file.
pub(super) fn parse_file_name(name: &str) -> Option<(StreamId, Sequence)> {
    let mut parts = name.strip_suffix(EXTENSION)?.strip_suffix('.')?.split('-');
    let spool = parts.next()?.parse().ok()?;
    let generation = Generation(parts.next()?.parse().ok()?);
    let lane = Lane::from_number(parts.next()?.parse().ok()?)?;
    let first = Sequence(parts.next()?.parse().ok()?);
    let stream = StreamId {
        spool,
        generation,
        lane,
    };
    (file_name(stream, first) == name).then_some((stream, first))
}
