//! The alert history: stores every accepted alert, limited by age and size, for queries with the newest alert first.
//!
//! Each member builds its history from the Raft log, in files of its own. It knows which alerts it lacks, says so in its
//! answers, and copies them from the other members.

mod backend;
mod block;
mod cache;
mod clickhouse;
mod error;
mod filter;
mod query;
mod queue;
mod record;
mod replica;
mod retention;
mod search;
mod segment;
mod series;
mod shares;
mod store;
#[cfg(test)]
mod tests;
mod trim;
mod writer;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Instant, SystemTime};

pub use backend::Backend;
pub use backend::counts::FacetQuery;
pub use backend::tallies::{FindingCounts, IncidentCounts, Occurrences};
pub use block::columns::{FindingState, FindingStates};
pub use clickhouse::{ClickHouse, ClickHouseOptions};
pub use error::HistoryError;
pub use filter::{Filter, ProcessFilter};
pub use query::{Page, Query};
pub use record::{Cursor, HistoryAlert, ParseCursorError, Position};
pub use replica::{ArchivePage, Check, Members, Repair, Replica};
pub use retention::Retention;
pub use series::{OTHER, SeriesCount, SeriesLabels};
pub use store::Totals;
pub use writer::Writer;

use bytes::Bytes;
use tiercel_state::{AlertSink, ArchiveCursor, Record, Sender, UnixMillis};

use queue::{CONGESTED_BYTES, QUEUED_BYTES_MAX};
use record::{Row, Span};
use segment::Segments;
use store::Store;

/// Name of the directory in `data_dir`, and in that of the backups.
pub const DIRECTORY: &str = "history";

/// Blocks that a backup copies between two reports of its progress.
const COPIED_BLOCKS_MAX: usize = 1_000;

/// Statistics of the history and its writer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryStats {
    pub totals: Totals,
    /// Records in the queue of the writer.
    pub queued_records: usize,
    /// Records that became a gap, because the disk failed or the node never had their log entries.
    pub dropped_records: u64,
    /// Records removed because of their age.
    pub expired_records: u64,
    /// Records removed because the history was full.
    pub evicted_records: u64,
    /// Alerts removed from the cache of searches because it was full. They are still in the history.
    pub cache_evictions: u64,
    /// The sender that had to make most room when the history was last full.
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

/// What a backup of the history or a restored history contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    pub alerts: u64,
    /// Number and period of the alerts that it lacks, although the retention has not removed them.
    pub missing: Option<String>,
}

/// Handle to the history of this node. Dropping it writes all queued records.
#[derive(Debug)]
pub struct History {
    store: Arc<Store>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl History {
    /// Opens or creates the history in `data_dir` and starts its writer thread.
    ///
    /// Fails if the files cannot be opened, are in use by another process, or have another format.
    pub fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let (history, writer) = Self::open_idle(data_dir, retention)?;
        let thread = std::thread::Builder::new()
            .name("history-writer".to_owned())
            .spawn(move || writer.run());
        *lock(&history.writer) =
            Some(thread.map_err(|source| HistoryError::StartWriter { source })?);
        Ok(history)
    }

    /// Opens the history without a writer thread. The test calls [`Writer::catch_up`].
    pub fn open_idle(
        data_dir: &Path,
        retention: Retention,
    ) -> Result<(Self, Writer), HistoryError> {
        let store = Arc::new(Store::open(data_dir, retention)?);
        let writer = Writer {
            store: Arc::clone(&store),
            logged_at: None,
        };
        Ok((
            Self {
                store,
                writer: Mutex::default(),
            },
            writer,
        ))
    }

