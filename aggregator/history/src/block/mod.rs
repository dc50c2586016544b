//! A block stores a few thousand alerts as compressed columns. Blocks are searched, verified and
//! copied between members individually, so corruption loses only the affected block.
//!
//! The layout is [`MAGIC`], the header's length and CRC-32 as little-endian `u32`s, the
//! postcard-encoded [`Header`], and then the sections listed in the header.
//!
//! Postcard is positional, so changing [`ArchiveCursor`], [`AlertId`], [`Sender`] or [`Priority`]
//! requires a new [format](crate::format).

mod builder;
pub(crate) mod columns;
mod values;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_detection::search::is_ancestor_name_field;
use tiercel_proto::{AlertId, v1};
use tiercel_state::{ArchiveAlert, ArchiveCursor, Sender, UnixMillis};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::builder::{BYTES_MAX, BlockWriter, ROWS_MAX};
use self::columns::{
    ANCESTORS, Cells, ColumnsBuilder, INCIDENT, OUTPUT, PROPERTIES, Part, Property,
    is_internal_field,
};
use crate::HistoryError;
use crate::record::{Cursor, Span, StoredOutcome};

/// Marks the start of each block so that readers can resynchronize after corrupt data.
pub(crate) const MAGIC: [u8; 8] = *b"\xf5TIERCEL";

/// The zstd level. Higher levels gain little because the column encoding already removes most
/// redundancy.
const COMPRESSION_LEVEL: i32 = 1;

/// Sections up to this size are stored uncompressed.
const UNCOMPRESSED_BYTES_MAX: usize = 64;

// Indexes into `Header::lists`. Each list has one item per alert.
/// Each alert's cursor, which is its position in the history.
const CURSORS: usize = 0;
/// Each alert's sender, priority and size.
const USAGE: usize = 1;
/// Alert ID hashes.
const ID_HASHES: usize = 2;
/// Each alert's [`Details`].
const DETAILS: usize = 3;

/// The block metadata that is kept in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Must remain the first value in the header.
    pub(crate) format: u32,
    /// The range of the history that the block covers. The block contains every alert in this range
    /// that retention hasn't removed.
    pub(crate) span: Span,
    pub(crate) rows: u64,
    /// The cursors of the oldest and newest alerts.
    pub(crate) bounds: Option<(ArchiveCursor, ArchiveCursor)>,
    /// The newest alert that retention removed from this block or the blocks that it was made from.
    pub(crate) removed_through: Option<ArchiveCursor>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    summary: Summary,
    /// The [`CURSORS`], [`USAGE`], [`ID_HASHES`] and [`DETAILS`] lists.
    lists: [Section; 4],
    columns: Vec<(String, Section)>,
}

/// The location of a list or column within a block.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Section {
    /// The offset from the end of the header.
    offset: usize,
    /// The stored size in bytes. If it is less than `raw_length`, the section is compressed.
    length: usize,
    raw_length: usize,
    checksum: u32,
}

/// Alert data that isn't searchable and therefore has no column.
#[derive(Debug, Serialize, Deserialize)]
struct Details<'a> {
    alert_id: AlertId,
    seen: u64,
    time: u64,
    /// The time and priority that precede the message.
    output_prefix: &'a str,
    #[serde(borrow)]
    outcome: StoredOutcome<'a>,
    /// An encoded [`v1::AlertProcesses`].
    #[serde(serialize_with = "as_bytes")]
    processes: &'a [u8],
}

/// Serializes a slice in a single call. By default, Serde writes each byte separately.
fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The metadata that retention uses to decide whether to keep an alert.
#[derive(Debug)]
pub(crate) struct AlertMetadata {
    pub(crate) cursor: ArchiveCursor,
    pub(crate) sender: Sender,
    pub(crate) priority: Priority,
    /// Bytes before compression.
    pub(crate) size: u64,
    /// Only set by [`Reader::metadata_with_incidents`].
    pub(crate) incident: Option<AlertId>,
}

/// A file of blocks. Once obsolete, it is deleted when the last search releases it.
#[derive(Debug)]
pub(crate) struct BlockFile {
    pub(crate) path: PathBuf,
    pub(crate) is_obsolete: AtomicBool,
}

impl Drop for BlockFile {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut()
            && let Err(error) = std::fs::remove_file(&self.path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::error!(path = %self.path.display(), %error, "failed to delete history segment");
        }
    }
}

