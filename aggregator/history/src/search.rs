//! Searches the local history by scanning its blocks, newest first by default.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use rustc_hash::FxHashSet;
use tiercel_panic::{contain, plant};
use tiercel_proto::AlertId;
use tiercel_state::{UnixMillis, rfc3339};
use tokio::sync::Semaphore;

use crate::backend::{Backend, Resolution, Visit};
use crate::block::columns::Part;
use crate::block::{Block, Reader, id_hash};
use crate::record::{Key, Span};
use crate::store::Store;
use crate::{Cursor, Filter, HistoryAlert, HistoryError, Page, Query};

/// How long to search before returning a partial page. The client resumes from the cursor.
const PAGE_TIME_MAX: Duration = Duration::from_millis(400);

/// The timeout for an aggregation query.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of concurrent searches. Each one occupies a core, and alert ingestion must
/// not be starved.
const SEARCHES_MAX: usize = 2;

/// The number of blocks that a search reads in parallel.
const THREADS: usize = 2;

impl Backend for Store {
    fn permits(&self) -> &'static Semaphore {
        static PERMITS: Semaphore = Semaphore::const_new(SEARCHES_MAX);
        &PERMITS
    }

    fn catch_up(&self) {
        self.queue.wait_until_searchable();
    }

    fn query(&self, query: &Query) -> Result<Page, HistoryError> {
        self.page(query, PAGE_TIME_MAX)
    }

    /// Returns the alerts with the given IDs that match `filter`. If two alerts have the same ID,
    /// returns the newer alert. Alerts that didn't come from an agent's spool can reuse IDs after a
    /// new Raft log is started.
    fn find(
        &self,
        alert_ids: &[AlertId],
        filter: &Filter,
    ) -> Result<Vec<HistoryAlert>, HistoryError> {
        let mut remaining: FxHashSet<AlertId> = alert_ids.iter().copied().collect();
        let hashes: FxHashSet<u32> = alert_ids.iter().map(id_hash).collect();

        // Check the ID hashes first, so that filter columns are only read for blocks with candidate
        // rows.
        let mut found = Vec::new();
        for block in self.blocks().iter().rev() {
            let alerts = block.read(|reader| {
                let rows = (0..)
                    .zip(reader.id_hashes()?)
                    .filter(|(_, hash)| hashes.contains(hash));
                let rows: Vec<u32> = rows.map(|(row, _)| row).collect();
                if rows.is_empty() {
                    return Ok(Vec::new());
                }
                let part = reader.part(&filter.columns().collect::<Vec<_>>())?;
                self.read_rows(reader, &filter.select(&part, rows), part)
            })?;

            // Compare the full IDs to rule out hash collisions.
            for alert in alerts.into_iter().flatten().rev() {
                if remaining.remove(&alert.alert_id) {
                    found.push(alert);
                }
            }
            if remaining.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    fn alerts_at(&self, positions: &[Cursor]) -> Result<Vec<HistoryAlert>, HistoryError> {
        let targets: BTreeSet<Key> = positions.iter().map(|position| position.key()).collect();
        let keys = |(oldest, newest)| Cursor::from(oldest).key()..=Cursor::from(newest).key();
        let mut blocks = self.blocks();
        blocks.retain(|block| {
            block
                .summary
                .bounds
                .is_some_and(|bounds| targets.range(keys(bounds)).next().is_some())
        });

        let mut found = Vec::new();
        for block in blocks {
            let alerts = block.read(|reader| {
                let part = reader.part(&[])?;
                let rows = targets
                    .iter()
                    .filter_map(|key| u32::try_from(part.keys.binary_search(key).ok()?).ok());
                self.read_rows(reader, &Vec::from_iter(rows), part)
            })?;
            found.extend(alerts.into_iter().flatten());
        }
        Ok(found)
    }

    fn oldest_at(&self) -> Result<Option<UnixMillis>, HistoryError> {
        Ok(self
            .blocks()
            .iter()
            .find_map(|block| block.summary.bounds)
            .map(|(oldest, _)| oldest.received_at))
    }

    fn describe_missing(&self, query: &Query) -> Option<String> {
        describe_gaps(self.unavailable_spans(), query)
    }

    fn removed_through(&self) -> Option<UnixMillis> {
        self.newest_removed().map(|newest| newest.received_at)
    }

    fn describe_removed(&self, query: &Query) -> Option<String> {
        let newest = self
            .newest_removed()
            .filter(|newest| !query.starts_after((*newest).into()))?;

        // It's no surprise that the results end at `retention_time`, unless some are older.
        let was_evicted = newest.received_at >= self.segments.retention().cutoff(self.time());
        let bounds = self
            .segments
            .blocks()
            .iter()
            .find_map(|block| block.summary.bounds);
        let has_older_alerts = bounds.is_some_and(|(oldest, _)| oldest < newest);
        (was_evicted || has_older_alerts).then(|| {
            let time = rfc3339(newest.received_at);
            format!("retention has removed some of the alerts received through {time}")
        })
    }

    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        _: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError> {
        let blocks = self.blocks();
        let stopped_at = search(&blocks, query, columns, COUNT_TIMEOUT, |_, part, rows| {
            visit(&part, rows);
            Ok(ControlFlow::Continue(()))
        })?;

        let timeout_warning = stopped_at.map(|at| {
            let limit = COUNT_TIMEOUT.as_secs();
            let at = rfc3339(at.received_at);
            format!("search timed out after {limit}s: alerts before {at} were not counted")
        });
        Ok(match (self.missing_in(&blocks, query), timeout_warning) {
            (Some(missing), Some(warning)) => Some(format!("{missing}; {warning}")),
            (missing, warning) => missing.or(warning),
        })
    }
}

impl Store {
    /// Returns a page of matching alerts, or a partial page if `time_max` elapses first.
    pub(crate) fn page(&self, query: &Query, time_max: Duration) -> Result<Page, HistoryError> {
        let blocks = self.blocks();
        let mut alerts: Vec<HistoryAlert> = Vec::new();

        let stopped_at = search(&blocks, query, &[], time_max, |block, part, rows| {
            // Rows are in ascending order, so the newest alerts are at the end.
            let count = rows.len().min(query.limit - alerts.len());
            let rows = if query.is_oldest_first {
                &rows[..count]
            } else {
                &rows[rows.len() - count..]
            };

            let mut found = block
                .read(|reader| self.read_rows(reader, rows, part))?
                .unwrap_or_default();
            if !query.is_oldest_first {
                found.reverse();
            }
            alerts.extend(found);

            Ok(if alerts.len() < query.limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;

        // Resume after the last alert of a full page, or wherever the search timed out.
        let next_cursor = alerts
            .last()
            .filter(|_| alerts.len() >= query.limit)
            .map(|alert| alert.cursor)
            .or(stopped_at);

        let missing = self.missing_in(&blocks, &query.up_to(next_cursor));

        let head = blocks
            .iter()
            .rev()
            .find_map(|block| block.summary.bounds)
            .map(|(_, newest)| newest.into());
        Ok(Page {
            alerts,
            next_cursor,
            head,
            missing,
        })
    }

    /// Reads the given rows from a block. `rows` must be in ascending order.
    fn read_rows(
        &self,
        reader: &mut Reader,
        rows: &[u32],
        part: Part,
    ) -> io::Result<Vec<HistoryAlert>> {
        if let Some(alerts) = self
            .cache
            .lock()
            .get(rows.iter().map(|row| part.keys[*row as usize]))
        {
            return Ok(alerts);
        }

        let alerts = reader.alerts_from_part(part, rows)?;
        let alerts = Vec::from_iter(alerts.into_iter().map(|(_, alert)| alert.into()));
        let evicted = self.cache.lock().add(&alerts);
        self.stats.lock().cache_evictions += evicted;
        Ok(alerts)
    }

    /// Describes the alerts missing from a search of `blocks`, including any in blocks that turned
    /// out to be corrupt.
    fn missing_in(&self, blocks: &[Arc<Block>], query: &Query) -> Option<String> {
        let intact = blocks
            .iter()
            .filter(|block| !block.is_corrupt())
            .map(|block| block.span());
        let spans = intact.chain(self.queue.unavailable_through().map(Span::at));
        let gaps =
            self.segments
                .retention()
                .gaps_between(spans, self.time(), self.holds().as_deref());
        describe_gaps(gaps, query)
    }
}

/// Describes the gaps in the query's time range, including any alerts that this member hasn't
/// received yet.
fn describe_gaps(mut gaps: Vec<Span>, query: &Query) -> Option<String> {
    gaps.retain(|gap| {
        !query.starts_after(gap.through.into()) && !query.ends_before(gap.after.into())
    });
    let known =
        Span::describe(&gaps).map(|alerts| format!("this member's history is missing {alerts}"));

    let is_in_range = |time: &UnixMillis| query.until.is_none_or(|until| until > *time);
    let possible = query.stale_since.filter(is_in_range).map(|time| {
        let time = rfc3339(time);
        format!("this member is not up to date and may be missing alerts received since {time}")
    });

    known
        .into_iter()
        .chain(possible)
        .reduce(|known, possible| format!("{known}; {possible}"))
}

/// Calls `visit` with each block's matching rows and requested `columns`, in query order, until
/// `visit` returns `Break`. Blocks without matches are skipped.
///
/// Returns the position to resume from if the search is canceled or exceeds `time_max`. Always
/// reads at least one block.
fn search(
    blocks: &[Arc<Block>],
    query: &Query,
    columns: &[&str],
    time_max: Duration,
    mut visit: impl FnMut(&Block, Part, Vec<u32>) -> Result<ControlFlow<()>, HistoryError>,
) -> Result<Option<Cursor>, HistoryError> {
    let started = Instant::now();
    let filter_columns: Vec<_> = query.filter.columns().collect();
    let candidates = blocks_within(blocks, query);

    // Returns a block's matching rows and columns, or `None` if nothing matches.
    let select = &|reader: &mut Reader| {
        let part = reader.part(&filter_columns)?;
        let rows = query.filter.select(&part, query.rows_within(&part.keys));
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some((rows, reader.add_columns(part, columns)?)))
    };

    let read = |block: &Block| {
        contain("search", || {
            plant("search", &query.filter);
            block.read(select)
        })?
    };

    thread::scope(|scope| {
        // Assign blocks to threads round-robin. A thread exits when its channel closes.
        let mut channels = Vec::new();
        for first in 0..THREADS.min(candidates.len()) {
            let (sender, results) = sync_channel(1);
            let mut blocks = candidates.iter().skip(first).step_by(THREADS);
            scope.spawn(move || blocks.all(|(block, _)| sender.send(read(block)).is_ok()));
            channels.push(results);
        }

        // Receive in the same round-robin order to keep the blocks sorted.
        for ((block, last_position), results) in candidates.iter().zip(channels.iter().cycle()) {
            // `recv` only fails after an uncontained panic, which aborts the process.
            let matching = results.recv().unwrap_or(Ok(None))?.flatten();
            if let Some((rows, part)) = matching
                && visit(block, part, rows)?.is_break()
            {
                break;
            }
            if query.canceled.load(Ordering::Relaxed) || started.elapsed() > time_max {
                return Ok(Some(*last_position));
            }
        }
        Ok(None)
    })
}

/// Returns the blocks that overlap the query's time range, in query order. Each block is paired
/// with the position to resume from after it has been searched.
fn blocks_within<'a>(blocks: &'a [Arc<Block>], query: &Query) -> Vec<(&'a Block, Cursor)> {
    let mut overlapping = Vec::new();
    for block in blocks {
        let Some((oldest, newest)) = block.summary.bounds else {
            continue;
        };
        if !query.starts_after(newest.into()) && !query.ends_before(oldest.into()) {
            let last = if query.is_oldest_first {
                newest
            } else {
                oldest
            };
            overlapping.push((&**block, last.into()));
        }
    }

    if !query.is_oldest_first {
        overlapping.reverse();
    }
    overlapping
}
