//! The alert history: stores every accepted alert, limited by age and size, for queries with the
//! newest alert first.
//!
//! Each member builds its history from the Raft log, in files of its own. It knows which alerts it
//! lacks, reports such *gaps* with the results of searches, and copies them from the other members.
//!
//! The *activity* of incidents is stored in the same way, in a second set of files.
//!
//! # Main types
//!
//! - [`History`] is the handle of a node. The state machine gives it accepted alerts, and a
//!   [`Writer`] thread stores them.
//! - [`Backend`] runs a [`Query`] or a count, either on the files of the node or on [`ClickHouse`].
//! - [`Replica`] fills gaps from the other members, and reads alerts for archives.
//! - [`Retention`] limits age and size.
//!
//! # Where to start reading
//!
//! Follow an alert: `queue.rs` takes it from the state machine, `writer.rs` adds it to the
//! `store.rs`, `block/` encodes some thousand alerts as compressed columns, and `segment.rs` writes
//! blocks to files. `trim.rs` removes alerts again. Searches begin in `search.rs`, and counts in
//! `backend/`. `record.rs` has the positions and spans of alerts that all of them use.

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
use std::sync::Arc;
use std::thread::JoinHandle;

pub use backend::Backend;
pub use backend::counts::FacetQuery;
pub use backend::tallies::{FindingCounts, IncidentCounts, Occurrences, RuleCounts, Variant};
pub use block::columns::{IncidentState, IncidentStates};
pub use clickhouse::{ClickHouse, ClickHouseOptions};
pub use error::{HistoryError, RespondError};
pub use filter::{Filter, ProcessFilter};
pub use query::{Page, Query};
pub use record::{Cursor, HistoryAlert, ParseCursorError, Position};
pub use replica::{ArchivePage, Check, Lookup, Members, Repair, Replica};
pub use retention::Retention;
pub use series::{OTHER, SeriesCount, SeriesLabels};
pub use store::{ACTIVITY_DIRECTORY, DIRECTORY, HistoryStats, Totals};
pub use writer::Writer;

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_state::{AlertSink, ArchiveCursor, Record, UnixMillis};

use queue::{CONGESTED_BYTES, QUEUED_BYTES_MAX};
use record::{Row, Span};
use segment::Segments;
use store::{Content, Store};

/// Blocks that a backup copies between two reports of its progress.
const COPIED_BLOCKS_MAX: usize = 1_000;

/// What a backup of the history or a restored history contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    pub alerts: u64,
    /// Number and period of the alerts that it lacks, although the retention has not removed them.
    pub missing: Option<String>,
}

/// Handle to the history of this node. Dropping it writes all queued alerts.
#[derive(Debug)]
pub struct History {
    store: Arc<Store>,
    activity: Arc<Store>,
    /// The threads that write these two stores.
    writers: Mutex<Vec<JoinHandle<()>>>,
}