/// Where a block is stored.
#[derive(Debug, Clone)]
pub(crate) enum Location {
    Memory(Bytes),
    /// A file and the block's offset within it.
    File(Arc<BlockFile>, u64),
}

/// A handle to a block. Its alerts are read on demand with [`Block::read`].
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) summary: Summary,
    pub(crate) length: u64,
    location: Location,
    is_corrupt: AtomicBool,
}

impl Block {
    /// Encodes a block in memory, with one section per list and column.
    fn encode(
        summary: Summary,
        lists: [&[u8]; 4],
        columns: impl Iterator<Item = (String, Vec<u8>)>,
    ) -> Self {
        let mut sections = SectionWriter {
            compressor: zstd::bulk::Compressor::new(COMPRESSION_LEVEL).ok(),
            bytes: Vec::new(),
        };
        let lists = lists.map(|bytes| sections.add(bytes));
        let columns = columns
            .map(|(name, bytes)| (name, sections.add(&bytes)))
            .collect();

        let header = Header {
            summary,
            lists,
            columns,
        };
        let header = postcard::to_vec(&header).expect("block header should serialize");
        let length = u32::try_from(header.len()).expect("header length should fit in a u32");

        let bytes = [
            &MAGIC[..],
            &length.to_le_bytes(),
            &crc32fast::hash(&header).to_le_bytes(),
            &header,
            &sections.bytes,
        ]
        .concat();
        Self::new(summary, bytes.len() as u64, Location::Memory(bytes.into()))
    }

    pub(crate) fn new(summary: Summary, length: u64, location: Location) -> Self {
        Self {
            summary,
            length,
            location,
            is_corrupt: AtomicBool::new(false),
        }
    }

    /// Reads a block's header. Fails if the block is longer than `length_max` bytes.
    pub(crate) fn open(location: Location, length_max: u64) -> io::Result<Self> {
        let reader = Reader::open(&location, length_max)?;
        let summary = reader.header.summary;
        let length = reader.length();
        if length > length_max {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(Self::new(summary, length, location))
    }

    /// Decodes and verifies a block received from another member.
    pub(crate) fn decode(bytes: Bytes) -> io::Result<Self> {
        let reader = Reader::open(&Location::Memory(bytes.clone()), bytes.len() as u64)?;
        Ok(Self::new(
            reader.header.summary,
            reader.length(),
            Location::Memory(reader.verify()?),
        ))
    }

    pub(crate) fn span(&self) -> Span {
        self.summary.span
    }

    /// Returns whether the block still has every alert in its span.
    pub(crate) fn is_complete(&self) -> bool {
        self.summary.rows == self.span().alerts()
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    /// Opens the block and calls `read`. If the block is corrupt, returns `None` and marks it so
    /// that its span is treated as a gap in the history.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&mut Reader) -> io::Result<T>,
    ) -> Result<Option<T>, HistoryError> {
        let result = Reader::open(&self.location, self.length).and_then(|mut reader| {
            // Check that the block on disk still matches the in-memory metadata.
            if reader.header.summary != self.summary || reader.length() != self.length {
                return Err(invalid("the file was replaced"));
            }
            read(&mut reader)
        });
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };

        let path = if let Location::File(file, _) = &self.location {
            file.path.clone()
        } else {
            PathBuf::new()
        };
        if !is_corruption(&error) {
            return Err(HistoryError::file(&path, error));
        }

        // Log each corrupt block only once.
        if !self.is_corrupt.swap(true, Ordering::Relaxed) {
            tracing::error!(path = %path.display(), %error, alerts = self.summary.rows, "history block is corrupt");
        }
        Ok(None)
    }
}

/// Collects the sections of a new block.
struct SectionWriter {
    compressor: Option<zstd::bulk::Compressor<'static>>,
    bytes: Vec<u8>,
}

impl SectionWriter {
    /// Appends a section, compressing it if that saves space.
    fn add(&mut self, raw: &[u8]) -> Section {
        let compressed = match &mut self.compressor {
            Some(compressor) if raw.len() > UNCOMPRESSED_BYTES_MAX => compressor.compress(raw).ok(),
            Some(_) | None => None,
        };
        let stored = match &compressed {
            Some(compressed) if compressed.len() < raw.len() => compressed,
            Some(_) | None => raw,
        };

        let offset = self.bytes.len();
        self.bytes.extend_from_slice(stored);
        Section {
            offset,
            length: stored.len(),
            raw_length: raw.len(),
            checksum: crc32fast::hash(stored),
        }
    }
}

