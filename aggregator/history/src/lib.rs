//! The alert history: stores every accepted alert, subject to age and size limits, and serves
//! newest-first queries.
//!
//! Each member builds its own history files from the Raft log. It tracks which alerts it is
//! missing, reports these *gaps* in search results, and fills them from other members.
//!
//! Incident *activity*, the process journal entries that agents send for an incident, is stored the
//! same way in a second set of files.
//!
//! # Main types
//!
//! - [`History`] is a member's handle to its history. The state machine passes it accepted alerts,
//!   and a [`Writer`] thread stores them.
//! - [`Backend`] runs a [`Query`] or an aggregation against the local files or [`ClickHouse`].
//! - [`Replica`] fills gaps from other members and reads alerts for archives.
//! - [`Retention`] sets the age and size limits, and [`Holds`] exempts incidents' evidence.
//!
//! # Where to start reading
//!
//! Follow an alert: `queue.rs` receives it from the state machine, `writer.rs` adds it to the store
//! in `store.rs`, `block/` encodes a few thousand alerts at a time as compressed columns, and
//! `segment.rs` writes those blocks to files called segments. `trim.rs` enforces retention.
//! Searches start in `search.rs` and aggregations in `backend/`. `record.rs` defines alert
//! positions and spans (ranges of consecutive alerts).

mod backend;
mod block;
mod cache;
mod clickhouse;
mod error;
mod evidence;
mod filter;
mod format;
mod holds;
mod inventory;
mod query;
mod queue;
mod quotas;
mod record;
mod replica;
mod retention;
mod search;
mod segment;
mod series;
mod store;
#[cfg(test)]
mod tests;
mod trim;
mod writer;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

pub use backend::Backend;
pub use backend::counts::FacetQuery;
pub use backend::tallies::{FindingCounts, IncidentCounts, Occurrences, RuleCounts, Variant};
pub use block::columns::{IncidentState, IncidentStates};
pub use clickhouse::{ClickHouse, ClickHouseOptions};
pub use error::{HistoryError, RespondError};
pub use filter::{Filter, ProcessFilter};
pub use holds::{Hold, Holds};
pub use query::{Page, Query};
pub use record::{Cursor, HistoryAlert, LogPosition, ParseCursorError};
pub use replica::{ArchivePage, ConsistencyCheck, Lookup, Members, RepairOutcome, Replica};
pub use retention::Retention;
pub use series::{OTHER, SeriesCount, SeriesLabels};
pub use store::{ACTIVITY_DIRECTORY, DIRECTORY, HistoryStats, SizePressure, Totals};
pub use writer::Writer;

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_state::{AlertSink, ArchiveCursor, Record, UnixMillis};

use queue::{CONGESTED_BYTES, QUEUED_BYTES_MAX};
use record::{Row, Span};
use segment::Segments;
use store::{Store, StoreKind};

/// The size limit for activity that is waiting to be written.
const QUEUED_ACTIVITY_BYTES_MAX: usize = 8 << 20;

/// The combined limits of the write queues and caches for alerts and activity.
pub const MEMORY_BYTES_MAX: usize =
    QUEUED_BYTES_MAX + QUEUED_ACTIVITY_BYTES_MAX + 2 * cache::BYTES_MAX;

/// Number of blocks that a backup copies between progress reports.
const COPY_BATCH_BLOCKS: usize = 1_000;

/// A summary of a history backup or restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySummary {
    pub alerts: u64,
    /// The count and time range of any missing alerts, excluding those removed by retention.
    pub missing: Option<String>,
}

/// A handle to this member's history. Dropping it flushes all queued alerts.
#[derive(Debug)]
pub struct History {
    store: Arc<Store>,
    activity: Arc<Store>,
    /// One writer thread per store.
    writers: Mutex<Vec<JoinHandle<()>>>,
}

impl History {
    /// Opens or creates the history in `data_dir` and starts its writer threads.
    ///
    /// Fails if the files can't be opened, are in use by another process, or have an incompatible
    /// format.
    pub fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let (history, writer) = Self::open_idle(data_dir, retention)?;
        let activity_writer = Writer {
            store: Arc::clone(&history.activity),
            eviction_logged_at: None,
        };