    /// Prepares the history in `data_dir` for a new log whose clock begins at `now`. Alerts are ordered by time, so those
    /// that a wrong clock has dated later would make the alerts of the new log look stored already.
    pub fn prepare_for_new_log(
        data_dir: &Path,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<(), HistoryError> {
        if Store::open(data_dir, retention)?
            .segments
            .set_aside_after(now)?
        {
            drop(std::fs::remove_file(
                data_dir.join(DIRECTORY).join(series::FILE_NAME),
            ));
        }
        Ok(())
    }

    /// Adds the alerts to the directory `history` in `backups` that it lacks or has damaged, and applies the retention
    /// there. Calls `progress` every few hundred megabytes.
    pub fn back_up(&self, backups: &Path, progress: impl Fn()) -> Result<Contents, HistoryError> {
        let latest = self.store.queue.latest();
        // What the writer cannot add is missing in the result.
        self.store.queue.flush();
        copy(
            &self.store.blocks(),
            latest,
            backups,
            self.store.segments.retention,
            progress,
        )
    }

    /// Adds the alerts of a backup to the history in `data_dir`. `latest` is the position of the restored state.
    pub fn restore(
        backups: &Path,
        latest: ArchiveCursor,
        data_dir: &Path,
        retention: Retention,
    ) -> Result<Contents, HistoryError> {
        copy(
            &Segments::open(&backups.join(DIRECTORY), retention)?.blocks(),
            latest,
            data_dir,
            retention,
            || {},
        )
    }

    /// Returns whether the writer works but is far behind, so that the state machine would soon wait for it.
    pub fn is_congested(&self) -> bool {
        self.store.queue.exceeds(CONGESTED_BYTES)
    }

    /// Returns the files of this node, for searches.
    pub fn backend(&self) -> Arc<dyn Backend> {
        self.store.clone()
    }

    pub fn replica<M>(&self, members: M) -> Replica<M> {
        Replica {
            store: Arc::clone(&self.store),
            members,
        }
    }

    /// Responds to the [`Replica`] of another member. Reads from disk, so call it where blocking is permitted.
    pub fn respond(&self, request: &[u8]) -> Result<Bytes, String> {
        replica::respond(&self.store, request)
    }

    /// Position of the newest alert.
    pub fn head(&self) -> Option<Cursor> {
        lock(&self.store.stats).totals.head
    }

    /// Returns the number of alerts by the labels of Falco's exporters. Alerts copied from other members are not counted.
    pub fn series(&self) -> Vec<(SeriesLabels, SeriesCount)> {
        let mut series = Vec::from_iter(lock(&self.store.series).counts.clone());
        series.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        series
    }

    /// Returns current statistics without reading from disk.
    pub fn stats(&self) -> HistoryStats {
        let mut stats = lock(&self.store.stats).clone();
        (stats.queued_records, stats.write_error) = self.store.queue.status();
        stats.progress_at = Some(*lock(&self.store.segments.progress_at));
        stats.overflow_series_alerts = lock(&self.store.series).overflow;
        stats
    }

    /// Writes all queued records and stops the writer thread. Later appends are dropped.
    pub fn close(&self) {
        self.store.queue.close();
        let writer = lock(&self.writer).take();
        if writer.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("history writer thread panicked");
        }
    }
}

impl AlertSink for History {
    fn record(&self, log_index: u64, records: Vec<Record>) {
        self.store.queue.push(
            (0..)
                .zip(records)
                .map(|(offset, record)| Row::new(log_index, offset, record)),
        );
    }

    fn skip_to(&self, latest: ArchiveCursor) {
        self.store.queue.skip_to(latest);
    }

    fn is_full(&self) -> bool {
        self.store.queue.exceeds(QUEUED_BYTES_MAX)
    }

    /// Until the queue drops alerts, a restart gets all of them from the log. Waiting longer would let the log grow forever.
    fn flush(&self) -> bool {
        if self.store.queue.flush() {
            return true;
        }
        let is_overflowing = self.store.queue.is_overflowing();
        if is_overflowing {
            tracing::warn!(
                "history is not written, but the snapshot cannot wait: a restart loses its newest alerts"
            );
        }
        is_overflowing
    }

    fn missing(&self) -> Vec<Range<u64>> {
        self.store
            .unavailable()
            .iter()
            .map(|gap| gap.after.number + 1..gap.through.number + 1)
            .collect()
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.close();
    }
}

/// Inserts blocks into the history in a directory that no node uses, which should then have all alerts up to `latest`.
fn copy(
    blocks: &[Arc<block::Block>],
    latest: ArchiveCursor,
    parent: &Path,
    retention: Retention,
    progress: impl Fn(),
) -> Result<Contents, HistoryError> {
    let segments = Segments::open(&parent.join(DIRECTORY), retention)?;
    for block in segments.blocks() {
        // A damaged block is a gap afterwards.
        block.read(|reader| reader.verify())?;
        progress();
    }
    for blocks in blocks.chunks(COPIED_BLOCKS_MAX) {
        segments.insert(blocks, &[])?;
        progress();
    }
    segments.trim(SystemTime::now().into(), 0)?;
    let blocks = segments.blocks();
    let is_behind = blocks
        .last()
        .is_none_or(|last| last.span().through.number < latest.number);
    let gaps = retention.gaps_between(
        blocks
            .iter()
            .map(|it| it.span())
            .chain(is_behind.then_some(Span::at(latest))),
    );
    Ok(Contents {
        alerts: blocks.iter().map(|block| block.summary.rows).sum(),
        missing: Span::describe(&gaps),
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic ends the process, except in tests.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
