//! Converts a history of format 5: a database with the newest alerts, and with the index of uncompressed segments.

use std::error::Error;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use serde::Deserialize;
use tiercel_proto::AlertId;
use tiercel_state::{ArchiveCursor, Sender, UnixMillis, rfc3339};

use crate::HistoryError;
use crate::block::BlockWriter;
use crate::record::{Key, Row, Span, StoredOutcome};
use crate::segment::Segments;
use crate::series::{self, SeriesTable};

const FILE_NAME: &str = "history.redb";
const FORMAT: u64 = 5;

/// The rows of a block, or their offset and length in a segment.
const BLOCKS: TableDefinition<'_, Key, (u64, u64, &[u8])> = TableDefinition::new("blocks");
/// By the key of their first block. A value begins with the number in the file name.
const SEGMENTS: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("segments");
const SERIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("series");
const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");

#[derive(Deserialize)]
struct OldRow<'a> {
    key: Key,
    number: u64,
    alert_id: AlertId,
    fingerprint: u128,
    seen: u64,
    /// Priority, rule, host name and source, which the body has too.
    #[serde(borrow)]
    _labels: (u8, &'a str, &'a str, &'a str),
    sender: Sender,
    outcome: StoredOutcome<'a>,
    body: Bytes,
    processes: Bytes,
}

/// Moves the alerts of an old history in `data_dir` to the segments. After a crash, the next start continues.
pub(crate) fn convert(data_dir: &Path, segments: &Segments) -> Result<(), HistoryError> {
    let path = data_dir.join(FILE_NAME);
    if !path.exists() {
        return Ok(());
    }
    let entries = fs::read_dir(&segments.directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let files: Vec<PathBuf> = entries
        .filter(|path| path.extension().is_some_and(|it| it == "segment"))
        .collect();
    tracing::info!(path = %path.display(), "converting the history of an earlier release");
    let bytes: u64 = files
        .iter()
        .chain([&path])
        .filter_map(|path| Some(path.metadata().ok()?.len()))
        .sum();
    // The old format does not say why an alert is missing. In a history that is far from full, it was not evicted.
    read(&path, segments, bytes < segments.retention.bytes_max / 2).map_err(|error| match error
        .downcast()
    {
        Ok(error) => *error,
        Err(error) => HistoryError::Conversion {
            path: path.clone(),
            reason: error.to_string(),
        },
    })?;
    files
        .iter()
        .chain([&path])
        .try_for_each(|path| fs::remove_file(path).map_err(|it| HistoryError::file(path, it)))
}

fn read(path: &Path, segments: &Segments, has_gaps: bool) -> Result<(), Box<dyn Error>> {
    // Without the check, the library panics when it reads a damaged page.
    let database = Database::builder()
        .set_cache_size(16 << 20)
        .set_check_integrity_on_open(true)
        .open(path)?;
    let transaction = database.begin_read()?;
    let format = transaction
        .open_table(META)?
        .get("format")?
        .map_or(0, |format| format.value());
    if format != FORMAT {
        return Err(format!(
            "it has format {format}, but this release reads format {FORMAT} and later"
        )
        .into());
    }
    let index = transaction.open_table(SEGMENTS)?;
    let writer = BlockWriter::new(ArchiveCursor::default(), segments.retention.block_bytes());
    let mut converter = Converter {
        writer,
        has_gaps,
        follows_damage: false,
    };
    let blocks = transaction.open_table(BLOCKS)?;
    let next_keys = blocks
        .iter()?
        .skip(1)
        .map(|block| block.map(|(key, _)| key.value()));
    for (block, next_key) in blocks.iter()?.zip(next_keys.chain([Ok((u64::MAX, 0, 0))])) {
        let (key, block) = block?;
        let (offset, length, bytes) = block.value();
        let mut bytes = bytes.to_vec();
        if let Some((_, info)) = index
            .range(..=key.value())?
            .next_back()
            .transpose()?
            .filter(|_| bytes.is_empty())
        {
            let path = segments.directory.join(format!(
                "{}.segment",
                postcard::take_from_bytes::<u64>(info.value())?.0
            ));
            bytes.resize(length.try_into()?, 0);
            if let Err(error) =
                File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, offset))
            {
                crate::block::is_damage(&error)
                    .then_some(())
                    .ok_or_else(|| HistoryError::file(&path, error))?;
                bytes.clear();
            }
        }
        if converter
            .add_block(&bytes, key.value()..next_key?)
            .is_none()
        {
            let received_at = rfc3339(UnixMillis(key.value().0));
            tracing::error!(
                received_at,
                "a block of the old history is damaged, its alerts are a gap"
            );
            converter.follows_damage = true;
        }
        let blocks = &mut converter.writer.blocks;
        if blocks.iter().map(|block| block.length).sum::<u64>()
            >= segments.retention.segment_bytes()
        {
            segments.insert(&std::mem::take(blocks), &[])?;
        }
    }
    converter.writer.finish_block();
    segments.insert(&converter.writer.blocks, &[])?;
    let mut series = SeriesTable::default();
    for entry in transaction.open_table(SERIES)?.iter()? {
        let (labels, count) = entry?;
        series.counts.insert(
            postcard::from_bytes(labels.value())?,
            postcard::from_bytes(count.value())?,
        );
    }
    Ok(segments.write_file(
        &segments.directory.join(series::FILE_NAME),
        [&*series.encode()],
    )?)
}

struct Converter {
    writer: BlockWriter,
    /// Whether absent alerts are gaps, and were not evicted.
    has_gaps: bool,
    /// Whether those before the next alert are a gap in any case.
    follows_damage: bool,
}

impl Converter {
    /// Returns `None` if the block is damaged. The old format has no checksums, so only what is impossible is noticed.
    fn add_block(&mut self, mut bytes: &[u8], keys: Range<Key>) -> Option<()> {
        loop {
            let row;
            (row, bytes) = postcard::take_from_bytes::<OldRow<'_>>(bytes).ok()?;
            let OldRow {
                key,
                number,
                alert_id,
                fingerprint,
                seen,
                sender,
                body,
                processes,
                ..
            } = row;
            let cursor = ArchiveCursor {
                received_at: UnixMillis(key.0),
                log_index: key.1,
                offset: key.2,
                number,
            };
            let outcome = row.outcome.to_outcome();
            let row = Row {
                cursor,
                alert_id,
                fingerprint,
                incident: None,
                seen,
                sender,
                outcome,
                body,
                processes,
            };
            let last = self.writer.span();
            if !keys.contains(&key) || cursor <= last.through {
                return None;
            }
            let is_gap = std::mem::take(&mut self.follows_damage) || self.has_gaps;
            if last == Span::default() || (is_gap && row.before().number != last.through.number) {
                self.writer.jump_to(row.before());
            }
            self.writer.push(&row);
            if bytes.is_empty() {
                return Some(());
            }
        }
    }
}