        for (name, writer) in [
            ("history-writer", writer),
            ("activity-writer", activity_writer),
        ] {
            let thread = std::thread::Builder::new().name(name.to_owned());
            let thread = thread.spawn(move || writer.run());
            history
                .writers
                .lock()
                .push(thread.map_err(|source| HistoryError::StartWriter { source })?);
        }
        Ok(history)
    }

    /// Like [`Self::open`], but doesn't start the writer threads, so tests can call
    /// [`Writer::catch_up`] themselves. The returned writer stores alerts but not activity.
    pub fn open_idle(
        data_dir: &Path,
        retention: Retention,
    ) -> Result<(Self, Writer), HistoryError> {
        let store = Arc::new(Store::open(data_dir, retention)?);
        let writer = Writer {
            store: Arc::clone(&store),
            eviction_logged_at: None,
        };
        Ok((
            Self {
                store,
                activity: Arc::new(Store::open_for(StoreKind::Activity, data_dir, retention)?),
                writers: Mutex::default(),
            },
            writer,
        ))
    }

    /// Prepares the history in `data_dir` for a new Raft log whose clock starts at `now`.
    ///
    /// A bad clock can leave segments with future-dated alerts. Alerts are ordered by time, so the
    /// new log's alerts would sort before them and be mistaken for alerts that are already stored.
    /// To prevent this, those segments are renamed and no longer read.
    pub fn prepare_for_new_log(data_dir: &Path, now: UnixMillis) -> Result<(), HistoryError> {
        for kind in StoreKind::ALL {
            if kind
                .open(data_dir, Retention::default())?
                .exclude_after(now)?
            {
                // Also delete the file of alert counts for metrics. It records the position of the
                // last counted alert, and that position is in the future too.
                drop(std::fs::remove_file(
                    kind.directory(data_dir).join(series::FILE_NAME),
                ));
            }
        }
        Ok(())
    }

    /// Clamps the arrival time of every alert in `data_dir` to `now` after the cluster's clock is
    /// set back. The history must not be in use.
    pub fn set_clock_back(data_dir: &Path, now: UnixMillis) -> Result<(), HistoryError> {
        for kind in StoreKind::ALL {
            if kind
                .open(data_dir, Retention::default())?
                .set_clock_back(now)?
            {
                // Delete the file of alert counts for metrics. It records the position of the last
                // counted alert, whose timestamp may have just changed.
                drop(std::fs::remove_file(
                    kind.directory(data_dir).join(series::FILE_NAME),
                ));
            }
        }
        Ok(())
    }

    /// Sets the current time for retention. The history never reads the system clock because a bad
    /// clock could delete every alert. No alerts expire before the first call.
    pub fn set_time(&self, now: UnixMillis) {
        *self.store.time.lock() = now;
        *self.activity.time.lock() = now;
    }

    /// Selects the format for new alerts. Until the first call, they are written in the previous
    /// release's format.
    pub fn set_cluster_format(&self, cluster_format: u32) {
        let format = format::for_cluster(cluster_format);
        *self.store.format.lock() = format;
        *self.activity.format.lock() = format;
    }

    /// Changes the retention limits.
    pub fn set_retention(&self, retention: Retention) {
        self.store.set_retention(retention);
        self.activity.set_retention(retention);
    }

    /// Sets the incidents whose evidence is kept. Nothing is expired or evicted before the first
    /// call.
    pub fn set_holds(&self, holds: Holds) {
        let holds = Arc::new(holds);
        *self.store.holds.lock() = Some(Arc::clone(&holds));
        *self.activity.holds.lock() = Some(holds);
    }

    /// Describes the stores that have reached their size limit.
    pub fn size_pressure(&self) -> Vec<SizePressure> {
        let stores = [&self.store, &self.activity];
        stores
            .iter()
            .filter_map(|store| store.size_pressure())
            .collect()
    }

    /// Incrementally backs up the history to `directory`: copies any alerts that are missing or
    /// corrupt there, then applies retention.
    ///
    /// Files are replaced rather than modified, so they can be hard links to an earlier backup.
    /// Calls `progress` every few hundred megabytes. Activity is copied to the
    /// [`ACTIVITY_DIRECTORY`] subdirectory and isn't counted in the result.
    pub fn back_up(
        &self,
        directory: &Path,
        progress: impl Fn(),
    ) -> Result<CopySummary, HistoryError> {
        let latest = self.store.queue.latest();
        // If the writer is stalled, the result reports the queued alerts as missing.
        self.store.queue.flush();

        let target = Segments::open(directory, self.store.segments.retention())?;
        let now = self.store.time();
        let holds = self.store.holds();
        let summary = copy(
            &self.store.blocks(),
            latest,
            &target,
            now,
            holds.as_ref(),
            &progress,
        )?;

        let activity = self.activity.blocks();
        if activity.iter().any(|block| block.summary.rows > 0) {
            let target = StoreKind::Activity.open(directory, self.store.segments.retention())?;
            copy(
                &activity,
                ArchiveCursor::default(),
                &target,
                now,
                holds.as_ref(),
                &progress,
            )?;
        }
        Ok(summary)
    }

    /// Restores the backup in `directory` to the history in `data_dir`, regardless of how old its
    /// alerts are now. `latest` is the position of the newest alert in the restored cluster state.
    pub fn restore(
        directory: &Path,
        latest: ArchiveCursor,
        data_dir: &Path,
        retention: Retention,
    ) -> Result<CopySummary, HistoryError> {
        let backup = Segments::open(directory, retention)?;
        let blocks = backup.blocks();
        let backed_up_at = blocks.last().map(|last| last.span().through.received_at);
        let now = latest.received_at.min(backed_up_at.unwrap_or_default());

        // Opening a missing directory would create it, and the backup must not be modified.
        if StoreKind::Activity.directory(directory).is_dir() {
            let activity = StoreKind::Activity.open(directory, retention)?.blocks();
            let target = StoreKind::Activity.open(data_dir, retention)?;
            copy(
                &activity,
                ArchiveCursor::default(),
                &target,
                now,
                None,
                || {},
            )?;
        }

        let target = StoreKind::Alerts.open(data_dir, retention)?;
        copy(&blocks, latest, &target, now, None, || {})
    }

    /// Counts the alerts in `data_dir` that have expired as of `now`. The history must not be in
    /// use.
    pub fn count_expired(
        data_dir: &Path,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<usize, HistoryError> {
        let oldest_kept = retention.cutoff(now);
        let mut count = 0;
        for block in StoreKind::Alerts.open(data_dir, retention)?.blocks() {
            let cursors = block.read(|reader| reader.cursors())?.unwrap_or_default();
            count += cursors.partition_point(|cursor| cursor.received_at < oldest_kept);
        }
        Ok(count)
    }

    /// Returns whether the writer is running but so far behind that it will soon block the state
    /// machine.
    pub fn is_congested(&self) -> bool {
        self.store.queue.exceeds(CONGESTED_BYTES)
    }

    /// Returns a search backend for this member's local files.
    pub fn backend(&self) -> Arc<dyn Backend> {
        self.store.clone()
    }

    pub fn replica<M>(&self, members: M) -> Replica<M> {
        Replica {
            store: Arc::clone(&self.store),
            members,
        }
    }

    /// Returns a search backend for incident activity. Each "alert" in it is one agent message; see
    /// [`tiercel_proto::journal`].
    pub fn activity(&self) -> Arc<dyn Backend> {
        self.activity.clone()
    }

    pub fn activity_replica<M>(&self, members: M) -> Replica<M> {
        Replica {
            store: Arc::clone(&self.activity),
            members,
        }
    }

    /// Returns the error that is currently preventing activity writes, if any.
    pub fn activity_write_error(&self) -> Option<String> {
        let (_, write_error) = self.activity.queue.status();
        write_error
    }

    /// Handles a request from another member's [`Replica`]. Blocks on disk I/O.
    pub fn respond(&self, request: &[u8]) -> Result<Bytes, RespondError> {
        replica::respond(&[&self.store, &self.activity], request)
    }

    /// Position of the newest alert.
    pub fn head(&self) -> Option<Cursor> {
        self.store.stats.lock().totals.head
    }

    /// Returns alert counts, keyed by the labels that Falco's exporters use. Alerts copied from
    /// other members aren't counted.
    pub fn series(&self) -> Vec<(SeriesLabels, SeriesCount)> {
        let mut series = Vec::from_iter(self.store.series.lock().counts.clone());
        series.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        series
    }

    /// Returns current statistics without reading from disk.
    pub fn stats(&self) -> HistoryStats {
        let mut stats = self.store.stats.lock().clone();
        (stats.queued_alerts, stats.write_error) = self.store.queue.status();
        stats.progress_at = Some(*self.store.segments.progress_at.lock());
        stats.overflow_series_alerts = self.store.series.lock().overflow_alerts;
        stats
    }

    /// Flushes all queued alerts and stops the writer threads. Subsequent alerts are dropped.
    pub fn close(&self) {
        self.store.queue.close();
        self.activity.queue.close();
        for writer in std::mem::take(&mut *self.writers.lock()) {
            if writer.join().is_err() {
                tracing::error!("history writer thread panicked");
            }
        }
    }
}