impl History {
    /// Opens or creates the history in `data_dir` and starts its writer thread.
    ///
    /// Fails if the files cannot be opened, are in use by another process, or have another format.
    pub fn open(data_dir: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let (history, writer) = Self::open_idle(data_dir, retention)?;
        let activity_writer = Writer {
            store: Arc::clone(&history.activity),
            logged_at: None,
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

    /// Opens the history without a writer thread. The test calls [`Writer::catch_up`], which writes
    /// only the alerts.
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
                activity: Arc::new(Store::open_for(Content::Activity, data_dir, retention)?),
                writers: Mutex::default(),
            },
            writer,
        ))
    }

    /// Prepares the history in `data_dir` for a new log whose clock begins at `now`.
    ///
    /// Segments with alerts from after `now`, which a wrong clock can leave, are set aside. Alerts
    /// are ordered by time, so the alerts of the new log would otherwise look as if they were
    /// stored.
    pub fn prepare_for_new_log(
        data_dir: &Path,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<(), HistoryError> {
        for content in Content::ALL {
            if content.open(data_dir, retention)?.set_aside_after(now)? {
                // The file with the metric series stores the position of the last counted alert, which
                // would be in the future too.
                drop(std::fs::remove_file(
                    content.directory(data_dir).join(series::FILE_NAME),
                ));
            }
        }
        Ok(())
    }

    /// Changes the time of arrival to `now` for each alert in `data_dir` that arrived later than
    /// `now`. This is needed when the cluster's clock is set back. No node may be using the
    /// history.
    pub fn set_clock_back(
        data_dir: &Path,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<(), HistoryError> {
        for content in Content::ALL {
            if content.open(data_dir, retention)?.set_clock_back(now)? {
                // The file with the metric series is removed, because it stores the position of the
                // last counted alert, and the time in that position may have just changed.
                drop(std::fs::remove_file(
                    content.directory(data_dir).join(series::FILE_NAME),
                ));
            }
        }
        Ok(())
    }

    /// Sets the time by which the age of alerts is judged. The history reads no clock, because a
    /// wrong one would delete all alerts. Until the first call, no alert is too old.
    pub fn set_time(&self, now: UnixMillis) {
        *self.store.time.lock() = now;
        *self.activity.time.lock() = now;
    }

    /// Makes `directory` a copy of the history: adds the alerts that are missing or damaged there,
    /// and applies the retention. Files are replaced and never changed, so they may be hard links
    /// into an earlier backup. Calls `progress` every few hundred megabytes. The activity
    /// goes into the subdirectory [`ACTIVITY_DIRECTORY`], and the result does not count it.
    pub fn back_up(&self, directory: &Path, progress: impl Fn()) -> Result<Contents, HistoryError> {
        let latest = self.store.queue.latest();
        // If the writer is stalled, the result reports the queued alerts as missing.
        self.store.queue.flush();

        let target = Segments::open(directory, self.store.segments.retention)?;
        let now = self.store.time();
        let contents = copy(&self.store.blocks(), latest, &target, now, &progress)?;

        let activity = self.activity.blocks();
        if activity.iter().any(|block| block.summary.rows > 0) {
            let target = Content::Activity.open(directory, self.store.segments.retention)?;
            copy(&activity, ArchiveCursor::default(), &target, now, &progress)?;
        }
        Ok(contents)
    }

    /// Adds the alerts of the backup in `directory` to the history in `data_dir`. `latest` is the
    /// position of the restored state. The alerts are restored whatever their age is by now.
    pub fn restore(
        directory: &Path,
        latest: ArchiveCursor,
        data_dir: &Path,
        retention: Retention,
    ) -> Result<Contents, HistoryError> {
        let backup = Segments::open(directory, retention)?;
        let blocks = backup.blocks();
        let backed_up_at = blocks.last().map(|last| last.span().through.received_at);
        let now = latest.received_at.min(backed_up_at.unwrap_or_default());

        // Opening a directory creates it, and a backup is never changed.
        if Content::Activity.directory(directory).is_dir() {
            let activity = Content::Activity.open(directory, retention)?.blocks();
            let target = Content::Activity.open(data_dir, retention)?;
            copy(&activity, ArchiveCursor::default(), &target, now, || {})?;
        }

        let target = Content::Alerts.open(data_dir, retention)?;
        copy(&blocks, latest, &target, now, || {})
    }

    /// Counts the alerts in `data_dir` that are older than the retention time at `now`. No node may
    /// be using the history.
    pub fn count_expired(
        data_dir: &Path,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<usize, HistoryError> {
        let oldest_kept = retention.oldest_kept(now);
        let mut count = 0;
        for block in Content::Alerts.open(data_dir, retention)?.blocks() {
            let cursors = block.read(|reader| reader.cursors())?.unwrap_or_default();
            count += cursors.partition_point(|cursor| cursor.received_at < oldest_kept);
        }
        Ok(count)
    }

    /// Returns whether the writer works but is far behind, so that the state machine would soon
    /// wait for it.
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

    /// Returns the activity of incidents, for searches. Each of its "alerts" is one message of an agent;
    /// see [`tiercel_proto::journal`].
    pub fn activity(&self) -> Arc<dyn Backend> {
        self.activity.clone()
    }

    /// Returns whether the retention may have removed activity in the period of a query.
    pub fn has_removed_activity(&self, query: &Query) -> bool {
        self.activity.blocks().iter().any(|block| {
            let Span { after, through } = block.span();
            let is_outside = query.is_before(through.into()) || query.is_after(after.into());
            !is_outside && block.summary.rows < block.span().alerts()
        })
    }

    pub fn activity_replica<M>(&self, members: M) -> Replica<M> {
        Replica {
            store: Arc::clone(&self.activity),
            members,
        }
    }

    /// Returns why the activity cannot be written, until it can be again.
    pub fn activity_write_error(&self) -> Option<String> {
        let (_, write_error) = self.activity.queue.status();
        write_error
    }

    /// Responds to the [`Replica`] of another member. Reads from disk, so call it where blocking is
    /// permitted.
    pub fn respond(&self, request: &[u8]) -> Result<Bytes, RespondError> {
        replica::respond(&[&self.store, &self.activity], request)
    }

    /// Position of the newest alert.
    pub fn head(&self) -> Option<Cursor> {
        self.store.stats.lock().totals.head
    }

    /// Returns the number of alerts by the labels of Falco's exporters. Alerts copied from other
    /// members are not counted.
    pub fn series(&self) -> Vec<(SeriesLabels, SeriesCount)> {
        let mut series = Vec::from_iter(self.store.series.lock().counts.clone());
        series.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        series
    }

    /// Returns current statistics without reading from disk.
    pub fn stats(&self) -> HistoryStats {
        let mut stats = self.store.stats.lock().clone();
        (stats.queued_records, stats.write_error) = self.store.queue.status();
        stats.progress_at = Some(*self.store.segments.progress_at.lock());
        stats.overflow_series_alerts = self.store.series.lock().overflow;
        stats
    }

    /// Writes all queued alerts and stops the writer thread. Later alerts are dropped.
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

    /// Queues activity for its writer. The state machine never waits for this queue: if it is full,
    /// the activity is skipped and becomes a gap, which is later filled from the other members.
    fn record_activity(&self, log_index: u64, records: Vec<Record>) {
        let queue = &self.activity.queue;
        if !queue.exceeds(QUEUED_BYTES_MAX) {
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

    fn is_full(&self) -> bool {
        self.store.queue.exceeds(QUEUED_BYTES_MAX)
    }

    /// Called before a Raft snapshot. If the alerts cannot be written, the snapshot must wait, so
    /// that a restart still finds them in the log. Once the queue drops alerts, the snapshot may
    /// proceed, because the log would otherwise grow forever.
    fn flush(&self) -> bool {
        // The activity is flushed too, but the result is ignored: a failure to write activity must
        // not delay the snapshot.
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

fn rows(log_index: u64, records: Vec<Record>) -> impl Iterator<Item = Row> {
    let numbered = (0..).zip(records);
    numbered.map(move |(offset, record)| Row::new(log_index, offset, record))
}

/// Copies blocks into other segments, and applies the retention at the time `now`. The result reports
/// the alerts up to `latest` that the segments still lack.
fn copy(
    blocks: &[Arc<block::Block>],
    latest: ArchiveCursor,
    segments: &Segments,
    now: UnixMillis,
    progress: impl Fn(),
) -> Result<Contents, HistoryError> {
    // Reading a damaged block turns it into a gap, which the copy then fills.
    for block in segments.blocks() {
        block.read(|reader| reader.verify())?;
        progress();
    }

    for blocks in blocks.chunks(COPIED_BLOCKS_MAX) {
        segments.insert(blocks, &[])?;
        progress();
    }

    // The retention applies to the copy too. No other files count towards its size.
    let other_bytes = 0;
    segments.trim(now, other_bytes)?;

    // A span is the range of alerts that a block covers. Gaps are found only between spans, so an
    // empty span at `latest` makes the alerts after the last block a gap too.
    let blocks = segments.blocks();
    let is_behind = blocks
        .last()
        .is_none_or(|last| last.span().through.number < latest.number);
    let gaps = segments.retention.gaps_between(
        blocks
            .iter()
            .map(|block| block.span())
            .chain(is_behind.then_some(Span::at(latest))),
        now,
    );
    Ok(Contents {
        alerts: blocks.iter().map(|block| block.summary.rows).sum(),
        missing: Span::describe(&gaps),
    })
}
