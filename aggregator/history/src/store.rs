//! The history of one node: segments on disk, and the newest alerts in memory.
//!
//! The newest alerts need no file, because the Raft log has them until the next snapshot. A
//! snapshot waits until they are in a segment.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tiercel_state::{ArchiveCursor, Sender, UnixMillis};
use tokio::sync::Semaphore;

use crate::block::{Block, BlockWriter};
use crate::cache::AlertCache;
use crate::queue::Queue;
use crate::record::{Cursor, Row, Span};
use crate::segment::Segments;
use crate::series::{self, SeriesTable};
use crate::trim::Removed;
use crate::{HistoryError, Retention};

/// Name of the directory in `data_dir`.
pub const DIRECTORY: &str = "history";

/// Name of the directory with the activity of incidents, in `data_dir` and in a backup.
pub const ACTIVITY_DIRECTORY: &str = "activity";

/// The size limit for the activity is `retention_size` divided by this number. The activity takes
/// that space in addition to the space of the alerts.
const ACTIVITY_PARTS: u64 = 8;

/// What a store holds. Activity has the form of alerts, so both need the same code. It has a store of
/// its own, so that no search, archive or metric sees it, and so that it evicts no alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Alerts,
    Activity,
}

impl Content {
    pub(crate) const ALL: [Self; 2] = [Self::Alerts, Self::Activity];

    pub(crate) fn directory(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Alerts => DIRECTORY,
            Self::Activity => ACTIVITY_DIRECTORY,
        })
    }

    /// Returns the limits for this content. `configured` are those of the history.
    pub(crate) fn retention(self, configured: Retention) -> Retention {
        match self {
            Self::Alerts => configured,
            Self::Activity => Retention {
                bytes_max: configured.bytes_max / ACTIVITY_PARTS,
                ..configured
            },
        }
    }

    pub(crate) fn open(
        self,
        data_dir: &Path,
        configured: Retention,
    ) -> Result<Segments, HistoryError> {
        Segments::open(&self.directory(data_dir), self.retention(configured))
    }
}

/// Statistics of the history and its writer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryStats {
    pub totals: Totals,
    /// Alerts in the queue of the writer.
    pub queued_records: usize,
    /// Alerts that became a gap, because the disk failed or the node never had their log entries.
    pub dropped_records: u64,
    /// Alerts removed because of their age.
    pub expired_records: u64,
    /// Alerts removed because the history was full.
    pub evicted_records: u64,
    /// Alerts removed from the cache of searches because it was full. They are still in the
    /// history.
    pub cache_evictions: u64,
    /// The sender that lost the most alerts when the history was last full.
    pub top_sender: Option<Sender>,
    /// Failed writes; the writer retries them.
    pub write_errors: u64,
    /// Why writes fail, until they succeed again.
    pub write_error: Option<String>,
    /// Changes at least every few seconds while the writer works, also without alerts.
    pub progress_at: Option<Instant>,
    /// Alerts counted under `other` because there were too many series.
    pub overflow_series_alerts: u64,
}

/// Totals of the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of alerts.
    pub records: u64,
    /// Size of all files. It excludes the newest alerts, which are only in memory.
    pub bytes: u64,
    /// Position of the newest alert.
    pub head: Option<Cursor>,
    /// Alerts in gaps.
    pub missing: u64,
}

/// What the writer, the searches and the replica share.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) content: Content,
    pub(crate) segments: Segments,
    /// The alerts that are in no segment yet.
    recent: Mutex<BlockWriter>,
    pub(crate) queue: Queue,
    pub(crate) cache: Mutex<AlertCache>,
    pub(crate) series: Mutex<SeriesTable>,
    pub(crate) stats: Mutex<HistoryStats>,
    /// The time by which the age of alerts is judged; see [`History::set_time`](crate::History).
    pub(crate) time: Mutex<UnixMillis>,
    /// Makes the lookups of single alerts take turns, because each lookup may read every block.
    /// Agents cause these lookups, so they have their own permits and do not delay people's
    /// searches.
    pub(crate) lookups: Arc<Semaphore>,
}

