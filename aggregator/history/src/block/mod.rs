//! Blocks: some thousand alerts in compressed columns. A block is what is searched, verified, lost
//! and copied between members.
//!
//! A block consists of [`MAGIC`], length and CRC-32 of its header as little-endian `u32`, the
//! [`Header`] in postcard, and the sections that the header lists.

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
use tiercel_detection::search::names_ancestor;
use tiercel_proto::{AlertId, v1};
use tiercel_state::{ArchiveAlert, ArchiveCursor, Sender, UnixMillis};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::builder::{BYTES_MAX, BlockWriter, ROWS_MAX};
use self::columns::{
    ANCESTORS, Cells, ColumnsBuilder, INCIDENT, OUTPUT, PROPERTIES, Part, Property, is_hidden,
};
use crate::HistoryError;
use crate::record::{Cursor, Span, StoredOutcome};

/// Begins each block, so that the next block can be found after damaged bytes.
pub(crate) const MAGIC: [u8; 8] = *b"\xf5TIERCEL";

/// The format of blocks. Raise it when the content of a block changes.
pub(crate) const FORMAT: u32 = 6;

/// Higher levels of zstd save little, because the columns have removed most repetitions.
const COMPRESSION_LEVEL: i32 = 1;

/// Shorter sections are stored without compression.
const UNCOMPRESSED_BYTES_MAX: usize = 64;

// Indexes into `Header::lists`. Each list has one item for each alert.
/// The position of the alert.
const CURSORS: usize = 0;
/// Its sender, priority and size.
const USAGE: usize = 1;
/// The hash of its ID.
const ID_HASHES: usize = 2;
/// Its [`Details`].
const DETAILS: usize = 3;

/// What is kept in memory of each block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The block has all alerts of this span, except those that the retention has removed.
    pub(crate) span: Span,
    pub(crate) rows: u64,
    /// The oldest and the newest alert.
    pub(crate) ends: Option<(ArchiveCursor, ArchiveCursor)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    format: u32,
    summary: Summary,
    /// The lists [`CURSORS`], [`USAGE`], [`ID_HASHES`] and [`DETAILS`].
    lists: [Section; 4],
    columns: Vec<(String, Section)>,
}

/// Where a list or a column is in a block.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Section {
    /// The offset from the end of the header.
    offset: usize,
    /// The section is compressed if this is less than `raw_length`.
    length: usize,
    raw_length: usize,
    checksum: u32,
}

/// The parts of an alert that no search tests, and that therefore have no column.
#[derive(Debug, Serialize, Deserialize)]
struct Details<'a> {
    alert_id: AlertId,
    seen: u64,
    time: u64,
    /// Time and priority before the message.
    output_start: &'a str,
    #[serde(borrow)]
    outcome: StoredOutcome<'a>,
    /// An encoded [`v1::AlertProcesses`].
    #[serde(serialize_with = "as_bytes")]
    processes: &'a [u8],
}

/// Writes a slice at once. By default, Serde would write each byte separately.
fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// What the retention needs to know of an alert to decide whether it is kept.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) cursor: ArchiveCursor,
    pub(crate) sender: Sender,
    pub(crate) priority: Priority,
    /// Bytes before compression.
    pub(crate) size: u64,
}

/// A file of blocks. Once it is obsolete, it is deleted as soon as no search uses it.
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

/// Where the bytes of a block are.
#[derive(Debug, Clone)]
pub(crate) enum Location {
    Memory(Bytes),
    /// A file, and the offset of the block in it.
    File(Arc<BlockFile>, u64),
}

/// A handle to a block. Its alerts are read on demand, with [`Block::read`].
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) summary: Summary,
    pub(crate) length: u64,
    location: Location,
    is_damaged: AtomicBool,
}

