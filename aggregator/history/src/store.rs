//! The history of one node: segments, and the newest alerts in memory. These need no file, because the Raft log has them
//! until the next snapshot, which waits for a segment.

use std::path::Path;
use std::sync::{Arc, Mutex};

use tiercel_state::{ArchiveCursor, UnixMillis};

use crate::block::{Block, BlockWriter};
use crate::cache::AlertCache;
use crate::queue::Queue;
use crate::record::{Cursor, Row, Span};
use crate::segment::Segments;
use crate::series::{self, SeriesTable};
use crate::trim::Removed;
use crate::{DIRECTORY, HistoryError, HistoryStats, Retention, lock};

/// Totals of the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of alerts.
    pub records: u64,
    /// Size of all files. The newest alerts are in none yet.
    pub bytes: u64,
    /// Position of the newest alert.
    pub head: Option<Cursor>,
    /// Alerts in gaps.
    pub missing: u64,
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) segments: Segments,
    /// The alerts that are in no segment yet.
    recent: Mutex<BlockWriter>,
    pub(crate) queue: Queue,
    pub(crate) cache: Mutex<AlertCache>,
    pub(crate) series: Mutex<SeriesTable>,
    pub(crate) stats: Mutex<HistoryStats>,
}

impl Store {
    pub(crate) fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let segments = Segments::open(&data_dir.join(DIRECTORY), retention)?;
        let head = segments
            .list()
            .last()
            .map(|segment| segment.span.through)
            .unwrap_or_default();
        let store = Self {
            recent: Mutex::new(BlockWriter::new(head, retention.block_bytes())),
            queue: Queue::new(head, Arc::clone(&segments.progress_at)),
            series: Mutex::new(SeriesTable::read(
                &segments.directory.join(series::FILE_NAME),
            )),
            cache: Mutex::default(),
            stats: Mutex::default(),
            segments,
        };
        store.update_totals();
        Ok(store)
    }

    /// Adds the next alerts, and returns the number of those that are missing before them.
    pub(crate) fn append(&self, rows: &[Row]) -> u64 {
        let mut recent = lock(&self.recent);
        let mut skipped = 0;
        let alerts = rows.iter().filter_map(|row| {
            if recent.span() == Span::default()
                || row.before().number > recent.span().through.number
            {
                skipped += row.before().number - recent.span().through.number;
                recent.jump_to(row.before());
            }
            Some((row.cursor, recent.push(row)?))
        });
        let alerts: Vec<_> = alerts.collect();
        drop(recent);
        lock(&self.series).count(&alerts);
        skipped
    }

    /// Continues after this position, and returns the number of alerts that are missing up to there.
    pub(crate) fn skip_to(&self, latest: ArchiveCursor) -> u64 {
        let mut recent = lock(&self.recent);
        let skipped = Span {
            after: recent.span().through,
            through: latest,
        };
        if skipped.after < latest && skipped.after.number < latest.number {
            recent.jump_to(latest);
            return skipped.alerts();
        }
        // The cluster was restored from a backup that is older than the history, and uses these numbers again.
        if skipped.after < latest && skipped.after.number > latest.number {
            recent.extend_to(latest);
        }
        0
    }

    /// Moves the recent alerts to a segment if there are enough, or in any case if `must_flush` is set. Only the writer
    /// calls it.
    pub(crate) fn write(&self, must_flush: bool, now: UnixMillis) -> Result<(), HistoryError> {
        let retention = &self.segments.retention;
        let mut recent = lock(&self.recent);
        let oldest = recent
            .blocks
            .iter()
            .find_map(|block| block.summary.ends)
            .map(|(oldest, _)| oldest);
        let oldest = oldest.or(recent.cursors().first().copied());
        if must_flush || oldest.is_some_and(|oldest| retention.is_overdue(oldest.received_at, now))
        {
            recent.finish_block();
        } else if recent.blocks.iter().map(|block| block.length).sum::<u64>()
            < retention.segment_bytes()
        {
            return Ok(());
        }
        let blocks = recent.blocks.clone();
        drop(recent);
        if blocks.is_empty() {
            return Ok(());
        }
        // First the counts: alerts in a segment are not counted again after a crash.
        let series = lock(&self.series).encode();
        self.segments
            .write_file(&self.segments.directory.join(series::FILE_NAME), [&*series])?;
        let _changing = lock(&self.segments.changing);
        self.segments.replace(&[], &blocks)?;
        lock(&self.recent).blocks.clear();
        Ok(())
    }

    pub(crate) fn trim(&self, now: UnixMillis) -> Result<Removed, HistoryError> {
        let series_bytes = lock(&self.series).file_bytes;
        let removed = self.segments.trim(now, 2 * series_bytes)?;
        let mut stats = lock(&self.stats);
        stats.expired_records += removed.expired;
        stats.evicted_records += removed.evicted;
        stats.top_sender = removed.top_sender.clone().or(stats.top_sender.take());
        Ok(removed)
    }

    /// Adds the alerts of these blocks that lie in gaps.
    pub(crate) fn fill_gaps(&self, blocks: &[Arc<Block>]) -> Result<(), HistoryError> {
        let recent = lock(&self.recent);
        let later = Span {
            after: recent.span().after,
            through: Span::ALL.through,
        };
        let reserved: Vec<_> = recent
            .blocks
            .iter()
            .map(|block| block.span())
            .chain([later])
            .collect();
        drop(recent);
        self.segments.insert(blocks, &reserved)?;
        self.trim(std::time::SystemTime::now().into())?;
        self.update_totals();
        Ok(())
    }

    /// Returns all blocks, oldest first. There is at least one. Their files are not deleted while they are used.
    pub(crate) fn blocks(&self) -> Vec<Arc<Block>> {
        let mut recent = lock(&self.recent);
        let open = recent.open_block();
        let mut blocks = self.finished_blocks(&recent);
        blocks.push(open);
        blocks
    }

    fn finished_blocks(&self, recent: &BlockWriter) -> Vec<Arc<Block>> {
        let mut blocks = self.segments.blocks();
        blocks.extend_from_slice(&recent.blocks);
        blocks.sort_by_key(|block| block.span());
        // For a moment, the blocks of a new segment are also in memory.
        blocks.dedup_by_key(|block| block.span());
        blocks
    }

    /// Returns the spans of the alerts within the retention time that the history lacks, oldest first.
    pub(crate) fn gaps(&self) -> Vec<Span> {
        self.gaps_until(None)
    }

    /// Like [`Self::gaps`], but also with the alerts that the writer cannot add now.
    pub(crate) fn unavailable(&self) -> Vec<Span> {
        self.gaps_until(self.queue.out_of_reach())
    }

    fn gaps_until(&self, latest: Option<ArchiveCursor>) -> Vec<Span> {
        let recent = lock(&self.recent);
        let blocks = self.finished_blocks(&recent);
        let spans = blocks
            .iter()
            .map(|block| block.span())
            .chain([recent.span()])
            .chain(latest.map(Span::at));
        drop(recent);
        self.segments.retention.gaps_between(spans)
    }

    pub(crate) fn update_totals(&self) {
        let bytes = self
            .segments
            .list()
            .iter()
            .map(|segment| segment.bytes)
            .sum::<u64>()
            + lock(&self.series).file_bytes;
        let missing = self.gaps().iter().map(|gap| gap.alerts()).sum();
        let recent = lock(&self.recent);
        let blocks = self.finished_blocks(&recent);
        let records = blocks.iter().map(|block| block.summary.rows).sum::<u64>()
            + recent.cursors().len() as u64;
        let newest = blocks
            .iter()
            .rev()
            .find_map(|block| block.summary.ends)
            .map(|(_, newest)| newest);
        let head = recent
            .cursors()
            .last()
            .copied()
            .or(newest)
            .map(Cursor::from);
        lock(&self.stats).totals = Totals {
            records,
            bytes,
            head,
            missing,
        };
    }
}