/// Returns whether an error indicates data loss rather than a transient failure such as too many
/// open files.
pub(crate) fn is_corruption(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    [
        ErrorKind::InvalidData,
        ErrorKind::UnexpectedEof,
        ErrorKind::NotFound,
    ]
    .contains(&error.kind())
        || error.raw_os_error() == Some(EIO)
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}

/// Returns a short hash for looking up an alert by ID without decoding its block.
pub(crate) fn id_hash(id: &AlertId) -> u32 {
    let lane = u64::from(id.generation.0) << 8 | u64::from(id.lane.number());
    let hash = xxh3_64_with_seed(
        &id.sequence.0.to_le_bytes(),
        xxh3_64_with_seed(&id.spool.0, lane),
    );
    u32::try_from(hash >> 32).unwrap_or_default()
}

/// Delta-encodes the cursors so that they compress better.
fn encode_cursors(cursors: &[ArchiveCursor]) -> Vec<u8> {
    let mut last = [0; 4];
    let deltas = cursors.iter().map(|cursor| {
        let next = [
            cursor.received_at.0,
            cursor.log_index,
            cursor.offset.into(),
            cursor.number,
        ];
        let last = std::mem::replace(&mut last, next);
        std::array::from_fn(|i| next[i].wrapping_sub(last[i]).cast_signed())
    });
    postcard::to_vec(&deltas.collect::<Vec<[i64; 4]>>()).expect("cursor deltas should serialize")
}

/// An opened [`Location`].
enum Source {
    Memory(Bytes),
    File(File, u64),
}

impl Source {
    fn read(&self, offset: usize, length: usize) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) if offset + length <= bytes.len() => {
                Ok(bytes.slice(offset..offset + length))
            }
            Self::Memory(_) => Err(ErrorKind::UnexpectedEof.into()),
            Self::File(file, start) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, start + offset as u64)
                    .map(|()| bytes.into())
            }
        }
    }
}

/// Reads a block's sections. All returned data is verified against its checksum.
pub(crate) struct Reader {
    source: Source,
    header: Header,
    /// The offset of the first byte after the header.
    sections_offset: usize,
    decompressor: zstd::bulk::Decompressor<'static>,
}

impl Reader {
    /// Opens a block and verifies its header. A header longer than `length_max` is treated as
    /// corrupt.
    fn open(location: &Location, length_max: u64) -> io::Result<Self> {
        let source = match location {
            Location::Memory(bytes) => Source::Memory(bytes.clone()),
            Location::File(file, offset) => Source::File(File::open(&file.path)?, *offset),
        };

        // The magic bytes are followed by the header's length and checksum, four bytes each.
        let prefix = source.read(0, MAGIC.len() + 8)?;
        let [.., length, checksum] = *prefix.as_chunks::<4>().0 else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let length = u32::from_le_bytes(length);
        if !prefix.starts_with(&MAGIC) || u64::from(length) > length_max {
            return Err(invalid("invalid block header"));
        }

        let header = verify_checksum(
            source.read(prefix.len(), length as usize)?,
            u32::from_le_bytes(checksum),
        )?;

        // The format version comes first because it determines the rest of the layout.
        let (format, _) = postcard::take_from_bytes::<u32>(&header).map_err(invalid)?;
        crate::format::check(format)?;

        let sections_offset = prefix.len() + header.len();
        let header = postcard::from_bytes(&header).map_err(invalid)?;
        Ok(Self {
            source,
            header,
            sections_offset,
            decompressor: zstd::bulk::Decompressor::new()?,
        })
    }

    fn sections(&self) -> impl Iterator<Item = &Section> {
        self.header
            .lists
            .iter()
            .chain(self.header.columns.iter().map(|(_, section)| section))
    }

    fn length(&self) -> u64 {
        (self.sections_offset + self.sections().map(|section| section.length).sum::<usize>()) as u64
    }

