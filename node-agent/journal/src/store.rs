//! The files of the journal: segments with the records of the spool.
//!
//! The payload of a record is a *block* of length-delimited entries, and its sequence is the time of
//! the first of them in microseconds. Blocks are appended to an open segment as they come. A full
//! segment is *sealed*: rewritten with fewer blocks, each compressed with zstd.
//!
//! Each origin has a share. Its entries go to the stream [`Stream::Share`] while they are within that
//! share, and otherwise to [`Stream::Excess`], which is deleted first. So a build erases no login.
//!
//! Nothing is kept open or indexed. If somebody deletes the files, the journal notices and goes on.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use prost::Message as _;
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::components;
use tiercel_disk::record::{self, Parsed};
use tiercel_disk::{Durability, PRIVATE_FILE_MODE, write_atomically};

use tiercel_health::LOSS_SHOWN;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::COMPONENT;
use super::config::JournalConfig;
use super::entry::{gap, micros};
use super::shares::Shares;

/// A block ends with the first entry that reaches this size.
const BLOCK_BYTES: usize = 96 << 10;

/// An open segment is sealed at this size, or at this fraction of the size limit if that is less.
const SEGMENT_BYTES_MAX: u64 = 1 << 20;
const SEGMENTS_MIN: u64 = 8;

/// An open segment is also sealed when its age reaches the age limit divided by this number. The
/// age limit counts from the sealing, so an entry can outlive the limit by that time.
const AGE_PARTS: u32 = 7;

/// Larger files are not ours, and are not read completely.
const FILE_BYTES_MAX: u64 = 4 * SEGMENT_BYTES_MAX;

/// The level of zstd. Higher levels need several times the memory, and save only a tenth of the
/// size.
const COMPRESSION_LEVEL: i32 = 1;

/// Each file counts with a multiple of this size, as it does for most file systems.
const DISK_BLOCK_BYTES: u64 = 4_096;

/// The sequences that a record can have: any time until the year 2112.
const TIMES: Range<u64> = 0..1 << 52;

/// How often the age of the segments is checked.
const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);

/// All segments are verified after the start and then daily, one after the other.
const VERIFICATION_INTERVAL: Duration = Duration::from_hours(24);
const VERIFICATION_PAUSE: Duration = Duration::from_secs(2);

const SEALED_EXTENSION: &str = "segment";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stream {
    /// Entries within the share of their origin, and those about the journal itself.
    Share,
    Excess,
}

impl Stream {
    pub(super) const ALL: [Self; 2] = [Self::Share, Self::Excess];

    fn name(self) -> &'static str {
        match self {
            Self::Share => "share",
            Self::Excess => "excess",
        }
    }
}

/// Entries in the order in which they were recorded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Block<'a> {
    /// The time of the first entry.
    pub(super) first_unix_micros: u64,
    pub(super) bytes: &'a [u8],
}

impl Block<'_> {
    pub(super) fn entries(self) -> Vec<JournalEntry> {
        let mut rest = self.bytes;
        std::iter::from_fn(|| JournalEntry::decode_length_delimited(&mut rest).ok()).collect()
    }
}

/// A sealed segment, whose file is named `NUMBER-STREAM.segment`.
#[derive(Debug)]
struct Sealed {
    number: u64,
    stream: Stream,
    path: PathBuf,
    disk_bytes: u64,
    sealed_at: SystemTime,
}

/// Reads the journal. Any thread can have a reader, and every method may block on the disk.
#[derive(Debug, Clone)]
pub struct Reader {
    directory: PathBuf,
}

impl Reader {
    pub fn new(config: &JournalConfig) -> Self {
        Self {
            directory: config.directory.clone(),
        }
    }

