//! A segment is a file of records. Only the newest segment of a stream is appended to, and a
//! segment is only ever deleted as a whole.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tiercel_disk::PRIVATE_FILE_MODE;
use tiercel_disk::record::{self, Parsed};
use tiercel_proto::{Generation, Lane, Sequence, SpoolId};

const EXTENSION: &str = "segment";

/// Each file counts with at least this size against the limit, so that a crash loop cannot fill the
/// disk with tiny files.
const BLOCK_BYTES: u64 = 4096;

/// Identifies a stream: the alerts of one lane in one run of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamId {
    pub(crate) spool: SpoolId,
    /// The run of the agent.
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
    /// On disk. The file is open while it is appended to or has unsynced records.
    Disk {
        path: PathBuf,
        file: Option<File>,
        state: State,
    },
    /// In memory, because the disk failed.
    Memory(Vec<u8>),
}

/// Whether the records survive a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Synced,
    Unsynced,
    /// A sync failed. The kernel may have discarded the unwritten pages, and the next sync would
    /// succeed without them. So nothing more is appended, and records that cannot be read back
    /// become a gap.
    Broken,
}

/// Records with ascending sequences, starting at `first` or later.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) first: Sequence,
    /// The sequence after the last record.
    pub(super) end: Sequence,
    bytes: u64,
    store: Store,
}

impl Segment {
    /// Creates a file. Its name contains the stream and the first sequence.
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
                state: State::Synced,
            },
        })
    }

    /// Creates a segment in memory, in place of a file.
    pub(super) fn in_memory(first: Sequence) -> Self {
        Self {
            first,
            end: first,
            bytes: 0,
            store: Store::Memory(Vec::new()),
        }
    }

    /// Opens a file of an earlier run and checks all records. Truncates an incomplete record at the
    /// end, and returns the number of truncated bytes.
    pub(super) fn recover(path: PathBuf, first: Sequence) -> io::Result<(Self, u64)> {
        let bytes = fs::read(&path)?;
        let scan = scan(&bytes, first);
        let torn_bytes = bytes.len() - scan.length;
        if torn_bytes > 0 {
            OpenOptions::new()
                .write(true)
                .open(&path)?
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
                state: State::Synced,
            },
        };
        Ok((segment, torn_bytes as u64))
    }

    /// Appends encoded records. `end` is the sequence after the last of them. After an error, the
    /// segment is unchanged.
    pub(super) fn append(&mut self, records: &[u8], end: Sequence) -> io::Result<()> {
        match &mut self.store {
            Store::Memory(bytes) => bytes.extend_from_slice(records),
            Store::Disk { file, state, .. } => {
                let file = file
                    .as_mut()
                    .expect("the file of the newest segment is open");
                if let Err(error) = file.write_all(records) {
                    // Removes records that were written before the error, because they will be
                    // stored elsewhere.
                    drop(file.set_len(self.bytes));
                    return Err(error);
                }
                *state = State::Unsynced;
            }
        }
        self.bytes += records.len() as u64;
        self.end = end;
        Ok(())
    }

    /// Moves the records from memory to a file. After an error the segment is unchanged.
    pub(super) fn save(&mut self, directory: &Path, stream: StreamId) -> io::Result<()> {
        let Store::Memory(bytes) = &self.store else {
            return Ok(());
        };
        let mut saved = Self::create(directory, stream, self.first)?;
        if let Err(error) = saved.append(bytes, self.end).and_then(|()| saved.sync()) {
            saved.delete()?;
            return Err(error);
        }
        *self = saved;
        Ok(())
    }

    /// Gives the file the name that it has in another stream.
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
                state: state @ State::Unsynced,
                ..
            } => {
                // The state stays broken if the sync fails.
                *state = State::Broken;
                file.sync_data()?;
                *state = State::Synced;
                Ok(true)
            }
            Store::Disk { .. } | Store::Memory(_) => Ok(false),
        }
    }

    /// Closes the file after the last append, unless it has unsynced records.
    pub(super) fn close(&mut self) {
        if let Store::Disk {
            file,
            state: State::Synced | State::Broken,
            ..
        } = &mut self.store
        {
            *file = None;
        }
    }

    /// Returns whether a sync has failed, so that nothing may be appended.
    pub(super) fn is_broken(&self) -> bool {
        matches!(
            self.store,
            Store::Disk {
                state: State::Broken,
                ..
            }
        )
    }

    /// Reads at most `length_max` bytes from the offset on.
    pub(super) fn read(&self, offset: u64, length_max: usize) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = left.min(length_max);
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

    /// Reads everything from the offset on.
    pub(super) fn read_rest(&self, offset: u64) -> io::Result<Vec<u8>> {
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

    /// Returns the size that counts towards the limit on disk.
    pub(super) fn disk_bytes(&self) -> u64 {
        if self.is_memory() {
            0
        } else {
            self.bytes.next_multiple_of(BLOCK_BYTES).max(BLOCK_BYTES)
        }
    }

    /// Returns the size that counts towards the limit in memory.
    pub(super) fn memory_bytes(&self) -> u64 {
        if self.is_memory() { self.bytes } else { 0 }
    }

    /// Returns whether the segment is in memory, and lost when the process exits.
    pub(super) fn is_memory(&self) -> bool {
        matches!(self.store, Store::Memory(_))
    }
}

struct Scan {
    /// The sequence after the last record.
    end: Sequence,
    /// The number of bytes up to the end of the last record.
    length: usize,
}

/// Reads all records, skips damaged ones, and returns the end of the last complete one. In the
/// result, `end` is the sequence after that record, and `length` the offset after it.
fn scan(bytes: &[u8], first: Sequence) -> Scan {
    let mut end = first;
    let mut offset = 0;
    loop {
        if let Parsed::Record(record) = record::parse(&bytes[offset..])
            && Sequence(record.sequence) >= end
        {
            end = Sequence(record.sequence).plus(1);
            offset += record.length();
            continue;
        }

        // There is no valid record here. Continue after the next valid one, if there is one.
        let remaining = bytes.len() - offset;
        let plausible = end.0..sequence_limit(end, remaining).0;
        if let Some((start, record)) = record::find(bytes, offset + 1, plausible) {
            end = Sequence(record.sequence).plus(1);
            offset = start + record.length();
            continue;
        }

        // A last record with the right length was written completely and damaged later, so it
        // counts as one alert. Any other remainder is an incomplete write.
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

/// Returns an exclusive upper bound for the sequences in `bytes` bytes of records that start at the
/// sequence `from`. Without this bound, a search in damaged bytes could accept a far too high
/// sequence, and cause a huge gap.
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

/// Parses a file name. Returns `None` for other files than segments.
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