impl Block {
    /// Creates a block in memory: magic bytes, length and checksum of the header, the header, and
    /// then a compressed section for each list and each column.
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
            format: FORMAT,
            summary,
            lists,
            columns,
        };
        let header = postcard::to_stdvec(&header).expect("lists have a known length");
        let length = u32::try_from(header.len()).expect("a block has a few megabytes");

        let bytes = [
            &MAGIC[..],
            &length.to_le_bytes(),
            &crc32fast::hash(&header).to_le_bytes(),
            &header,
            &sections.bytes,
        ]
        .concat();
        Self::at(summary, bytes.len() as u64, Location::Memory(bytes.into()))
    }

    pub(crate) fn at(summary: Summary, length: u64, location: Location) -> Self {
        Self {
            summary,
            length,
            location,
            is_damaged: AtomicBool::new(false),
        }
    }

    /// Reads the header of a block that has at most `length_max` bytes.
    pub(crate) fn open(location: Location, length_max: u64) -> io::Result<Self> {
        let reader = Reader::open(&location, length_max)?;
        let summary = reader.header.summary;
        let length = reader.length();
        if length > length_max {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(Self::at(summary, length, location))
    }

    /// Verifies a block from another member.
    pub(crate) fn decode(bytes: Bytes) -> io::Result<Self> {
        let reader = Reader::open(&Location::Memory(bytes.clone()), bytes.len() as u64)?;
        Ok(Self::at(
            reader.header.summary,
            reader.length(),
            Location::Memory(reader.verify()?),
        ))
    }

    pub(crate) fn span(&self) -> Span {
        self.summary.span
    }

    /// Whether the retention has removed none of its alerts.
    pub(crate) fn is_complete(&self) -> bool {
        self.summary.rows == self.span().alerts()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Opens the block and calls `read`. Returns `None` if the block turns out to be damaged. From
    /// then on, its span is a gap.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&mut Reader) -> io::Result<T>,
    ) -> Result<Option<T>, HistoryError> {
        let result = Reader::open(&self.location, self.length).and_then(|mut reader| {
            // The block on disk must still be the one whose summary and length are in memory.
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
        if !is_damage(&error) {
            return Err(HistoryError::file(&path, error));
        }

        // The block is marked as damaged, and the damage is logged only the first time.
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            tracing::error!(path = %path.display(), %error, alerts = self.summary.rows, "a block of the history is damaged");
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
    /// Appends a section, compressed if that makes it smaller.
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

/// Whether an error means that the data is lost, unlike too many open files, for example.
pub(crate) fn is_damage(error: &io::Error) -> bool {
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

/// Returns a short hash of an ID, by which an alert is found without decoding its block.
pub(crate) fn id_hash(id: &AlertId) -> u32 {
    let lane = u64::from(id.generation.0) << 8 | u64::from(id.lane.number());
    let hash = xxh3_64_with_seed(
        &id.sequence.0.to_le_bytes(),
        xxh3_64_with_seed(&id.spool.0, lane),
    );
    u32::try_from(hash >> 32).unwrap_or_default()
}

/// Encodes each position as its difference from the previous one, which compresses better.
fn encode_cursors(cursors: &[ArchiveCursor]) -> Vec<u8> {
    let mut last = [0; 4];
    let differences = cursors.iter().map(|cursor| {
        let next = [
            cursor.received_at.0,
            cursor.log_index,
            cursor.offset.into(),
            cursor.number,
        ];
        let last = std::mem::replace(&mut last, next);
        std::array::from_fn(|at| next[at].wrapping_sub(last[at]).cast_signed())
    });
    postcard::to_stdvec(&differences.collect::<Vec<[i64; 4]>>()).expect("lists have a known length")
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

/// Reads the sections of a block. Everything that it returns has matched its checksum.
pub(crate) struct Reader {
    source: Source,
    header: Header,
    /// Where the header ends.
    start: usize,
    decompressor: zstd::bulk::Decompressor<'static>,
}

impl Reader {
    /// Opens a block, and reads and verifies its header. A header longer than `length_max` is
    /// damaged.
    fn open(location: &Location, length_max: u64) -> io::Result<Self> {
        let source = match location {
            Location::Memory(bytes) => Source::Memory(bytes.clone()),
            Location::File(file, offset) => Source::File(File::open(&file.path)?, *offset),
        };

        // The magic bytes are followed by length and checksum of the header, with four bytes each.
        let prefix = source.read(0, MAGIC.len() + 8)?;
        let [.., length, checksum] = *prefix.as_chunks::<4>().0 else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let length = u32::from_le_bytes(length);
        if !prefix.starts_with(&MAGIC) || u64::from(length) > length_max {
            return Err(invalid("no block begins here"));
        }

        let header = checked(
            source.read(prefix.len(), length as usize)?,
            u32::from_le_bytes(checksum),
        )?;

        // The format comes first in the header, because the layout of the rest depends on it.
        let (format, _) = postcard::take_from_bytes::<u32>(&header).map_err(invalid)?;
        if format != FORMAT {
            let hint = if format > FORMAT {
                "install a newer release"
            } else {
                "move the directory away to start without these alerts"
            };
            let text =
                format!("it has format {format}, but this release reads format {FORMAT}; {hint}");
            return Err(io::Error::other(text));
        }

        let start = prefix.len() + header.len();
        let header = postcard::from_bytes(&header).map_err(invalid)?;
        Ok(Self {
            source,
            header,
            start,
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
        (self.start + self.sections().map(|section| section.length).sum::<usize>()) as u64
    }

    /// Verifies the checksums of all sections, and returns the bytes of the whole block.
    pub(crate) fn verify(&self) -> io::Result<Bytes> {
        let bytes = self
            .source
            .read(0, usize::try_from(self.length()).map_err(invalid)?)?;
        let copy = Source::Memory(bytes.clone());
        for section in self.sections() {
            checked(
                copy.read(self.start + section.offset, section.length)?,
                section.checksum,
            )?;
        }
        Ok(bytes)
    }

    /// Reads, verifies and decompresses a section.
    fn section(&mut self, section: Section) -> io::Result<Vec<u8>> {
        let bytes = checked(
            self.source
                .read(self.start + section.offset, section.length)?,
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

    /// Decodes the positions of all alerts of the block, and returns the result of `convert` for
    /// each. Every search does this, so the positions are not collected in a list first.
    fn map_cursors<T>(&mut self, convert: impl Fn(ArchiveCursor) -> T) -> io::Result<Vec<T>> {
        let bytes = self.section(self.header.lists[CURSORS])?;
        let (rows, mut rest) = postcard::take_from_bytes::<usize>(&bytes).map_err(invalid)?;

        // A position is four numbers, each stored as the difference from the previous position:
        // the time, the log index, the offset within the log entry, and the number of the alert.
        let mut last = [0_u64; 4];
        let mut converted = Vec::with_capacity(rows.min(ROWS_MAX));
        for _ in 0..rows {
            let difference: [i64; 4];
            (difference, rest) = match rest {
                // A shortcut for the next alert of the same log entry, the usual case in a flood.
                // Postcard writes the signed number 1 as the byte 2.
                [0, 0, 2, 2, later @ ..] => ([0, 0, 1, 1], later),
                _ => postcard::take_from_bytes(rest).map_err(invalid)?,
            };
            last = std::array::from_fn(|at| last[at].wrapping_add_signed(difference[at]));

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

    /// Returns position, sender, priority and size of each alert.
    pub(crate) fn entries(&mut self) -> io::Result<Vec<Entry>> {
        let bytes = self.section(self.header.lists[USAGE])?;
        let (senders, usage): (Vec<Sender>, Vec<(usize, Priority, u64)>) =
            postcard::from_bytes(&bytes).map_err(invalid)?;

        let rows = self.cursors()?.into_iter().zip(usage);
        rows.map(|(cursor, (sender, priority, size))| {
            let sender = senders.get(sender).ok_or_else(|| invalid("no sender"))?;
            Ok(Entry {
                cursor,
                sender: sender.clone(),
                priority,
                size,
            })
        })
        .collect()
    }

    /// Returns the [`id_hash`] of each alert.
    pub(crate) fn id_hashes(&mut self) -> io::Result<Vec<u32>> {
        let bytes = self.section(self.header.lists[ID_HASHES])?;
        let (hashes, _) = bytes.as_chunks();
        Ok(hashes.iter().copied().map(u32::from_le_bytes).collect())
    }

    /// Reads the columns with these names, and the columns that they refer to.
    pub(crate) fn part(&mut self, names: &[&str]) -> io::Result<Part> {
        let keys = self.map_cursors(|cursor| Cursor::from(cursor).key())?;
        let unread = self
            .header
            .columns
            .iter()
            .map(|(name, _)| (name.clone(), Vec::new()));
        let part = Part {
            keys,
            alerts: Vec::new(),
            oldest: Vec::new(),
            columns: unread.collect(),
        };
        self.add_columns(part, names)
    }

    /// Computes the column [`ANCESTORS`], from output fields such as `proc.pname` and from the
    /// processes of each alert.
    fn add_ancestors(&mut self, part: Part) -> io::Result<Part> {
        let fields: Vec<String> = part
            .columns
            .iter()
            .map(|(name, _)| name.clone())
            .filter(|name| names_ancestor(name))
            .collect();
        let mut part =
            self.add_columns(part, &Vec::from_iter(fields.iter().map(String::as_str)))?;
        let columns: Vec<_> = fields.iter().map(|name| part.column(name)).collect();

        // The details of all alerts are stored one after another. They include the processes.
        let details = self.section(self.header.lists[DETAILS])?;

        let mut rest = &*details;
        let mut builder = ColumnsBuilder::default();
        for row in (0..).take(part.keys.len()) {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;

            // Ancestors come from the output fields and from the process chain. The first process
            // of the chain is skipped, because it is the alert's own process.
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
            builder.set_texts(
                ANCESTORS,
                &from_fields.chain(from_processes).collect::<Vec<_>>(),
            );
        }

        // The builder also encodes the columns that every block has, which are not needed here.
        part.columns
            .extend(builder.encode().filter(|(name, _)| name == ANCESTORS));
        Ok(part)
    }

    /// Reads the columns with these names into the part, unless it already has them.
    pub(crate) fn add_columns(&mut self, mut part: Part, names: &[&str]) -> io::Result<Part> {
        // A part lists all columns of its block, beginning with the properties that every block
        // has. The bytes of a column are empty until it is read.
        if part.columns.len() < PROPERTIES.len() {
            return Err(invalid("no column"));
        }

        // A message refers to the values of output fields, so it needs all later columns too.
        let read_all_from = if names.contains(&OUTPUT) {
            Property::Output as usize
        } else {
            usize::MAX
        };
        for (index, (name, bytes)) in part.columns.iter_mut().enumerate() {
            if bytes.is_empty() && (index >= read_all_from || names.contains(&&**name)) {
                let stored = self.header.columns.get(index);
                let (_, section) = stored.ok_or_else(|| invalid("no column"))?;
                *bytes = self.section(*section)?;
            }
        }

        // The column of ancestors is not stored, but computed from other columns.
        let lacks_ancestors =
            names.contains(&ANCESTORS) && part.columns.iter().all(|(name, _)| name != ANCESTORS);
        if lacks_ancestors {
            self.add_ancestors(part)
        } else {
            Ok(part)
        }
    }

    /// Returns the alerts in these rows, which are in ascending order.
    pub(crate) fn alerts(
        &mut self,
        rows: &[u32],
    ) -> io::Result<Vec<(ArchiveCursor, ArchiveAlert)>> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let part = self.part(&[])?;
        self.alerts_of(part, rows)
    }

    /// Returns the alerts in `rows`, which must be in ascending order. Unlike [`Self::alerts`], it
    /// reuses `part`, the columns that a search has already read of this block.
    pub(crate) fn alerts_of(
        &mut self,
        part: Part,
        rows: &[u32],
    ) -> io::Result<Vec<(ArchiveCursor, ArchiveAlert)>> {
        let Some(last) = rows.last() else {
            return Ok(Vec::new());
        };

        // Reading `OUTPUT` also reads rule, host name, tags and all output fields.
        let part = self.add_columns(part, &[OUTPUT, "source", columns::FINGERPRINT])?;
        let columns = AlertColumns::new(&part);
        let all_details = self.section(self.header.lists[DETAILS])?;
        let entries = self.entries()?;

        // The details have variable length, so those of unwanted rows must be decoded to skip them.
        let mut rest = &*all_details;
        let mut wanted_rows = rows.iter().peekable();
        let mut alerts = Vec::new();
        for (row, entry) in entries.into_iter().enumerate().take(*last as usize + 1) {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
            if wanted_rows
                .next_if(|wanted| **wanted as usize == row)
                .is_some()
            {
                alerts.push((entry.cursor, columns.archive_alert(row, entry, &details)?));
            }
        }
        Ok(alerts)
    }
}

/// The columns of a block, prepared for putting whole alerts together again.
struct AlertColumns<'a> {
    all: Vec<Cells<'a>>,
    /// Name and column index of each output field, sorted by name.
    fields: Vec<(Text, usize)>,
    /// The index of the column [`INCIDENT`], if the block has it.
    incident: Option<usize>,
}

impl<'a> AlertColumns<'a> {
    fn new(part: &'a Part) -> Self {
        let names = part.columns.iter().map(|(name, _)| name.as_str());
        let mut fields: Vec<(Text, usize)> = names
            .clone()
            .enumerate()
            .skip(PROPERTIES.len())
            .filter(|(_, name)| !is_hidden(name))
            .map(|(index, name)| (name.into(), index))
            .collect();
        fields.sort_unstable();

        Self {
            all: part.cells(),
            fields,
            incident: names.clone().position(|name| name == INCIDENT),
        }
    }

    /// Returns the alert in a row, with what the cluster has decided about it.
    fn archive_alert(
        &self,
        row: usize,
        entry: Entry,
        details: &Details<'_>,
    ) -> io::Result<ArchiveAlert> {
        let fingerprint = self.text(Property::Fingerprint as usize, row);
        let incident = self.incident.map(|column| self.text(column, row));
        Ok(ArchiveAlert {
            alert_id: details.alert_id,
            received_at: entry.cursor.received_at,
            log_index: entry.cursor.log_index,
            log_offset: entry.cursor.offset,
            fingerprint: fingerprint.parse().map_err(invalid)?,
            incident: incident.and_then(|id| id.parse().ok()),
            seen: details.seen,
            outcome: details.outcome.to_outcome(),
            sender: entry.sender,
            alert: self.alert(row, entry.priority, details).into(),
        })
    }

    /// Returns the alert in a row as it was sent.
    fn alert(&self, row: usize, priority: Priority, details: &Details<'_>) -> Alert {
        // The block has a column for each field of any of its alerts. An empty value means that
        // this alert lacks the field.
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
            // The time and the priority at the start of the output are stored apart from the rest.
            output: (details.output_start.to_owned() + &columns::message(&self.all, row)).into(),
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

/// Returns the text of a value, or an empty text if the value is of another type.
fn into_text(value: FieldValue) -> Text {
    if let FieldValue::Text(text) = value {
        text
    } else {
        Text::default()
    }
}

fn checked(bytes: Bytes, checksum: u32) -> io::Result<Bytes> {
    if crc32fast::hash(&bytes) == checksum {
        Ok(bytes)
    } else {
        Err(invalid("wrong checksum"))
    }
}
