//! On-disk journal storage: segment files that use the spool's record format.
//!
//! Each record's payload is a *block* of length-delimited entries, and its sequence number is the
//! first entry's timestamp in microseconds. Blocks are appended to an open segment as they arrive.
//! A full segment is *sealed*: rewritten as fewer, zstd-compressed blocks.
//!
//! Each origin has a quota. Entries within quota go to [`Stream::Quota`], and the rest go to
//! [`Stream::Excess`], which is evicted first. This keeps a noisy build from evicting a login's
//! history.
//!
//! Files aren't indexed or held open. If they're deleted, the journal detects the loss and keeps
//! running.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use prost::Message as _;
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, components};
use tiercel_disk::record::{self, ParseResult};
use tiercel_disk::{
    Access, Durability, PRIVATE_FILE_MODE, create_private_directory, open_or_create,
    write_atomically,
};

use tiercel_health::LOSS_WARNING_DURATION;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::config::JournalConfig;
use super::entry::{gap, micros};
use super::quotas::Quotas;

/// The directory's [format](tiercel_disk::check_format).
const FORMAT: u32 = 1;

/// A block is closed once it reaches this size.
const BLOCK_BYTES: usize = 96 << 10;

/// An open segment is sealed at this size or at `max_size / SEGMENTS_MIN`, whichever is smaller.
const SEGMENT_BYTES_MAX: u64 = 1 << 20;
const SEGMENTS_MIN: u64 = 8;

/// An open segment is also sealed once it's `max_age / SEAL_AGE_DIVISOR` old. Retention is measured
/// from the time of sealing, so entries can outlive `max_age` by the time that their segment was
/// open.
const SEAL_AGE_DIVISOR: u32 = 7;

/// The limit on how much of a file is read. The journal never writes files this large.
const FILE_BYTES_MAX: u64 = 4 * SEGMENT_BYTES_MAX;

/// The zstd level. Higher levels use several times more memory for only 10% smaller output.
const COMPRESSION_LEVEL: i32 = 1;

/// File sizes are rounded up to a multiple of this, as on most filesystems.
const DISK_BLOCK_BYTES: u64 = 4_096;

/// Valid record sequence numbers: any timestamp up to the year 2112.
const VALID_SEQUENCES: Range<u64> = 0..1 << 52;

/// How often to check for expired segments.
const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);

/// Sealed segments are checked for corruption at startup and then at this interval, one segment at
/// a time.
const VERIFICATION_INTERVAL: Duration = Duration::from_hours(24);
const VERIFICATION_STEP_DELAY: Duration = Duration::from_secs(2);

const SEALED_EXTENSION: &str = "segment";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stream {
    /// Entries within their origin's quota, and entries about the journal itself.
    Quota,
    Excess,
}

impl Stream {
    pub(super) const ALL: [Self; 2] = [Self::Quota, Self::Excess];

    fn name(self) -> &'static str {
        match self {
            Self::Quota => "quota",
            Self::Excess => "excess",
        }
    }
}

/// Entries in the order in which they were recorded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Block<'a> {
    /// The first entry's timestamp.
    pub(super) first_unix_micros: u64,
    pub(super) bytes: &'a [u8],
}

impl Block<'_> {
    /// Returns the entries without the data that only serves to derive lineages.
    pub(super) fn entries(self) -> Vec<JournalEntry> {
        let mut rest = self.bytes;
        std::iter::from_fn(|| JournalEntry::decode_length_delimited(&mut rest).ok())
            .filter(|entry| entry.kind() != Kind::Lineage)
            .map(|entry| JournalEntry {
                facts: None,
                ..entry
            })
            .collect()
    }
}

/// A sealed segment, whose file is named `NUMBER-STREAM.segment`.
#[derive(Debug)]
struct SealedSegment {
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