impl AlertSink for History {
    fn record(&self, log_index: u64, records: Vec<Record>) {
        self.store.queue.push(rows(log_index, records));
    }

    /// Queues activity without ever blocking the state machine. If the queue is full, the activity
    /// is skipped, leaving a gap that is later filled from other members.
    fn record_activity(&self, log_index: u64, records: Vec<Record>) {
        let queue = &self.activity.queue;
        if !queue.exceeds(QUEUED_ACTIVITY_BYTES_MAX) {
            queue.push(rows(log_index, records));
        } else if let Some(last) = rows(log_index, records).last() {
            queue.skip_to(last.cursor);
        }
    }

    fn skip_activity_to(&self, latest: ArchiveCursor) {
        self.activity.queue.skip_to(latest);
    }

    fn skip_to(&self, latest: ArchiveCursor) {
        self.store.queue.skip_to(latest);
    }

    fn since_progress(&self) -> Duration {
        self.store.segments.progress_at.lock().elapsed()
    }

    fn is_full(&self) -> bool {
        self.store.queue.exceeds(QUEUED_BYTES_MAX)
    }

    /// Called before a Raft snapshot. If alerts can't be written, the snapshot must wait so that
    /// they can still be replayed from the log after a restart. Once the queue starts dropping
    /// alerts, the snapshot proceeds anyway to keep the log from growing without bound.
    fn flush(&self) -> bool {
        // Flush activity on a best-effort basis. A failure must not delay the snapshot.
        let has_writers = !self.writers.lock().is_empty();
        if has_writers {
            self.activity.queue.flush();
        }

        if self.store.queue.flush() {
            return true;
        }
        let is_overflowing = self.store.queue.is_overflowing();
        if is_overflowing {
            tracing::warn!(
                "failed to flush history, but the snapshot cannot wait; a restart will lose the \
                 newest alerts"
            );
        }
        is_overflowing
    }

