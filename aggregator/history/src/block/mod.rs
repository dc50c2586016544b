//! Blocks: some thousand alerts in compressed columns. A block is what is searched, verified, lost and copied between members.
//!
//! A block consists of [`MAGIC`], length and CRC-32 of its header as little-endian `u32`, the [`Header`] in postcard, and the
//! sections that the header lists.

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
    ANCESTORS, ColumnsBuilder, INCIDENT, OUTPUT, PROPERTIES, Part, Property, is_hidden,
};
use crate::HistoryError;
use crate::record::{Cursor, Span, StoredOutcome};

/// Begins each block, so that the one after damaged bytes can be found.
pub(crate) const MAGIC: [u8; 8] = *b"\xf5TIERCEL";

/// Increase it when the content of a block changes. Up to format 5, the history was a database.
pub(crate) const FORMAT: u32 = 6;

/// Higher levels of zstd save little, because the columns have removed most repetitions.
const COMPRESSION_LEVEL: i32 = 1;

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
    /// For each alert its position; its sender, priority and size; the hash of its ID; its [`Details`].
    lists: [Section; 4],
    columns: Vec<(String, Section)>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Section {
    /// From the end of the header.
    offset: usize,
    /// The section is compressed if this is less than `raw_length`.
    length: usize,
    raw_length: usize,
    checksum: u32,
}

/// What no search tests.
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

/// Serde would write each byte of a slice separately.
fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// What the retention knows of an alert.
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

#[derive(Debug, Clone)]
pub(crate) enum Location {
    Memory(Bytes),
    /// With the offset of the block.
    File(Arc<BlockFile>, u64),
}

#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) summary: Summary,
    pub(crate) length: u64,
    location: Location,
    is_damaged: AtomicBool,
}

impl Block {
    fn encode(
        summary: Summary,
        lists: [&[u8]; 4],
        columns: impl Iterator<Item = (String, Vec<u8>)>,
    ) -> Self {
        let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL).ok();
        let mut sections = Vec::new();
        let mut add = |raw: &[u8]| {
            let compressed = compressor
                .as_mut()
                .filter(|_| raw.len() > 64)
                .and_then(|it| it.compress(raw).ok());
            let bytes = compressed
                .as_deref()
                .filter(|it| it.len() < raw.len())
                .unwrap_or(raw);
            let offset = sections.len();
            sections.extend_from_slice(bytes);
            Section {
                offset,
                length: bytes.len(),
                raw_length: raw.len(),
                checksum: crc32fast::hash(bytes),
            }
        };
        let lists = lists.map(&mut add);
        let columns = columns.map(|(name, bytes)| (name, add(&bytes))).collect();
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
            &sections,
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
        let (summary, length) = (reader.header.summary, reader.length());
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