    /// Calls `visit` with the blocks of a stream, the newest first. Returns whether everything up to
    /// the last visited block was readable.
    pub(super) fn scan(
        &self,
        stream: Stream,
        mut visit: impl FnMut(Block<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        // The sealed segments are listed before the open segment is read. So no entry is visited
        // twice if the open segment is sealed in between.
        let mut sealed = self.sealed()?;
        sealed.retain(|segment| segment.stream == stream);
        let older = sealed.into_iter().rev().map(|segment| segment.path);

        let mut is_intact = true;
        let mut unpacked = Vec::new();
        for path in std::iter::once(self.open_path(stream)).chain(older) {
            let file = SegmentFile::read(&path)?;
            let (blocks, has_damage) = file.blocks();
            is_intact &= !has_damage;

            for mut block in blocks.into_iter().rev() {
                if file.is_sealed {
                    unpacked.clear();
                    unpacked.reserve(record::PAYLOAD_BYTES_MAX);
                    is_intact &= zstd::zstd_safe::decompress(&mut unpacked, block.bytes).is_ok();
                    block.bytes = &unpacked;
                }
                if visit(block).is_break() {
                    return Ok(is_intact);
                }
            }
        }
        Ok(is_intact)
    }

    fn open_path(&self, stream: Stream) -> PathBuf {
        self.directory.join(format!("{}.open", stream.name()))
    }

    /// Returns the sealed segments, the oldest first.
    fn sealed(&self) -> io::Result<Vec<Sealed>> {
        let files = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };

        let mut sealed = Vec::from_iter(files.filter_map(|file| Sealed::at(file.ok()?.path())));
        sealed.sort_unstable_by_key(|segment| segment.number);
        Ok(sealed)
    }
}

impl Sealed {
    /// Returns `None` for any other file, and for one that has just been deleted.
    fn at(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let stem = name.strip_suffix(SEALED_EXTENSION)?.strip_suffix('.')?;
        let (number, stream) = stem.split_once('-')?;
        let metadata = fs::metadata(&path).ok()?;

        Some(Self {
            number: number.parse().ok()?,
            stream: Stream::ALL.into_iter().find(|it| it.name() == stream)?,
            disk_bytes: metadata.len().next_multiple_of(DISK_BLOCK_BYTES),
            sealed_at: metadata.modified().ok()?,
            path,
        })
    }
}

/// The content of a segment.
struct SegmentFile<'a> {
    path: &'a Path,
    bytes: Vec<u8>,
    is_sealed: bool,
}

impl<'a> SegmentFile<'a> {
    /// A file that does not exist is empty: it was sealed or evicted, or nothing was written yet.
    fn read(path: &'a Path) -> io::Result<Self> {
        let mut bytes = Vec::new();
        match File::open(path) {
            Ok(file) => {
                let length = file.metadata()?.len().min(FILE_BYTES_MAX);

                // The allocator maps a block of this size on its own, and returns it when it is freed.
                // A smaller block would stay resident.
                bytes.reserve_exact(usize::try_from(FILE_BYTES_MAX).unwrap_or_default());
                file.take(length).read_to_end(&mut bytes)?;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }

        let is_sealed = path.extension().is_some_and(|it| it == SEALED_EXTENSION);
        Ok(Self {
            path,
            bytes,
            is_sealed,
        })
    }

    /// Returns the intact blocks as they are stored, and whether others are damaged. Damage also
    /// degrades the health component.
    fn blocks(&self) -> (Vec<Block<'_>>, bool) {
        let mut blocks = Vec::new();
        let mut has_damage = false;
        let mut offset = 0;
        while offset < self.bytes.len() {
            let parsed = record::parse(&self.bytes[offset..]);
            if let Parsed::Record(record) = parsed {
                offset += record.length();
                blocks.push(Block {
                    first_unix_micros: record.sequence,
                    bytes: record.payload,
                });
                continue;
            }

            // The last record of an open segment is incomplete while it is being written.
            let next = record::find(&self.bytes, offset + 1, TIMES);
            let is_being_written =
                !self.is_sealed && next.is_none() && matches!(parsed, Parsed::Short { .. });
            has_damage |= !is_being_written;
            offset = next.map_or(self.bytes.len(), |(start, _)| start);
        }

        if has_damage {
            let path = self.path.display();
            let reason = format!("{path} is damaged, so some entries are lost; check its disk");
            components().warn(COMPONENT, &reason, LOSS_SHOWN);
        }
        (blocks, has_damage)
    }
}

/// Entries that are collected into blocks, and the records of the complete blocks.
#[derive(Debug, Default)]
struct BlockWriter {
    block: Vec<u8>,
    first_unix_micros: u64,
    records: Vec<u8>,
    is_compressed: bool,
}

impl BlockWriter {
    /// Adds encoded entries, of which the first has this time.
    fn push(&mut self, time_unix_micros: u64, entries: &[u8]) -> io::Result<()> {
        if self.block.is_empty() {
            self.first_unix_micros = time_unix_micros;
        }
        self.block.extend_from_slice(entries);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }

        let sequence = self.first_unix_micros;
        if self.is_compressed {
            let compressed = zstd::bulk::compress(&self.block, COMPRESSION_LEVEL)?;
            record::encode(sequence, &compressed, &mut self.records);
        } else {
            record::encode(sequence, &self.block, &mut self.records);
        }
        self.block.clear();
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<u8>> {
        self.end_block()?;
        Ok(self.records)
    }
}

/// Writes the journal. Every method may block on the disk.
#[derive(Debug)]
pub(super) struct Store {
    reader: Reader,
    bytes_max: u64,
    age_max: Duration,
    shares: Shares,
    /// The number of sealed segments that should exist.
    sealed_count: usize,
    /// The size of the open segment of each stream after the last write.
    open_bytes: [u64; 2],
    expired_at: Option<Instant>,
    /// The segments that the current verification has yet to read.
    unverified: Vec<Sealed>,
    verify_at: Instant,
    /// The size of all files when the limits were last applied.
    pub(super) disk_bytes: u64,
}

impl Store {
    pub(super) fn new(config: &JournalConfig) -> Self {
        Self {
            reader: Reader::new(config),
            bytes_max: config.max_size,
            age_max: config.max_age,
            shares: Shares::default(),
            sealed_count: 0,
            open_bytes: [0; 2],
            expired_at: None,
            unverified: Vec::new(),
            verify_at: Instant::now(),
            disk_bytes: 0,
        }
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Appends entries. They survive the end of the agent, but not a power failure.
    pub(super) fn append(&mut self, entries: &[JournalEntry]) -> io::Result<()> {
        let mut writers = [BlockWriter::default(), BlockWriter::default()];
        let mut encoded = Vec::new();
        for entry in entries {
            encoded.clear();
            entry.encode_length_delimited(&mut encoded)?;
            writers[self.stream_of(entry) as usize].push(entry.time_unix_micros, &encoded)?;
        }

        for (stream, writer) in Stream::ALL.into_iter().zip(writers) {
            let records = writer.finish()?;
            if !records.is_empty() {
                self.write(stream, &records)?;
            }
        }
        Ok(())
    }

    /// Seals, deletes and verifies segments as far as that is due.
    pub(super) fn maintain(&mut self, now: Instant) -> io::Result<()> {
        let is_expiry_due = self.expired_at.is_none_or(|at| now >= at + EXPIRY_INTERVAL);
        let is_full = |bytes: &u64| *bytes >= self.segment_bytes();
        if is_expiry_due || self.open_bytes.iter().any(is_full) {
            self.expired_at = Some(now);

            // Segments are deleted even if sealing fails, because the disk may be full.
            let sealed = Stream::ALL
                .into_iter()
                .try_for_each(|it| self.seal_if_due(it));
            self.apply_limits()?;
            sealed?;
        }

        if now >= self.verify_at {
            self.verify_at = now + VERIFICATION_PAUSE;
            if self.unverified.is_empty() {
                self.unverified = self.reader.sealed()?;
            }
            if let Some(segment) = self.unverified.pop() {
                SegmentFile::read(&segment.path)?.blocks();
            }
            if self.unverified.is_empty() {
                self.verify_at = now + VERIFICATION_INTERVAL;
            }
        }
        Ok(())
    }

    fn segment_bytes(&self) -> u64 {
        SEGMENT_BYTES_MAX.min(self.bytes_max / SEGMENTS_MIN)
    }

    fn stream_of(&mut self, entry: &JournalEntry) -> Stream {
        if self.shares.take(entry) {
            Stream::Share
        } else {
            Stream::Excess
        }
    }

    fn write(&mut self, stream: Stream, records: &[u8]) -> io::Result<()> {
        let path = self.reader.open_path(stream);
        let open = || {
            let mut options = OpenOptions::new();
            options
                .append(true)
                .create(true)
                .mode(PRIVATE_FILE_MODE)
                .open(&path)
        };
        let mut file = open().or_else(|_| {
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(0o700);
            builder.create(&self.reader.directory)?;
            open()
        })?;

        let length = file.metadata()?.len();
        let expected = std::mem::replace(&mut self.open_bytes[stream as usize], length);
        if let Err(error) = file.write_all(records) {
            // The next record must not follow an incomplete one.
            drop(file.set_len(length));
            return Err(error);
        }
        self.open_bytes[stream as usize] += records.len() as u64;

        if length < expected {
            self.report_deletion()?;
        }
        Ok(())
    }

    fn report_deletion(&mut self) -> io::Result<()> {
        let reason = "files of the journal were deleted by somebody else";
        components().warn(COMPONENT, reason, LOSS_SHOWN);
        self.append(&[gap(micros(now()), reason)])
    }

    fn seal_if_due(&mut self, stream: Stream) -> io::Result<()> {
        let path = self.reader.open_path(stream);
        let Some((length, first_unix_micros)) = length_and_beginning(&path)? else {
            return Ok(());
        };
        let age = Duration::from_micros(micros(now()).abs_diff(first_unix_micros));
        if length < self.segment_bytes() && age < self.age_max / AGE_PARTS {
            return Ok(());
        }

        let file = SegmentFile::read(&path)?;
        let (blocks, has_damage) = file.blocks();
        let mut writer = BlockWriter {
            is_compressed: true,
            ..BlockWriter::default()
        };
        for block in blocks {
            writer.push(block.first_unix_micros, block.bytes)?;
        }

        let number = self.reader.sealed()?.last().map_or(0, |last| last.number);
        let name = format!("{:010}-{}.{SEALED_EXTENSION}", number + 1, stream.name());
        let sealed = self.reader.directory.join(name);
        write_atomically(&sealed, &writer.finish()?, Durability::Synced)?;
        self.sealed_count += 1;
        fs::remove_file(&path)?;
        self.open_bytes[stream as usize] = 0;

        // Compression and the bursts of a busy node leave several megabytes of free memory behind.
        tiercel_agent_host::memory::release_free();

        if has_damage || length > FILE_BYTES_MAX {
            self.append(&[gap(micros(now()), "a file of the journal was damaged")])?;
        }
        Ok(())
    }

    /// Deletes the segments that are too old, and then the oldest ones until the journal fits its
    /// size limit. Segments of `Stream::Excess` are deleted first, but only while that stream takes
    /// more than a quarter of the room, because it has the latest entries of the busy origins.
    fn apply_limits(&mut self) -> io::Result<()> {
        let sealed = self.reader.sealed()?;
        let lacks_segments = sealed.len() < std::mem::take(&mut self.sealed_count);

        let mut kept = Vec::new();
        for segment in sealed {
            if segment
                .sealed_at
                .elapsed()
                .is_ok_and(|age| age > self.age_max)
            {
                fs::remove_file(&segment.path)?;
            } else {
                kept.push(segment);
            }
        }

        let bytes_of = |segments: &[Sealed], stream| -> u64 {
            let of_stream = segments.iter().filter(|it| it.stream == stream);
            of_stream.map(|it| it.disk_bytes).sum()
        };
        let room = self.bytes_max - 2 * self.segment_bytes();
        let mut has_evicted_excess = false;
        loop {
            let [share, excess] = Stream::ALL.map(|stream| bytes_of(&kept, stream));
            self.disk_bytes = share + excess + self.open_bytes.iter().sum::<u64>();

            let victim = if excess > room / 4 {
                Stream::Excess
            } else {
                Stream::Share
            };
            let oldest = kept.iter().position(|it| it.stream == victim);
            let Some(oldest) = oldest.filter(|_| share + excess > room) else {
                break;
            };
            fs::remove_file(kept.remove(oldest).path)?;
            has_evicted_excess |= victim == Stream::Excess;
        }

        self.sealed_count = kept.len();
        if lacks_segments {
            self.report_deletion()?;
        }
        if has_evicted_excess {
            let mut eviction = gap(micros(now()), "old entries of busy origins were deleted");
            eviction.set_kind(Kind::Eviction);
            self.append(&[eviction])?;
        }
        Ok(())
    }
}

/// Returns the size of an open segment and the time of its first entry, unless it is empty.
fn length_and_beginning(path: &Path) -> io::Result<Option<(u64, u64)>> {
    let mut header = [0; record::HEADER_BYTES];
    let read = File::open(path).and_then(|mut file| {
        file.read_exact(&mut header)?;
        Ok(file.metadata()?.len())
    });

    match read {
        Ok(length) => Ok(Some((length, record::claimed_sequence(&header)))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