    fn missing(&self) -> Vec<Range<u64>> {
        self.store
            .unavailable_spans()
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

fn rows(log_index: u64, records: Vec<Record>) -> impl Iterator<Item = Row> {
    let numbered = (0..).zip(records);
    numbered.map(move |(offset, record)| Row::new(log_index, offset, record))
}

/// Copies blocks into `segments` and applies retention as of `now` if `holds` are known. The result
/// reports any alerts up to `latest` that are still missing.
fn copy(
    blocks: &[Arc<block::Block>],
    latest: ArchiveCursor,
    segments: &Segments,
    now: UnixMillis,
    holds: Option<&Arc<Holds>>,
    progress: impl Fn(),
) -> Result<CopySummary, HistoryError> {
    // Verify the blocks that are already in the target. Reading a corrupt block turns it into a
    // gap, which the copy then fills.
    for block in segments.blocks() {
        block.read(|reader| reader.verify())?;
        progress();
    }

    for blocks in blocks.chunks(COPY_BATCH_BLOCKS) {
        segments.insert(blocks, &[])?;
        progress();
    }

    // Retention also applies to the copy, where only the segments count toward the size limit.
    if let Some(holds) = holds {
        let other_bytes = 0;
        segments.trim(now, holds, other_bytes)?;
    }

    // Gaps are only detected between spans, so add an empty span at `latest` to catch alerts
    // missing after the last block.
    let blocks = segments.blocks();
    let is_behind = blocks
        .last()
        .is_none_or(|last| last.span().through.number < latest.number);
    let gaps = segments.retention().gaps_between(
        blocks
            .iter()
            .map(|block| block.span())
            .chain(is_behind.then_some(Span::at(latest))),
        now,
        // Holds can last forever, so lost evidence would mark every future backup as incomplete.
        None,
    );
    Ok(CopySummary {
        alerts: blocks.iter().map(|block| block.summary.rows).sum(),
        missing: Span::describe(&gaps),
    })
}