    /// Returns `None` if the block turns out to be damaged. From then on, its span is a gap.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&mut Reader) -> io::Result<T>,
    ) -> Result<Option<T>, HistoryError> {
        let read = |mut reader: Reader| match (reader.header.summary, reader.length())
            == (self.summary, self.length)
        {
            true => read(&mut reader),
            false => Err(invalid("the file was replaced")),
        };
        let error = match Reader::open(&self.location, self.length).and_then(read) {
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
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            tracing::error!(path = %path.display(), %error, alerts = self.summary.rows, "a block of the history is damaged");
        }
        Ok(None)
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

pub(crate) fn id_hash(id: &AlertId) -> u32 {
    let lane = u64::from(id.generation.0) << 8 | u64::from(id.lane.number());
    let hash = xxh3_64_with_seed(
        &id.sequence.0.to_le_bytes(),
        xxh3_64_with_seed(&id.spool.0, lane),
    );
    u32::try_from(hash >> 32).unwrap_or_default()
}

/// Differences compress better than positions.
fn encode_cursors(cursors: &[ArchiveCursor]) -> Vec<u8> {
    let mut last = [0; 4];
    let differences = cursors.iter().map(|it| {
        let next = [it.received_at.0, it.log_index, it.offset.into(), it.number];
        let last = std::mem::replace(&mut last, next);
        std::array::from_fn(|at| next[at].wrapping_sub(last[at]).cast_signed())
    });
    postcard::to_stdvec(&differences.collect::<Vec<[i64; 4]>>()).expect("lists have a known length")
}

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
    fn open(location: &Location, length_max: u64) -> io::Result<Self> {
        let source = match location {
            Location::Memory(bytes) => Source::Memory(bytes.clone()),
            Location::File(file, offset) => Source::File(File::open(&file.path)?, *offset),
        };
        let begin = source.read(0, MAGIC.len() + 8)?;
        let [.., length, checksum] = *begin.as_chunks().0 else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let length = u32::from_le_bytes(length);
        if !begin.starts_with(&MAGIC) || u64::from(length) > length_max {
            return Err(invalid("no block begins here"));
        }
        let header = checked(
            source.read(begin.len(), length as usize)?,
            u32::from_le_bytes(checksum),
        )?;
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
        let start = begin.len() + header.len();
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

    /// Returns the whole block.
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

    /// Each search decodes all positions, so there is no list in between.
    fn map_cursors<T>(&mut self, convert: impl Fn(ArchiveCursor) -> T) -> io::Result<Vec<T>> {
        let bytes = self.section(self.header.lists[0])?;
        let (rows, mut rest) = postcard::take_from_bytes::<usize>(&bytes).map_err(invalid)?;
        let (mut last, mut converted) = ([0_u64; 4], Vec::with_capacity(rows.min(ROWS_MAX)));
        for _ in 0..rows {
            let difference: [i64; 4];
            (difference, rest) = match rest {
                // The next alert of the same log entry, as most are in a flood. Postcard doubles positive numbers.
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

    pub(crate) fn entries(&mut self) -> io::Result<Vec<Entry>> {
        let (senders, usage): (Vec<Sender>, Vec<(usize, Priority, u64)>) =
            postcard::from_bytes(&self.section(self.header.lists[1])?).map_err(invalid)?;
        let entry = |(cursor, (sender, priority, size)): (_, (usize, _, _))| {
            Ok(Entry {
                cursor,
                sender: senders
                    .get(sender)
                    .ok_or_else(|| invalid("no sender"))?
                    .clone(),
                priority,
                size,
            })
        };
        self.cursors()?.into_iter().zip(usage).map(entry).collect()
    }

    /// Returns the [`id_hash`] of each alert.
    pub(crate) fn id_hashes(&mut self) -> io::Result<Vec<u32>> {
        Ok(self
            .section(self.header.lists[2])?
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u32::from_le_bytes)
            .collect())
    }

    /// Reads these columns, and those that they refer to.
    pub(crate) fn part(&mut self, names: &[&str]) -> io::Result<Part> {
        let keys = self.map_cursors(|cursor| Cursor::from(cursor).key())?;
        let columns = self
            .header
            .columns
            .iter()
            .map(|(name, _)| (name.clone(), Vec::new()))
            .collect();
        self.add_columns(
            Part {
                keys,
                alerts: Vec::new(),
                oldest: Vec::new(),
                columns,
            },
            names,
        )
    }

    fn add_ancestors(&mut self, part: Part) -> io::Result<Part> {
        let fields: Vec<String> = part
            .columns
            .iter()
            .map(|(name, _)| name.clone())
            .filter(|it| names_ancestor(it))
            .collect();
        let mut part =
            self.add_columns(part, &Vec::from_iter(fields.iter().map(String::as_str)))?;
        let columns: Vec<_> = fields.iter().map(|name| part.column(name)).collect();
        let details = self.section(self.header.lists[3])?;
        let (mut rest, mut builder) = (&*details, ColumnsBuilder::default());
        for row in (0..).take(part.keys.len()) {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
            let printed = columns
                .iter()
                .filter_map(|column| Some(column.value(row)?.to_field_value().to_string()));
            let processes = v1::AlertProcesses::decode(details.processes)
                .unwrap_or_default()
                .processes;
            let started_by = processes
                .iter()
                .skip(1)
                .filter_map(|it| it.command_line.split(' ').next().map(str::to_owned));
            builder.add_row();
            builder.set_texts(ANCESTORS, &printed.chain(started_by).collect::<Vec<_>>());
        }
        part.columns
            .extend(builder.encode().filter(|(name, _)| name == ANCESTORS));
        Ok(part)
    }

    /// Reads those of the columns that the part lacks.
    pub(crate) fn add_columns(&mut self, mut part: Part, names: &[&str]) -> io::Result<Part> {
        if part.columns.len() < PROPERTIES.len() {
            return Err(invalid("no column"));
        }
        let first_text = if names.contains(&OUTPUT) {
            Property::Output as usize
        } else {
            usize::MAX
        };
        for (index, (name, bytes)) in part.columns.iter_mut().enumerate() {
            if bytes.is_empty() && (index >= first_text || names.contains(&&**name)) {
                *bytes = self.section(
                    self.header
                        .columns
                        .get(index)
                        .ok_or_else(|| invalid("no column"))?
                        .1,
                )?;
            }
        }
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

    /// The same, without reading the columns again that a search has read of this block.
    pub(crate) fn alerts_of(
        &mut self,
        part: Part,
        rows: &[u32],
    ) -> io::Result<Vec<(ArchiveCursor, ArchiveAlert)>> {
        let Some(last) = rows.last() else {
            return Ok(Vec::new());
        };
        let part = self.add_columns(part, &[OUTPUT, "source", columns::FINGERPRINT])?;
        let columns = part.cells();
        let mut fields: Vec<(Text, _)> = part
            .columns
            .iter()
            .map(|(name, _)| name.as_str().into())
            .zip(&columns)
            .collect();
        fields.drain(..PROPERTIES.len());
        let incidents = fields
            .iter()
            .find(|(name, _)| **name == *INCIDENT)
            .map(|(_, cells)| *cells);
        fields.retain(|(name, _)| !is_hidden(name));
        fields.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        let details = self.section(self.header.lists[3])?;
        let (mut rest, mut rows, mut alerts) = (&*details, rows.iter().peekable(), Vec::new());
        for (
            row,
            Entry {
                cursor,
                sender,
                priority,
                ..
            },
        ) in self
            .entries()?
            .into_iter()
            .enumerate()
            .take(*last as usize + 1)
        {
            let details: Details<'_>;
            (details, rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
            if rows.next_if(|wanted| **wanted as usize == row).is_none() {
                continue;
            }
            let property =
                |property: Property| values::field_value(columns[property as usize].get(row));
            let text = |value| {
                if let FieldValue::Text(text) = value {
                    text
                } else {
                    Text::default()
                }
            };
            let tags = if let FieldValue::List(tags) = property(Property::Tags) {
                tags
            } else {
                Vec::new()
            };
            let fields = fields
                .iter()
                .map(|(name, cells)| (name, cells.get(row)))
                .filter(|(_, it)| !it.is_empty());
            let processes = v1::AlertProcesses::decode(details.processes)
                .unwrap_or_default()
                .processes;
            let alert = Alert {
                time: Timestamp(details.time),
                rule: text(property(Property::Rule)),
                priority,
                source: text(property(Property::Source)),
                hostname: text(property(Property::Hostname)),
                output: (details.output_start.to_owned() + &columns::message(&columns, row)).into(),
                fields: fields
                    .map(|(name, value)| (name.clone(), values::field_value(value)))
                    .collect(),
                tags: tags.into_iter().map(text).collect(),
                processes: processes.into_iter().map(Into::into).collect(),
            };
            let fingerprint = text(property(Property::Fingerprint))
                .parse()
                .map_err(invalid)?;
            let alert = ArchiveAlert {
                alert_id: details.alert_id,
                received_at: cursor.received_at,
                log_index: cursor.log_index,
                log_offset: cursor.offset,
                fingerprint,
                incident: incidents
                    .and_then(|cells| text(values::field_value(cells.get(row))).parse().ok()),
                seen: details.seen,
                outcome: details.outcome.to_outcome(),
                sender,
                alert: alert.into(),
            };
            alerts.push((cursor, alert));
        }
        Ok(alerts)
    }
}

fn checked(bytes: Bytes, checksum: u32) -> io::Result<Bytes> {
    if crc32fast::hash(&bytes) == checksum {
        Ok(bytes)
    } else {
        Err(invalid("wrong checksum"))
    }
}