    /// Calls `visit` on each block in a stream, newest first. Returns whether everything scanned
    /// was intact.
    pub(super) fn scan(
        &self,
        stream: Stream,
        mut visit: impl FnMut(Block<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        // List the sealed segments before reading the open one, so that a concurrent seal can't
        // cause entries to be visited twice.
        let mut sealed = self.sealed_segments()?;
        sealed.retain(|segment| segment.stream == stream);
        let older = sealed.into_iter().rev().map(|segment| segment.path);

        let mut is_intact = true;
        let mut decompressed = Vec::new();
        for path in std::iter::once(self.open_segment_path(stream)).chain(older) {
            let file = SegmentFile::read(&path)?;
            let (blocks, is_corrupt) = file.blocks();
            is_intact &= !is_corrupt;

            for mut block in blocks.into_iter().rev() {
                if file.is_sealed {
                    decompressed.clear();
                    decompressed.reserve(record::PAYLOAD_BYTES_MAX);
                    is_intact &=
                        zstd::zstd_safe::decompress(&mut decompressed, block.bytes).is_ok();
                    block.bytes = &decompressed;
                }
                if visit(block).is_break() {
                    return Ok(is_intact);
                }
            }
        }
        Ok(is_intact)
    }

    /// Returns a cursor that begins at or before `start_micros`, if the stream goes back that far.
    pub(super) fn cursor(&self, stream: Stream, start_micros: u64) -> Cursor {
        let mut cursor = Cursor {
            start_micros,
            ..Cursor::default()
        };

        if let Err(error) = self.check_format() {
            cursor.failure = Some(format!("failed to read the journal: {error}"));
            return cursor;
        }

        // Read the open segment first, so that a concurrent seal can't hide entries.
        cursor.open = cursor.read(&self.open_segment_path(stream));
        let mut sealed = self.sealed_segments().unwrap_or_else(|error| {
            cursor.failure = Some(format!("failed to read the journal: {error}"));
            Vec::new()
        });
        sealed.retain(|segment| segment.stream == stream);

        let start_time =
            |segment: &SealedSegment| Some(length_and_start_time(&segment.path).ok()??.1);
        cursor.oldest_micros = sealed.first().and_then(start_time).or(cursor.oldest_micros);
        let older = sealed.iter().skip(1);
        let skipped = older
            .take_while(|next| start_time(next).is_some_and(|time| time <= start_micros))
            .count();
        cursor.sealed = sealed
            .drain(skipped..)
            .map(|segment| segment.path)
            .collect();
        cursor
    }

    pub(super) fn check_format(&self) -> io::Result<()> {
        tiercel_disk::check_format(&self.directory, FORMAT)
    }

    fn open_segment_path(&self, stream: Stream) -> PathBuf {
        self.directory.join(format!("{}.open", stream.name()))
    }

    /// Returns the sealed segments, oldest first.
    fn sealed_segments(&self) -> io::Result<Vec<SealedSegment>> {
        self.check_format()?;
        let files = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };

        let mut sealed =
            Vec::from_iter(files.filter_map(|file| SealedSegment::from_path(file.ok()?.path())));
        sealed.sort_unstable_by_key(|segment| segment.number);
        Ok(sealed)
    }
}

/// Reads a stream's blocks, oldest first.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    start_micros: u64,
    /// The current sealed segment's remaining blocks, with their first timestamps.
    compressed: VecDeque<(u64, Bytes)>,
    sealed: VecDeque<PathBuf>,
    open: VecDeque<(u64, Bytes)>,
    /// The time of the stream's first entry.
    pub(super) oldest_micros: Option<u64>,
    /// Why blocks were skipped.
    pub(super) failure: Option<String>,
}

impl Cursor {
    const CORRUPT: &str = "a journal file is corrupt";

    /// Returns the next block's first timestamp and its encoded entries.
    pub(super) fn next_block(&mut self) -> Option<(u64, Bytes)> {
        loop {
            if let Some((time, block)) = self.compressed.pop_front() {
                match zstd::bulk::decompress(&block, record::PAYLOAD_BYTES_MAX) {
                    Ok(bytes) => return Some((time, bytes.into())),
                    Err(_) => self.failure = Some(Self::CORRUPT.to_owned()),
                }
            } else if let Some(path) = self.sealed.pop_front() {
                self.compressed = self.read(&path);
            } else {
                return self.open.pop_front();
            }
        }
    }

