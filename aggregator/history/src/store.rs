//! A member's local history: segment files on disk, plus the most recent alerts in memory.
//!
//! Recent alerts survive a crash because they stay in the Raft log until the next snapshot, and a
//! snapshot waits for them to be flushed to a segment.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tiercel_state::{ArchiveCursor, Sender, UnixMillis};
use tokio::sync::Semaphore;

use crate::block::{Block, BlockWriter};
use crate::cache::AlertCache;
use crate::holds::Holds;
use crate::queue::Queue;
use crate::record::{Cursor, Row, Span};
use crate::segment::Segments;
use crate::series::{self, SeriesTable};
use crate::trim::TrimStats;
use crate::{HistoryError, Retention};

/// The history subdirectory of `data_dir`.
pub const DIRECTORY: &str = "history";

/// The subdirectory of `data_dir` (or of a backup) for *activity*: the process events that are
/// stored with incidents.
pub const ACTIVITY_DIRECTORY: &str = "activity";

/// Activity is limited to `retention_size` divided by this value, on top of the space used by
/// alerts.
const ACTIVITY_SIZE_DIVISOR: u64 = 8;
/// A smaller store would be mostly headroom, with no space for evidence.
const ACTIVITY_BYTES_MIN: u64 = 1 << 20;

/// The kind of data in a store. Activity is represented as alerts so that the two kinds can share
/// code. Activity has its own store so that it never evicts alerts or shows up in alert searches,
/// archives or metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StoreKind {
    Alerts,
    Activity,
}

impl StoreKind {
    pub(crate) const ALL: [Self; 2] = [Self::Alerts, Self::Activity];

    pub(crate) fn directory(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Alerts => DIRECTORY,
            Self::Activity => ACTIVITY_DIRECTORY,
        })
    }

    /// Derives this store's limits from the configured history retention.
    pub(crate) fn retention(self, configured: Retention) -> Retention {
        match self {
            Self::Alerts => configured,
            Self::Activity => Retention {
                bytes_max: (configured.bytes_max / ACTIVITY_SIZE_DIVISOR).max(ACTIVITY_BYTES_MIN),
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

/// History and writer statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryStats {
    pub totals: Totals,
    /// Alerts waiting in the writer's queue.
    pub queued_alerts: usize,
    /// Alerts that weren't stored because the disk failed or this member never received their log
    /// entries.
    pub dropped_alerts: u64,
    /// Alerts removed because of their age.
    pub expired_alerts: u64,
    /// Alerts removed because the history was full.
    pub evicted_alerts: u64,
    /// When an alert was last evicted from an unresolved or confirmed incident.
    pub evidence_evicted_at: Option<UnixMillis>,
    /// Alerts evicted from the search cache (not from the history itself).
    pub cache_evictions: u64,
    /// The sender with the most evictions the last time the history was full.
    pub top_sender: Option<Sender>,
    /// Failed writes; the writer retries them.
    pub write_errors: u64,
    /// The last write error. Cleared by a successful write.
    pub write_error: Option<String>,
    /// The writer's heartbeat. Updated at least every few seconds, even when idle.
    pub progress_at: Option<Instant>,
    /// Alerts counted under the `other` label value because there were too many metric series.
    pub overflow_series_alerts: u64,
}

/// History totals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of alerts.
    pub alerts: u64,
    /// The total size on disk, which excludes recent alerts that are still in memory.
    pub bytes: u64,
    /// Position of the newest alert.
    pub head: Option<Cursor>,
    /// Number of alerts that are missing because of gaps in the history.
    pub missing: u64,
}

/// What a full store has removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SizePressure {
    /// `alerts` or `activity`.
    pub contents: &'static str,
    /// How far back the store is supposed to reach.
    pub age_max: Duration,
    /// The arrival time of the newest alert that was removed.
    pub removed_through: UnixMillis,
    /// See [`HistoryStats::evidence_evicted_at`].
    pub evidence_evicted_at: Option<UnixMillis>,
    /// See [`HistoryStats::top_sender`].
    pub top_sender: Option<Sender>,
}