    /// Verifies every section's checksum and returns the block's raw bytes.
    pub(crate) fn verify(&self) -> io::Result<Bytes> {
        let bytes = self
            .source
            .read(0, usize::try_from(self.length()).map_err(invalid)?)?;
        let copy = Source::Memory(bytes.clone());
        for section in self.sections() {
            verify_checksum(
                copy.read(self.sections_offset + section.offset, section.length)?,
                section.checksum,
            )?;
        }
        Ok(bytes)
    }

    /// Reads, verifies and decompresses a section.
    fn section(&mut self, section: Section) -> io::Result<Vec<u8>> {
        let bytes = verify_checksum(
            self.source
                .read(self.sections_offset + section.offset, section.length)?,
            section.checksum,
        )?;
        if section.length == section.raw_length {
            return Ok(bytes.into());
        }
        self.decompressor
            .decompress(&bytes, section.raw_length)
            .map_err(invalid)
    }

    pub(crate) fn cursors(&mut self) -> io::Result<Vec<ArchiveCursor>> {
        self.map_cursors(|cursor| cursor)
    }

    /// Decodes every alert's cursor and maps it with `convert`. This runs on every search, so it
    /// avoids an intermediate `Vec`.
    fn map_cursors<T>(&mut self, convert: impl Fn(ArchiveCursor) -> T) -> io::Result<Vec<T>> {
        let bytes = self.section(self.header.lists[CURSORS])?;
        let (rows, mut rest) = postcard::take_from_bytes::<usize>(&bytes).map_err(invalid)?;

        // A cursor is stored as four deltas: arrival time, log index, offset within the log entry,
        // and alert number.
        let mut last = [0_u64; 4];
        let mut converted = Vec::with_capacity(rows.min(ROWS_MAX));
        for _ in 0..rows {
            let delta: [i64; 4];
            (delta, rest) = match rest {
                // Fast path for the next alert in the same log entry, which is the common case in a
                // flood. Postcard's zigzag encoding writes 1 as the byte 2.
                [0, 0, 2, 2, tail @ ..] => ([0, 0, 1, 1], tail),
                _ => postcard::take_from_bytes(rest).map_err(invalid)?,
            };
            last = std::array::from_fn(|i| last[i].wrapping_add_signed(delta[i]));

            let [received_at, log_index, offset, number] = last;
            let offset = offset.try_into().unwrap_or_default();
            converted.push(convert(ArchiveCursor {
                received_at: UnixMillis(received_at),
                log_index,
                offset,
                number,
            }));
        }
        Ok(converted)
    }

    /// Returns each alert's cursor, sender, priority and size.
    pub(crate) fn metadata(&mut self) -> io::Result<Vec<AlertMetadata>> {
        let bytes = self.section(self.header.lists[USAGE])?;
        let (senders, usage): (Vec<Sender>, Vec<(usize, Priority, u64)>) =
            postcard::from_bytes(&bytes).map_err(invalid)?;

        let rows = self.cursors()?.into_iter().zip(usage);
        rows.map(|(cursor, (sender, priority, size))| {
            let sender = senders
                .get(sender)
                .ok_or_else(|| invalid("invalid sender index"))?;
            Ok(AlertMetadata {
                cursor,
                sender: sender.clone(),
                priority,
                size,
                incident: None,
            })
        })
        .collect()
    }

    /// Like [`Self::metadata`], but also reads each alert's incident.
    pub(crate) fn metadata_with_incidents(&mut self) -> io::Result<Vec<AlertMetadata>> {
        let part = self.part(&[INCIDENT])?;
        let column = part.column(INCIDENT);
        let incidents: Vec<Option<AlertId>> = column
            .values
            .iter()
            .map(|value| into_text(value.as_ref()?.to_field_value()).parse().ok())
            .collect();

        let mut metadata = self.metadata()?;
        for (alert, value_id) in metadata.iter_mut().zip(&column.value_ids) {
            alert.incident = incidents[*value_id as usize];
        }
        Ok(metadata)
    }

    /// Returns the [`id_hash`] of each alert.
    pub(crate) fn id_hashes(&mut self) -> io::Result<Vec<u32>> {
        let bytes = self.section(self.header.lists[ID_HASHES])?;
        let (hashes, _) = bytes.as_chunks();
        Ok(hashes.iter().copied().map(u32::from_le_bytes).collect())
    }