    /// Skips all sealed segments but the last.
    pub(super) fn skip_to_newest(&mut self) {
        if self.sealed.len() > 1 {
            self.sealed.drain(..self.sealed.len() - 1);
            self.failure = Some("reading the journal took too long".to_owned());
        }
    }

    fn read(&mut self, path: &Path) -> VecDeque<(u64, Bytes)> {
        let file = match SegmentFile::read(path) {
            Ok(file) => file,
            Err(error) => {
                self.failure = Some(format!("failed to read the journal: {error}"));
                return VecDeque::new();
            }
        };
        let (blocks, is_corrupt) = file.blocks();
        if is_corrupt {
            self.failure = Some(Self::CORRUPT.to_owned());
        }
        self.oldest_micros = self
            .oldest_micros
            .or(blocks.first().map(|block| block.first_unix_micros));

        let later = blocks.iter().skip(1);
        let skipped = later
            .take_while(|next| next.first_unix_micros <= self.start_micros)
            .count();
        blocks[skipped..]
            .iter()
            .map(|block| (block.first_unix_micros, Bytes::copy_from_slice(block.bytes)))
            .collect()
    }
}

impl SealedSegment {
    /// Returns `None` if the file isn't a sealed segment or was just deleted.
    fn from_path(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let stem = name.strip_suffix(SEALED_EXTENSION)?.strip_suffix('.')?;
        let (number, stream) = stem.split_once('-')?;
        let metadata = fs::metadata(&path).ok()?;

        Some(Self {
            number: number.parse().ok()?,
            stream: Stream::ALL
                .into_iter()
                .find(|candidate| candidate.name() == stream)?,
            disk_bytes: metadata.len().next_multiple_of(DISK_BLOCK_BYTES),
            sealed_at: metadata.modified().ok()?,
            path,
        })
    }
}

/// A segment's contents.
struct SegmentFile<'a> {
    path: &'a Path,
    bytes: Vec<u8>,
    is_sealed: bool,
}