/// State shared by the writer, searches and the replica.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) kind: StoreKind,
    pub(crate) segments: Segments,
    /// Alerts that haven't been written to a segment yet.
    recent: Mutex<BlockWriter>,
    pub(crate) queue: Queue,
    pub(crate) cache: Mutex<AlertCache>,
    pub(crate) series: Mutex<SeriesTable>,
    pub(crate) stats: Mutex<HistoryStats>,
    /// The format for new alerts.
    pub(crate) format: Mutex<u32>,
    /// The current time for retention purposes. See
    /// [`History::set_time`](crate::History::set_time).
    pub(crate) time: Mutex<UnixMillis>,
    /// `None` until [`History::set_holds`](crate::History::set_holds) is called.
    pub(crate) holds: Mutex<Option<Arc<Holds>>>,
    /// Serializes single-alert lookups, each of which may scan every block. Agents trigger these
    /// lookups, so a separate semaphore keeps them from delaying user searches.
    pub(crate) lookup_permits: Arc<Semaphore>,
}

impl Store {
    pub(crate) fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        Self::open_for(StoreKind::Alerts, data_dir, retention)
    }

    pub(crate) fn open_for(
        kind: StoreKind,
        data_dir: &Path,
        retention: Retention,
    ) -> Result<Self, HistoryError> {
        let segments = kind.open(data_dir, retention)?;
        let head = segments
            .list()
            .last()
            .map(|segment| segment.span.through)
            .unwrap_or_default();
        let store = Self {
            kind,
            recent: Mutex::new(BlockWriter::new(head, segments.retention().block_bytes())),
            queue: Queue::new(head, Arc::clone(&segments.progress_at)),
            series: Mutex::new(SeriesTable::read(
                &segments.directory.join(series::FILE_NAME),
            )?),
            format: Mutex::new(crate::format::initial()),
            cache: Mutex::default(),
            stats: Mutex::default(),
            time: Mutex::default(),
            holds: Mutex::default(),
            lookup_permits: Arc::new(Semaphore::new(1)),
            segments,
        };
        store.update_totals();
        Ok(store)
    }

    pub(crate) fn set_retention(&self, configured: Retention) {
        let retention = self.kind.retention(configured);
        self.recent.lock().bytes_max = retention.block_bytes();
        *self.segments.retention.lock() = retention;
    }

    pub(crate) fn time(&self) -> UnixMillis {
        *self.time.lock()
    }

    pub(crate) fn holds(&self) -> Option<Arc<Holds>> {
        self.holds.lock().clone()
    }

    /// Returns the position of the newest alert that retention has removed.
    pub(crate) fn newest_removed(&self) -> Option<ArchiveCursor> {
        let blocks = self.segments.blocks();
        blocks
            .iter()
            .filter_map(|block| block.summary.removed_through)
            .max()
    }

    /// Returns `None` if the store has room or has never removed an alert.
    pub(crate) fn size_pressure(&self) -> Option<SizePressure> {
        let retention = self.segments.retention();
        let stats = self.stats.lock().clone();

        // Like `trim`, allow for a second copy of the series file.
        let bytes = stats.totals.bytes + self.series.lock().file_bytes;
        if !retention.is_full(bytes) {
            return None;
        }

        Some(SizePressure {
            contents: match self.kind {
                StoreKind::Alerts => "alerts",
                StoreKind::Activity => "activity",
            },
            age_max: retention.age_max,
            removed_through: self.newest_removed()?.received_at,
            evidence_evicted_at: stats.evidence_evicted_at,
            top_sender: stats.top_sender,
        })
    }

    /// Appends alerts. Returns how many alerts were skipped, based on gaps in the alert numbers.
    pub(crate) fn append(&self, rows: &[Row]) -> u64 {
        let mut recent = self.recent.lock();
        recent.raise_format(*self.format.lock());

        let mut skipped = 0;
        let mut alerts = Vec::new();
        for row in rows {
            let is_first = recent.span() == Span::default();
            let last_number = recent.span().through.number;
            if is_first || row.position_before().number > last_number {
                skipped += row.position_before().number - last_number;
                recent.jump_to(row.position_before());
            }
            if let Some(alert) = recent.push(row) {
                alerts.push((row.cursor, alert));
            }
        }
        drop(recent);

        self.series.lock().count(&alerts);
        skipped
    }

    /// Advances to `latest` and returns the number of alerts skipped.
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

        // If the alert number went backward, the cluster was restored from a backup older than the
        // history and is reusing alert numbers.
        if skipped.after < latest && skipped.after.number > latest.number {
            recent.extend_to(latest);
        }
        0
    }

    /// Flushes recent alerts to disk if they fill a segment, if the oldest of them is overdue for
    /// deletion, or if `must_flush` is set. Only called by the writer.
    pub(crate) fn write(&self, must_flush: bool, now: UnixMillis) -> Result<(), HistoryError> {
        let retention = self.segments.retention();
        let mut recent = self.recent.lock();

        // Check the finished blocks first, then the open block.
        let oldest = recent
            .blocks
            .iter()
            .find_map(|block| block.summary.bounds)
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
        let format = recent.format();
        drop(recent);
        if blocks.is_empty() {
            return Ok(());
        }

        // Write the series (the alert counters) before the segment. Alerts in a segment aren't
        // replayed after a crash, so the reverse order could lose counts.
        let series = self.series.lock().encode(format);
        self.segments
            .write_file(&self.segments.directory.join(series::FILE_NAME), [&*series])?;

        let _guard = self.segments.write_lock.lock();
        self.segments.replace(&[], &blocks)?;
        self.recent.lock().blocks.clear();
        Ok(())
    }

    /// Applies retention and updates the statistics.
    pub(crate) fn trim(&self, now: UnixMillis) -> Result<TrimStats, HistoryError> {
        let Some(holds) = self.holds() else {
            return Ok(TrimStats::default());
        };

        // Reserve space for two copies of the series file, since both exist while it is being
        // replaced.
        let series_bytes = self.series.lock().file_bytes;
        let removed = self.segments.trim(now, &holds, 2 * series_bytes)?;

        let mut stats = self.stats.lock();
        stats.expired_alerts += removed.expired;
        stats.evicted_alerts += removed.evicted;
        stats.top_sender = removed.top_sender.clone().or(stats.top_sender.take());
        if removed.evicted_evidence > 0 {
            stats.evidence_evicted_at = Some(now);
        }
        Ok(removed)
    }

    /// Backfills gaps with alerts from `blocks`.
    pub(crate) fn fill_gaps(&self, blocks: &[Arc<Block>]) -> Result<(), HistoryError> {
        // The writer owns the in-memory spans and everything after them.
        let recent = self.recent.lock();
        let tail = Span {
            after: recent.span().after,
            through: Span::ALL.through,
        };
        let reserved: Vec<_> = recent
            .blocks
            .iter()
            .map(|block| block.span())
            .chain([tail])
            .collect();
        drop(recent);

        self.segments.insert(blocks, &reserved)?;
        self.trim(self.time())?;
        self.update_totals();
        Ok(())
    }

    /// Whether the writer is healthy but hasn't reached `latest` yet.
    pub(crate) fn is_catching_up(&self, latest: ArchiveCursor) -> bool {
        let head = self.recent.lock().span().through;
        head.number < latest.number && self.queue.unavailable_through().is_none()
    }

    /// Returns all blocks, oldest first, ending with the (possibly empty) open block. Holding a
    /// block keeps its file from being deleted.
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
        // A new segment's blocks are briefly both on disk and in memory.
        blocks.dedup_by_key(|block| block.span());
        blocks
    }

    /// Returns the gaps that may contain unexpired alerts or evidence, oldest first.
    pub(crate) fn gaps(&self) -> Vec<Span> {
        self.gaps_until(None)
    }

    /// Like [`Self::gaps`], but includes alerts that the writer is currently unable to add.
    pub(crate) fn unavailable_spans(&self) -> Vec<Span> {
        self.gaps_until(self.queue.unavailable_through())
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
        self.segments
            .retention()
            .gaps_between(spans, self.time(), self.holds().as_deref())
    }

    /// Recomputes the [`Totals`].
    pub(crate) fn update_totals(&self) {
        let segment_bytes: u64 = self
            .segments
            .list()
            .iter()
            .map(|segment| segment.bytes)
            .sum();
        let bytes = segment_bytes + self.series.lock().file_bytes;
        let missing = self.gaps().iter().map(|gap| gap.alerts()).sum();

        // Include the alerts in the open block.
        let recent = self.recent.lock();
        let blocks = self.finished_blocks(&recent);
        let alerts = blocks.iter().map(|block| block.summary.rows).sum::<u64>()
            + recent.cursors().len() as u64;
        let newest = blocks
            .iter()
            .rev()
            .find_map(|block| block.summary.bounds)
            .map(|(_, newest)| newest);
        let head = recent
            .cursors()
            .last()
            .copied()
            .or(newest)
            .map(Cursor::from);

        self.stats.lock().totals = Totals {
            alerts,
            bytes,
            head,
            missing,
        };
    }
}