    /// Reads the named columns and any columns that they depend on.
    pub(crate) fn part(&mut self, names: &[&str]) -> io::Result<Part> {
        let keys = self.map_cursors(|cursor| Cursor::from(cursor).key())?;
        let unloaded = self
            .header
            .columns
            .iter()
            .map(|(name, _)| (name.clone(), Vec::new()));
        let part = Part {
            keys,
            alerts: Vec::new(),
            oldest: Vec::new(),
            columns: unloaded.collect(),
        };
        self.add_columns(part, names)
    }

    /// Computes the [`ANCESTORS`] column from each alert's process chain and from output fields
    /// such as `proc.pname`.
    fn add_ancestors(&mut self, part: Part) -> io::Result<Part> {
        let fields: Vec<String> = part
            .columns
            .iter()
            .map(|(name, _)| name.clone())
            .filter(|name| is_ancestor_name_field(name))
            .collect();
        let mut part =
            self.add_columns(part, &Vec::from_iter(fields.iter().map(String::as_str)))?;
        let columns: Vec<_> = fields.iter().map(|name| part.column(name)).collect();

        // The process chains are in the alerts' `Details`, which are stored back to back.
        let details = self.section(self.header.lists[DETAILS])?;

        let mut rest = &*details;
        let mut builder = ColumnsBuilder::default();
        for row in (0..).take(part.keys.len()) {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;

            // Skip the first process in the chain, which is the alerting process itself.
            let from_fields = columns
                .iter()
                .filter_map(|column| Some(column.value(row)?.to_field_value().to_string()));
            let processes = v1::AlertProcesses::decode(details.processes)
                .unwrap_or_default()
                .processes;
            let from_processes = processes
                .iter()
                .skip(1)
                .filter_map(|process| process.command_line.split(' ').next().map(str::to_owned));
            builder.add_row();
            builder.set_strings(
                ANCESTORS,
                &from_fields.chain(from_processes).collect::<Vec<_>>(),
            );
        }

        // Discard the standard columns that the builder always emits.
        part.columns
            .extend(builder.encode().filter(|(name, _)| name == ANCESTORS));
        Ok(part)
    }

    /// Loads the named columns into `part`, skipping any that are already loaded.
    pub(crate) fn add_columns(&mut self, mut part: Part, names: &[&str]) -> io::Result<Part> {
        // A part lists all of its block's columns, starting with the standard columns in
        // `PROPERTIES`. A column is empty until it is loaded.
        if part.columns.len() < PROPERTIES.len() {
            return Err(invalid("missing column"));
        }

        // The output column refers to values in the columns that follow it, so load those as well.
        let read_all_from = if names.contains(&OUTPUT) {
            Property::Output as usize
        } else {
            usize::MAX
        };
        for (index, (name, bytes)) in part.columns.iter_mut().enumerate() {
            if bytes.is_empty() && (index >= read_all_from || names.contains(&&**name)) {
                let stored = self.header.columns.get(index);
                let (_, section) = stored.ok_or_else(|| invalid("missing column"))?;
                *bytes = self.section(*section)?;
            }
        }

        // The ancestors column is computed rather than stored.
        let needs_ancestors =
            names.contains(&ANCESTORS) && part.columns.iter().all(|(name, _)| name != ANCESTORS);
        if needs_ancestors {
            self.add_ancestors(part)
        } else {
            Ok(part)
        }
    }

    /// Returns the alerts in `rows`, which must be in ascending order.
    pub(crate) fn alerts(
        &mut self,
        rows: &[u32],
    ) -> io::Result<Vec<(ArchiveCursor, ArchiveAlert)>> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let part = self.part(&[])?;
        self.alerts_from_part(part, rows)
    }

    /// Like [`Self::alerts`], but reuses the columns that a search already loaded into `part`.
    pub(crate) fn alerts_from_part(
        &mut self,
        part: Part,
        rows: &[u32],
    ) -> io::Result<Vec<(ArchiveCursor, ArchiveAlert)>> {
        let Some(last) = rows.last() else {
            return Ok(Vec::new());
        };

        // Loading `OUTPUT` also loads the rule, hostname, tags and all output fields.
        let part = self.add_columns(part, &[OUTPUT, "source", columns::FINGERPRINT])?;
        let columns = AlertColumns::new(&part);
        let all_details = self.section(self.header.lists[DETAILS])?;
        let all_metadata = self.metadata()?;

        // Details are variable-length, so even skipped rows must be decoded.
        let mut rest = &*all_details;
        let mut selected_rows = rows.iter().peekable();
        let mut alerts = Vec::new();
        for (row, metadata) in all_metadata
            .into_iter()
            .enumerate()
            .take(*last as usize + 1)
        {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
            if selected_rows
                .next_if(|selected| **selected as usize == row)
                .is_some()
            {
                alerts.push((
                    metadata.cursor,
                    columns.archive_alert(row, metadata, &details)?,
                ));
            }
        }
        Ok(alerts)
    }
}