impl<'a> SegmentFile<'a> {
    /// Treats a missing file as empty, since it may have been sealed, evicted or not yet created.
    fn read(path: &'a Path) -> io::Result<Self> {
        let mut bytes = Vec::new();
        match tiercel_disk::open(path) {
            Ok(file) => {
                let length = file.metadata()?.len().min(FILE_BYTES_MAX);

                // An allocation this large gets its own mapping, which is returned to the OS when
                // freed. A smaller one would stay resident.
                bytes.reserve_exact(usize::try_from(FILE_BYTES_MAX).unwrap_or_default());
                file.take(length).read_to_end(&mut bytes)?;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }

        let is_sealed = path
            .extension()
            .is_some_and(|extension| extension == SEALED_EXTENSION);
        Ok(Self {
            path,
            bytes,
            is_sealed,
        })
    }

    /// Returns the intact blocks, without decompressing them, and whether the file also has corrupt
    /// blocks. Corruption marks the journal's health as degraded.
    fn blocks(&self) -> (Vec<Block<'_>>, bool) {
        let mut blocks = Vec::new();
        let mut is_corrupt = false;
        let mut offset = 0;
        while offset < self.bytes.len() {
            let parsed = record::parse(&self.bytes[offset..]);
            if let ParseResult::Record(record) = parsed {
                offset += record.length();
                blocks.push(Block {
                    first_unix_micros: record.sequence,
                    bytes: record.payload,
                });
                continue;
            }

            // The last record of an open segment is incomplete while it is being written.
            let next = record::find(&self.bytes, offset + 1, VALID_SEQUENCES);
            let is_being_written = !self.is_sealed
                && next.is_none()
                && matches!(parsed, ParseResult::Incomplete { .. });
            is_corrupt |= !is_being_written;
            offset = next.map_or(self.bytes.len(), |(start, _)| start);
        }

        if is_corrupt {
            let path = self.path.display();
            let reason = format!("{path} is corrupt and some entries were lost; check the disk");
            components().warn(Check::Journal, &reason, LOSS_WARNING_DURATION);
        }
        (blocks, is_corrupt)
    }
}

/// Batches entries into blocks and encodes each completed block as a record.
#[derive(Debug, Default)]
struct BlockWriter {
    block: Vec<u8>,
    first_unix_micros: u64,
    records: Vec<u8>,
    is_compressed: bool,
}

impl BlockWriter {
    /// Appends encoded entries. `time_unix_micros` is the first entry's timestamp.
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
    quotas: Quotas,
    /// The number of sealed segments that should exist.
    sealed_count: usize,
    /// The size of each stream's open segment after the last write.
    open_bytes: [u64; 2],
    expiry_checked_at: Option<Instant>,
    /// The segments that the current verification has yet to read.
    unverified: Vec<SealedSegment>,
    verify_at: Instant,
    /// The total file size as of the last call to `apply_limits`.
    pub(super) disk_bytes: u64,
}

impl Store {
    pub(super) fn new(config: &JournalConfig) -> Self {
        Self {
            reader: Reader::new(config),
            bytes_max: config.max_size,
            age_max: config.max_age,
            quotas: Quotas::default(),
            sealed_count: 0,
            open_bytes: [0; 2],
            expiry_checked_at: None,
            unverified: Vec::new(),
            verify_at: Instant::now(),
            disk_bytes: 0,
        }
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Appends entries. They survive an agent crash, but not a power failure.
    pub(super) fn append(&mut self, entries: &[JournalEntry]) -> io::Result<()> {
        let mut writers = [BlockWriter::default(), BlockWriter::default()];
        let mut encoded = Vec::new();
        for entry in entries {
            encoded.clear();
            entry.encode_length_delimited(&mut encoded)?;
            writers[self.choose_stream(entry) as usize].push(entry.time_unix_micros, &encoded)?;
        }

        for (stream, writer) in Stream::ALL.into_iter().zip(writers) {
            let records = writer.finish()?;
            if !records.is_empty() {
                self.write(stream, &records)?;
            }
        }
        Ok(())
    }

    /// Seals, deletes and verifies any segments that are due.
    pub(super) fn maintain(&mut self, now: Instant) -> io::Result<()> {
        let is_expiry_due = self
            .expiry_checked_at
            .is_none_or(|at| now >= at + EXPIRY_INTERVAL);
        let is_full = |bytes: &u64| *bytes >= self.segment_bytes_max();
        if is_expiry_due || self.open_bytes.iter().any(is_full) {
            self.expiry_checked_at = Some(now);
            self.reader.check_format()?;

            // Segments are deleted even if sealing fails, because the disk may be full.
            let seal_result = Stream::ALL
                .into_iter()
                .try_for_each(|stream| self.seal_if_due(stream));
            self.apply_limits()?;
            seal_result?;
        }

        if now >= self.verify_at {
            self.verify_at = now + VERIFICATION_STEP_DELAY;
            if self.unverified.is_empty() {
                self.unverified = self.reader.sealed_segments()?;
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

    fn segment_bytes_max(&self) -> u64 {
        SEGMENT_BYTES_MAX.min(self.bytes_max / SEGMENTS_MIN)
    }

    fn choose_stream(&mut self, entry: &JournalEntry) -> Stream {
        if self.quotas.take(entry) {
            Stream::Quota
        } else {
            Stream::Excess
        }
    }

    fn write(&mut self, stream: Stream, records: &[u8]) -> io::Result<()> {
        self.reader.check_format()?;
        let path = self.reader.open_segment_path(stream);
        let open = || open_or_create(&path, Access::Append, PRIVATE_FILE_MODE);
        let mut file = open().or_else(|_| {
            create_private_directory(&self.reader.directory)?;
            open()
        })?;

        let length = file.metadata()?.len();
        let expected = std::mem::replace(&mut self.open_bytes[stream as usize], length);
        if let Err(error) = file.write_all(records) {
            // Roll back the partial write, so that the next record doesn't follow an incomplete
            // one.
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
        let reason = "journal files were deleted by another process";
        components().warn(Check::Journal, reason, LOSS_WARNING_DURATION);
        self.append(&[gap(micros(now()), reason)])
    }

    fn seal_if_due(&mut self, stream: Stream) -> io::Result<()> {
        let path = self.reader.open_segment_path(stream);
        let Some((length, first_unix_micros)) = length_and_start_time(&path)? else {
            return Ok(());
        };
        let age = Duration::from_micros(micros(now()).abs_diff(first_unix_micros));
        if length < self.segment_bytes_max() && age < self.age_max / SEAL_AGE_DIVISOR {
            return Ok(());
        }

        let file = SegmentFile::read(&path)?;
        let (blocks, is_corrupt) = file.blocks();
        let mut writer = BlockWriter {
            is_compressed: true,
            ..BlockWriter::default()
        };
        for block in blocks {
            writer.push(block.first_unix_micros, block.bytes)?;
        }

        let last_number = self
            .reader
            .sealed_segments()?
            .last()
            .map_or(0, |last| last.number);
        let name = format!(
            "{:010}-{}.{SEALED_EXTENSION}",
            last_number + 1,
            stream.name()
        );
        let sealed = self.reader.directory.join(name);
        write_atomically(&sealed, &writer.finish()?, Durability::Synced)?;
        self.sealed_count += 1;
        fs::remove_file(&path)?;
        self.open_bytes[stream as usize] = 0;

        // Compression and bursts of activity leave several megabytes of freed memory on the heap.
        tiercel_agent_host::memory::trim_heap();

        if is_corrupt || length > FILE_BYTES_MAX {
            self.append(&[gap(micros(now()), "a journal file was corrupt")])?;
        }
        Ok(())
    }

    /// Deletes expired segments, then evicts the oldest until the journal fits its size limit.
    ///
    /// `Stream::Excess` is evicted first, but only down to a quarter of the capacity, so that busy
    /// origins keep their latest entries.
    fn apply_limits(&mut self) -> io::Result<()> {
        let sealed = self.reader.sealed_segments()?;
        let has_missing_segments = sealed.len() < std::mem::take(&mut self.sealed_count);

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

        let stream_bytes = |segments: &[SealedSegment], stream| -> u64 {
            let matching = segments.iter().filter(|segment| segment.stream == stream);
            matching.map(|segment| segment.disk_bytes).sum()
        };
        let capacity = self.bytes_max - 2 * self.segment_bytes_max();
        let mut has_evicted_excess = false;
        loop {
            let [quota, excess] = Stream::ALL.map(|stream| stream_bytes(&kept, stream));
            self.disk_bytes = quota + excess + self.open_bytes.iter().sum::<u64>();

            let victim = if excess > capacity / 4 {
                Stream::Excess
            } else {
                Stream::Quota
            };
            let oldest = kept.iter().position(|segment| segment.stream == victim);
            let Some(oldest) = oldest.filter(|_| quota + excess > capacity) else {
                break;
            };
            fs::remove_file(kept.remove(oldest).path)?;
            has_evicted_excess |= victim == Stream::Excess;
        }

        self.sealed_count = kept.len();
        if has_missing_segments {
            self.report_deletion()?;
        }
        if has_evicted_excess {
            let mut eviction = gap(micros(now()), "old entries were deleted to make room");
            eviction.set_kind(Kind::Eviction);
            self.append(&[eviction])?;
        }
        Ok(())
    }
}

/// Returns an open segment's size and first timestamp, or `None` if the file is missing or shorter
/// than a record header.
fn length_and_start_time(path: &Path) -> io::Result<Option<(u64, u64)>> {
    let mut header = [0; record::HEADER_BYTES];
    let result = tiercel_disk::open(path).and_then(|mut file| {
        file.read_exact(&mut header)?;
        Ok(file.metadata()?.len())
    });

    match result {
        Ok(length) => Ok(Some((length, record::claimed_sequence(&header)))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
