//! Searches: reads the columns of the history from the newest alert to the oldest.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use rustc_hash::FxHashSet;
use tiercel_proto::AlertId;
use tiercel_state::{UnixMillis, rfc3339};
use tokio::sync::Semaphore;

use crate::backend::{Backend, Resolution, Visit};
use crate::block::columns::Part;
use crate::block::{Block, Reader, id_hash};
use crate::record::{Key, Span};
use crate::store::Store;
use crate::{Cursor, Filter, HistoryAlert, HistoryError, Page, Query};

/// Time limit for one page. The client continues with the cursor.
const PAGE_TIME_MAX: Duration = Duration::from_millis(400);

/// Time limit for one count.
const COUNT_TIME_MAX: Duration = Duration::from_secs(5);

/// Searches that run at the same time. Each uses one core, and the cluster must accept alerts
/// meanwhile.
const SEARCHES_MAX: usize = 2;

/// Blocks that one search reads at the same time.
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

    /// Returns the alerts with these IDs that match the filter. If two alerts have the same ID, the
    /// later one is returned. That can happen to alerts without a spool after a new Raft log has
    /// started.
    fn find(
        &self,
        alert_ids: &[AlertId],
        filter: &Filter,
    ) -> Result<Vec<HistoryAlert>, HistoryError> {
        let mut wanted: FxHashSet<AlertId> = alert_ids.iter().copied().collect();
        let hashes: FxHashSet<u32> = alert_ids.iter().map(id_hash).collect();

        // The blocks are searched newest first. The hashes of the IDs select the candidate rows.
        // Only then is `part` read, which has the columns that the filter needs.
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

            // Different IDs can have the same hash, so the IDs themselves are compared too.
            for alert in alerts.into_iter().flatten().rev() {
                if wanted.remove(&alert.alert_id) {
                    found.push(alert);
                }
            }
            if wanted.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    fn alerts_at(&self, positions: &[Cursor]) -> Result<Vec<HistoryAlert>, HistoryError> {
        let wanted: BTreeSet<Key> = positions.iter().map(|position| position.key()).collect();
        let keys = |(oldest, newest)| Cursor::from(oldest).key()..=Cursor::from(newest).key();
        let mut blocks = self.blocks();
        blocks.retain(|block| {
            block
                .summary
                .ends
                .is_some_and(|ends| wanted.range(keys(ends)).next().is_some())
        });

        let mut found = Vec::new();
        for block in blocks {
            let alerts = block.read(|reader| {
                let part = reader.part(&[])?;
                let rows = wanted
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
            .find_map(|block| block.summary.ends)
            .map(|(oldest, _)| oldest.received_at))
    }

    fn missing(&self, query: &Query) -> Option<String> {
        describe(self.unavailable(), query)
    }

    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        _: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError> {
        let blocks = self.blocks();
        let stopped_at = search(&blocks, query, columns, COUNT_TIME_MAX, |_, part, rows| {
            visit(&part, rows);
            Ok(ControlFlow::Continue(()))
        })?;

        let stopped = stopped_at.map(|at| {
            let limit = COUNT_TIME_MAX.as_secs();
            let at = rfc3339(at.received_at);
            format!("the search was stopped after {limit} s: alerts before {at} are not counted")
        });
        Ok(match (self.missing_in(&blocks, query), stopped) {
            (Some(missing), Some(stopped)) => Some(format!("{missing}; {stopped}")),
            (missing, stopped) => missing.or(stopped),
        })
    }
}

impl Store {
    /// Returns one page of matching alerts. The page is shorter if `time_max` passes first.
    pub(crate) fn page(&self, query: &Query, time_max: Duration) -> Result<Page, HistoryError> {
        let blocks = self.blocks();
        let mut alerts: Vec<HistoryAlert> = Vec::new();

        // `search` calls the closure with the matching `rows` of each block, and with the columns
        // that it has read (`part`). It returns a position only if it was cancelled or ran out of
        // time.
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

        // If the page is full, the next page begins after its last alert. If the search ran out of
        // time, the next page begins where it stopped.
        let next_cursor = alerts
            .last()
            .filter(|_| alerts.len() >= query.limit)
            .map(|alert| alert.cursor)
            .or(stopped_at);

        // Only gaps in the period that this page has covered are reported. `cursor` is the newer
        // end of the period of a query, and `after` is the older end.
        let mut searched = query.clone();
        if query.is_oldest_first {
            searched.cursor = next_cursor.or(query.cursor);
        } else {
            searched.after = next_cursor.or(query.after);
        }
        let missing = self.missing_in(&blocks, &searched);

        // The head is the position of the newest alert in the history, whether it matches or not.
        let head = blocks
            .iter()
            .rev()
            .find_map(|block| block.summary.ends)
            .map(|(_, newest)| newest.into());
        Ok(Page {
            alerts,
            next_cursor,
            head,
            missing,
        })
    }

    /// Returns the alerts in these rows of a block, which are in ascending order.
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

        let alerts = reader.alerts_of(part, rows)?;
        let alerts = Vec::from_iter(alerts.into_iter().map(|(_, alert)| alert.into()));
        let evicted = self.cache.lock().add(&alerts);
        self.stats.lock().cache_evictions += evicted;
        Ok(alerts)
    }

    /// Describes the alerts that a search in these blocks could not see, including the alerts of
    /// blocks that it has found damaged.
    fn missing_in(&self, blocks: &[Arc<Block>], query: &Query) -> Option<String> {
        let intact = blocks
            .iter()
            .filter(|block| !block.is_damaged())
            .map(|block| block.span());
        let spans = intact.chain(self.queue.out_of_reach().map(Span::at));
        let gaps = self.segments.retention.gaps_between(spans, self.time());
        describe(gaps, query)
    }
}

/// Describes the gaps in the period of the query.
fn describe(mut gaps: Vec<Span>, query: &Query) -> Option<String> {
    gaps.retain(|gap| !query.is_before(gap.through.into()) && !query.is_after(gap.after.into()));
    Span::describe(&gaps).map(|alerts| format!("the history of this node lacks {alerts}"))
}

/// Calls `visit` for each block with matching rows, in the order of the query, until `visit`
/// breaks. `visit` gets the matching rows, and a part with the `columns` of their block.
///
/// If the search is cancelled or takes longer than `time_max`, it returns the position at which it
/// has stopped. It always reads at least one block.
fn search(
    blocks: &[Arc<Block>],
    query: &Query,
    columns: &[&str],
    time_max: Duration,
    mut visit: impl FnMut(&Block, Part, Vec<u32>) -> Result<ControlFlow<()>, HistoryError>,
) -> Result<Option<Cursor>, HistoryError> {
    let started = Instant::now();
    let filter_columns: Vec<_> = query.filter.columns().collect();
    let wanted = blocks_within(blocks, query);

    // Returns the matching rows of a block and its columns, or `None` if no row matches.
    let select = &|reader: &mut Reader| {
        let part = reader.part(&filter_columns)?;
        let rows = query.filter.select(&part, query.rows_within(&part.keys));
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some((rows, reader.add_columns(part, columns)?)))
    };

    thread::scope(|scope| {
        // The threads take the blocks in turns. Each ends when its channel is closed.
        let mut channels = Vec::new();
        for first in 0..THREADS.min(wanted.len()) {
            let (sender, results) = sync_channel(1);
            let mut blocks = wanted.iter().skip(first).step_by(THREADS);
            scope.spawn(move || blocks.all(|(block, _)| sender.send(block.read(select)).is_ok()));
            channels.push(results);
        }

        // Reading the channels in the same turns keeps the blocks in order.
        for ((block, last_position), results) in wanted.iter().zip(channels.iter().cycle()) {
            // `recv` fails only after a panic, which ends the process: see `profile.release`.
            let matching = results.recv().unwrap_or(Ok(None))?.flatten();
            if let Some((rows, part)) = matching
                && visit(block, part, rows)?.is_break()
            {
                break;
            }
            if query.cancelled.load(Ordering::Relaxed) || started.elapsed() > time_max {
                return Ok(Some(*last_position));
            }
        }
        Ok(None)
    })
}

/// Returns the blocks that have alerts in the period of the query, in the order of the query. Each
/// comes with the position of its last alert in that order.
fn blocks_within<'a>(blocks: &'a [Arc<Block>], query: &Query) -> Vec<(&'a Block, Cursor)> {
    let mut wanted = Vec::new();
    for block in blocks {
        let Some((oldest, newest)) = block.summary.ends else {
            continue;
        };
        if !query.is_before(newest.into()) && !query.is_after(oldest.into()) {
            let last = if query.is_oldest_first {
                newest
            } else {
                oldest
            };
            wanted.push((&**block, last.into()));
        }
    }

    if !query.is_oldest_first {
        wanted.reverse();
    }
    wanted
}