/// A block's columns, prepared for reassembling alerts.
struct AlertColumns<'a> {
    all: Vec<Cells<'a>>,
    /// Name and column index of each output field, sorted by name.
    fields: Vec<(Text, usize)>,
    /// The index of the [`INCIDENT`] column, if present.
    incident: Option<usize>,
}

impl<'a> AlertColumns<'a> {
    fn new(part: &'a Part) -> Self {
        let names = part.columns.iter().map(|(name, _)| name.as_str());
        let mut fields: Vec<(Text, usize)> = names
            .clone()
            .enumerate()
            .skip(PROPERTIES.len())
            .filter(|(_, name)| !is_internal_field(name))
            .map(|(index, name)| (name.into(), index))
            .collect();
        fields.sort_unstable();

        Self {
            all: part.cells(),
            fields,
            incident: names.clone().position(|name| name == INCIDENT),
        }
    }

    /// Returns a row's alert along with its outcome and other cluster metadata.
    fn archive_alert(
        &self,
        row: usize,
        metadata: AlertMetadata,
        details: &Details<'_>,
    ) -> io::Result<ArchiveAlert> {
        let fingerprint = self.text(Property::Fingerprint as usize, row);
        let incident = self.incident.map(|column| self.text(column, row));
        Ok(ArchiveAlert {
            alert_id: details.alert_id,
            received_at: metadata.cursor.received_at,
            log_index: metadata.cursor.log_index,
            log_offset: metadata.cursor.offset,
            fingerprint: fingerprint.parse().map_err(invalid)?,
            incident: incident.and_then(|id| id.parse().ok()),
            seen: details.seen,
            outcome: details.outcome.to_outcome(),
            sender: metadata.sender,
            alert: self.alert(row, metadata.priority, details).into(),
        })
    }

    /// Returns a row's alert as it was originally sent.
    fn alert(&self, row: usize, priority: Priority, details: &Details<'_>) -> Alert {
        // The block's columns are the union of its alerts' fields. An empty value means that this
        // alert doesn't have the field.
        let fields = self.fields.iter().filter_map(|(name, column)| {
            let value = self.all[*column].get(row);
            (!value.is_empty()).then(|| (name.clone(), values::field_value(value)))
        });
        let tags = if let FieldValue::List(tags) = self.value(Property::Tags as usize, row) {
            tags
        } else {
            Vec::new()
        };
        let processes = v1::AlertProcesses::decode(details.processes)
            .unwrap_or_default()
            .processes;

        Alert {
            time: Timestamp(details.time),
            rule: self.text(Property::Rule as usize, row),
            priority,
            source: self.text(Property::Source as usize, row),
            hostname: self.text(Property::Hostname as usize, row),
            // The output's time and priority prefix is stored separately.
            output: (details.output_prefix.to_owned() + &columns::message(&self.all, row)).into(),
            fields: fields.collect(),
            tags: tags.into_iter().map(into_text).collect(),
            processes: processes.into_iter().map(Into::into).collect(),
        }
    }

    fn value(&self, column: usize, row: usize) -> FieldValue {
        values::field_value(self.all[column].get(row))
    }

    fn text(&self, column: usize, row: usize) -> Text {
        into_text(self.value(column, row))
    }
}

/// Returns a value as a string, or an empty string if it isn't text.
fn into_text(value: FieldValue) -> Text {
    if let FieldValue::Text(text) = value {
        text
    } else {
        Text::default()
    }
}

fn verify_checksum(bytes: Bytes, checksum: u32) -> io::Result<Bytes> {
    if crc32fast::hash(&bytes) == checksum {
        Ok(bytes)
    } else {
        Err(invalid("checksum mismatch"))
    }
}