impl Store {
    pub(crate) fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        Self::open_for(Content::Alerts, data_dir, retention)
    }

    pub(crate) fn open_for(
        content: Content,
        data_dir: &Path,
        retention: Retention,
    ) -> Result<Self, HistoryError> {
        let segments = content.open(data_dir, retention)?;
        let head = segments
            .list()
            .last()
            .map(|segment| segment.span.through)
            .unwrap_or_default();
        let store = Self {
            content,
            recent: Mutex::new(BlockWriter::new(head, segments.retention.block_bytes())),
            queue: Queue::new(head, Arc::clone(&segments.progress_at)),
            series: Mutex::new(SeriesTable::read(
                &segments.directory.join(series::FILE_NAME),
            )),
            cache: Mutex::default(),
            stats: Mutex::default(),
            time: Mutex::default(),
            lookups: Arc::new(Semaphore::new(1)),
            segments,
        };
        store.update_totals();
        Ok(store)
    }

    pub(crate) fn time(&self) -> UnixMillis {
        *self.time.lock()
    }

    /// Adds the next alerts. Returns the number of alerts that are missing before or between them.
    pub(crate) fn append(&self, rows: &[Row]) -> u64 {
        let mut recent = self.recent.lock();
        let mut skipped = 0;
        let mut alerts = Vec::new();
        for row in rows {
            let is_first = recent.span() == Span::default();
            let last_number = recent.span().through.number;
            if is_first || row.before().number > last_number {
                skipped += row.before().number - last_number;
                recent.jump_to(row.before());
            }
            if let Some(alert) = recent.push(row) {
                alerts.push((row.cursor, alert));
            }
        }
        drop(recent);

        self.series.lock().count(&alerts);
        skipped
    }

    /// Continues after this position, and returns the number of alerts that are missing up to
    /// there.
    pub(crate) fn skip_to(&self, latest: ArchiveCursor) -> u64 {
        let mut recent = self.recent.lock();
        let skipped = Span {
            after: recent.span().through,
            through: latest,
        };
        if skipped.after < latest && skipped.after.number < latest.number {
            recent.jump_to(latest);
            return skipped.alerts();
        }

        // The cluster was restored from a backup that is older than the history, and uses these
        // numbers again.
        if skipped.after < latest && skipped.after.number > latest.number {
            recent.extend_to(latest);
        }
        0
    }

    /// Moves the recent alerts from memory to a segment file if there are enough or the oldest is
    /// overdue for removal, or in any case if `must_flush` is set. Only the writer calls it.
    pub(crate) fn write(&self, must_flush: bool, now: UnixMillis) -> Result<(), HistoryError> {
        let retention = &self.segments.retention;
        let mut recent = self.recent.lock();

        // `recent` has finished blocks, whose `ends` are their oldest and newest alert, and an open
        // block with the alerts in `cursors()`.
        let oldest = recent
            .blocks
            .iter()
            .find_map(|block| block.summary.ends)
            .map(|(oldest, _)| oldest);
        let oldest = oldest.or(recent.cursors().first().copied());
        let is_overdue = oldest.is_some_and(|oldest| retention.is_overdue(oldest.received_at, now));
        let bytes: u64 = recent.blocks.iter().map(|block| block.length).sum();

        if must_flush || is_overdue {
            recent.finish_block();
        } else if bytes < retention.segment_bytes() {
            return Ok(());
        }

        let blocks = recent.blocks.clone();
        drop(recent);
        if blocks.is_empty() {
            return Ok(());
        }

        // Write the metric series before the segment. After a crash, alerts that are in a segment
        // are not replayed, so they would otherwise never be counted.
        let series = self.series.lock().encode();
        self.segments
            .write_file(&self.segments.directory.join(series::FILE_NAME), [&*series])?;

        let _changing = self.segments.changing.lock();
        self.segments.replace(&[], &blocks)?;
        self.recent.lock().blocks.clear();
        Ok(())
    }

    /// Applies the retention, and counts what it has removed.
    pub(crate) fn trim(&self, now: UnixMillis) -> Result<Removed, HistoryError> {
        // While the file of the series is replaced, it exists twice.
        let series_bytes = self.series.lock().file_bytes;
        let removed = self.segments.trim(now, 2 * series_bytes)?;
        let mut stats = self.stats.lock();
        stats.expired_records += removed.expired;
        stats.evicted_records += removed.evicted;
        stats.top_sender = removed.top_sender.clone().or(stats.top_sender.take());
        Ok(removed)
    }

    /// Adds the alerts of these blocks that lie in gaps.
    pub(crate) fn fill_gaps(&self, blocks: &[Arc<Block>]) -> Result<(), HistoryError> {
        // The spans of the alerts in memory, and all later ones, are left to the writer.
        let recent = self.recent.lock();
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
        self.trim(self.time())?;
        self.update_totals();
        Ok(())
    }

    /// Whether alerts up to this position are still in the queue of a writer that works.
    pub(crate) fn awaits(&self, latest: ArchiveCursor) -> bool {
        let taken = self.recent.lock().span().through;
        taken.number < latest.number && self.queue.out_of_reach().is_none()
    }

    /// Returns all blocks, oldest first. The last one is the open block, which may be empty. The
    /// file of a block is not deleted while the block is in use.
    pub(crate) fn blocks(&self) -> Vec<Arc<Block>> {
        let mut recent = self.recent.lock();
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

    /// Returns the spans of the alerts within the retention time that the history lacks, oldest
    /// first.
    pub(crate) fn gaps(&self) -> Vec<Span> {
        self.gaps_until(None)
    }

    /// Like [`Self::gaps`], but also with the alerts that the writer cannot add now.
    pub(crate) fn unavailable(&self) -> Vec<Span> {
        self.gaps_until(self.queue.out_of_reach())
    }

    fn gaps_until(&self, latest: Option<ArchiveCursor>) -> Vec<Span> {
        let recent = self.recent.lock();
        let blocks = self.finished_blocks(&recent);
        let spans = blocks
            .iter()
            .map(|block| block.span())
            .chain([recent.span()])
            .chain(latest.map(Span::at));
        drop(recent);
        self.segments.retention.gaps_between(spans, self.time())
    }

    /// Computes the [`Totals`] in the statistics again.
    pub(crate) fn update_totals(&self) {
        let segment_bytes: u64 = self
            .segments
            .list()
            .iter()
            .map(|segment| segment.bytes)
            .sum();
        let bytes = segment_bytes + self.series.lock().file_bytes;
        let missing = self.gaps().iter().map(|gap| gap.alerts()).sum();

        // The newest alerts, in `recent.cursors()`, are not in a finished block yet. `head` is the
        // position of the newest alert of all.
        let recent = self.recent.lock();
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

        self.stats.lock().totals = Totals {
            records,
            bytes,
            head,
            missing,
        };
    }
}
