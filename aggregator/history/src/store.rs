//! The files of the history: one thread writes them in log order, queries scan them backwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use redb::{Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, WriteTransaction};
use tiercel_disk::DiskError;
use tiercel_proto::AlertId;
use tiercel_proto::error::Chain;
use tiercel_state::{ArchiveAlert, ArchiveCursor, UnixMillis};

use super::block::{self, Block};
use super::record::{HistoryRecord, Key};
use super::segment::{self, Segments};
use super::series::{AlertLabels, Counts, SeriesCount, SeriesLabels, SeriesTable, SeriesUpdate};
use super::tables::{self, BLOCKS, FORMAT, RUNS, StoredBlock, Tables, Totals};
use super::{Cursor, Filter, HistoryAlert, HistoryError};

/// Page cache of the file; the default of the library is 1 GiB. The kernel caches the file too.
const CACHE_BYTES: usize = 16 << 20;

/// Limit for encoded alerts in one page for an archive, in bytes.
const ARCHIVE_PAGE_BYTES_MAX: usize = 2 << 20;
/// A page for more than a thousand alerts has this much for each: twice the usual size.
const ARCHIVE_ALERT_BYTES: usize = 2 << 10;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ArchivePage {
    /// The alerts, oldest first.
    pub alerts: Vec<ArchiveAlert>,
    /// The last alert that was read; `None` if there was none.
    pub through: Option<ArchiveCursor>,
    /// Whether it has reached the limit of alerts or of bytes.
    pub is_full: bool,
}

/// Recent blocks and the index in a database, older blocks in segments. Totals and series are cached in memory.
#[derive(Debug)]
pub(super) struct Store {
    /// `None` if it could not be opened again after a failed write.
    database: Mutex<Option<Database>>,
    path: PathBuf,
    /// Locked while a change of the segments is committed, so that a query sees both or neither.
    pub(super) segments: Mutex<Arc<Segments>>,
    pub(super) next_segment: AtomicU64,
    pub(super) recent_columns: Mutex<RecentColumns>,
    /// Increased with `segments` locked when recent alerts have moved to a segment.
    pub(super) epoch: AtomicU64,
    totals: Mutex<Totals>,
    series: Mutex<SeriesTable>,
}

/// The history after one commit, for one query.
pub(super) struct Snapshot {
    transaction: ReadTransaction,
    pub(super) blocks: ReadOnlyTable<Key, StoredBlock<'static>>,
    pub(super) segments: Arc<Segments>,
    /// Number of times that recent alerts have moved to a segment.
    pub(super) epoch: u64,
}

/// Columns of the alerts that are not in a segment yet. Their size is limited like that of a segment.
#[derive(Debug, Default)]
pub(super) struct RecentColumns {
    /// [`Snapshot::epoch`] of the columns.
    pub(super) epoch: u64,
    pub(super) parts: Vec<RecentPart>,
}

#[derive(Debug, Clone)]
pub(super) struct RecentPart {
    pub(super) last_block: Key,
    /// Position of the newest alert.
    pub(super) newest: Key,
    pub(super) is_full: bool,
    pub(super) columns: Arc<[u8]>,
}

impl Store {
    pub(super) fn open(path: &Path) -> Result<Self, HistoryError> {
        let failed = |source: redb::Error| match source.into() {
            DiskError::Damaged(fault) => HistoryError::Damaged { path: path.to_owned(), fault },
            source @ (DiskError::Full
            | DiskError::Permission
            | DiskError::InUse
            | DiskError::EarlierFailure
            | DiskError::Io(_)
            | DiskError::Database(_)) => HistoryError::Open { path: path.to_owned(), source },
        };
        // Without the check, the library panics when it reads a damaged page.
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create(path)
            .map_err(|error| failed(error.into()))?;
        let found = tables::prepare(&database).map_err(failed)?;
        if found != FORMAT {
            return Err(HistoryError::OtherFormat { path: path.to_owned(), found, known: FORMAT });
        }
        let totals = tables::read_totals(&database).map_err(failed)?;
        let series = SeriesTable::restore(tables::read_series(&database).map_err(failed)?);
        let segments = segment::open(&path.with_extension(""), tables::read_segments(&database)?)?;
        let next_segment = segments.values().map(|segment| segment.info.id + 1).max().unwrap_or(1);
        let store = Self {
            database: Mutex::new(Some(database)),
            path: path.to_owned(),
            segments: Mutex::new(Arc::new(segments)),
            next_segment: AtomicU64::new(next_segment),
            recent_columns: Mutex::default(),
            epoch: AtomicU64::new(0),
            totals: Mutex::new(totals),
            series: Mutex::new(series),
        };
        store.set_totals(totals);
        Ok(store)
    }

    /// Opens the files again. After a failed write, the library accepts no further operation, even if the cause is resolved.
    pub(super) fn reopen(&self) -> Result<(), HistoryError> {
        // Locked in the same order as by a query.
        let mut segments = lock(&self.segments);
        let mut database = lock(&self.database);
        // The file remains locked until the last query has finished.
        *database = None;
        let reopened = Self::open(&self.path)?;
        // The failed transaction may have been committed.
        *segments = Arc::clone(&lock(&reopened.segments));
        *lock(&self.totals) = reopened.totals();
        std::mem::swap(&mut *lock(&self.series), &mut *lock(&reopened.series));
        self.epoch.fetch_add(1, Ordering::Relaxed);
        self.next_segment.fetch_max(reopened.next_segment.load(Ordering::Relaxed), Ordering::Relaxed);
        *database = lock(&reopened.database).take();
        Ok(())
    }

    pub(super) fn begin_write(&self) -> Result<WriteTransaction, HistoryError> {
        let database = lock(&self.database);
        let database = database.as_ref().ok_or_else(|| HistoryError::write(redb::Error::PreviousIo))?;
        database.begin_write().map_err(HistoryError::write)
    }

    fn begin_read(&self) -> Result<ReadTransaction, HistoryError> {
        let database = lock(&self.database);
        let database = database.as_ref().ok_or_else(|| HistoryError::read(redb::Error::PreviousIo))?;
        database.begin_read().map_err(HistoryError::read)
    }

    /// The directory of the segments.
    pub(super) fn directory(&self) -> PathBuf {
        self.path.with_extension("")
    }

    /// Size of the database, including its free pages.
    pub(super) fn index_bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |metadata| metadata.len())
    }

    /// Publishes the totals after a commit.
    pub(super) fn set_totals(&self, totals: Totals) {
        let segment_bytes: u64 = lock(&self.segments).values().map(|segment| segment.info.bytes()).sum();
        *lock(&self.totals) = Totals { bytes: self.index_bytes() + segment_bytes, ..totals };
    }

    pub(super) fn totals(&self) -> Totals {
        *lock(&self.totals)
    }

    pub(super) fn series(&self) -> Vec<(SeriesLabels, SeriesCount)> {
        lock(&self.series).snapshot()
    }

    pub(super) fn overflow_series_alerts(&self) -> u64 {
        lock(&self.series).overflow()
    }

    /// Removes the stored log position. Must be called before the first append.
    pub(super) fn reset_position(&self) -> Result<(), HistoryError> {
        let totals = Totals { last_position: None, ..self.totals() };
        let transaction = self.begin_write()?;
        Tables::open(&transaction)?.write_totals(&totals)?;
        transaction.commit().map_err(HistoryError::write)?;
        self.set_totals(totals);
        Ok(())
    }

    /// Writes records that are not stored yet and returns their number. They are on disk when it returns. Only the
    /// writer thread calls it, so the totals cannot change in between.
    pub(super) fn append(&self, records: &[HistoryRecord]) -> Result<usize, HistoryError> {
        let mut update = SeriesUpdate::default();
        let written = self.try_append(records, &mut update);
        if written.is_err() {
            lock(&self.series).undo(&update);
        }
        written
    }

    fn try_append(&self, records: &[HistoryRecord], update: &mut SeriesUpdate) -> Result<usize, HistoryError> {
        let mut totals = self.totals();
        let transaction = self.begin_write()?;
        let mut tables = Tables::open(&transaction)?;
        let mut block = Block::default();
        let mut counts = Counts::default();
        let mut stored = 0;
        for record in records {
            if totals.last_position.is_some_and(|last| record.position <= last) {
                continue;
            }
            totals.last_position = Some(record.position);
            let labels = match AlertLabels::of(&record.record.alert) {
                Ok(labels) => labels,
                Err(error) => {
                    // The alert was parsed before it was proposed, so this is a bug. It must not block later records.
                    tracing::error!(alert = %record.record.id, error = %Chain(&error), "failed to decode alert, skipped");
                    continue;
                }
            };
            block.push(record, labels.source())?;
            counts.add(labels, record.record.received_at);
            totals.newest_at = totals.newest_at.max(Some(record.record.received_at));
            stored += 1;
            if block.is_full() {
                totals.add(&block);
                tables.insert(&block, (0, 0, &block.bytes))?;
                block = Block::default();
            }
        }
        if block.records > 0 {
            totals.add(&block);
            tables.insert(&block, (0, 0, &block.bytes))?;
        }
        *update = lock(&self.series).count(&counts);
        tables.write_series(&lock(&self.series), update)?;
        tables.write_totals(&totals)?;
        drop(tables);
        transaction.commit().map_err(HistoryError::write)?;
        self.set_totals(totals);
        Ok(stored)
    }

    /// Removes inactive series. Only the writer thread calls it.
    pub(super) fn remove_idle_series(&self, now: UnixMillis) -> Result<(), HistoryError> {
        let idle = lock(&self.series).idle(now);
        if idle.is_empty() {
            return Ok(());
        }
        let transaction = self.begin_write()?;
        let mut tables = Tables::open(&transaction)?;
        idle.iter().try_for_each(|labels| tables.remove_series(labels))?;
        drop(tables);
        transaction.commit().map_err(HistoryError::write)?;
        let mut series = lock(&self.series);
        idle.iter().for_each(|labels| series.remove(labels));
        Ok(())
    }

    pub(super) fn get(&self, alert_id: &AlertId, filter: &Filter) -> Result<Option<HistoryAlert>, HistoryError> {
        let snapshot = self.snapshot()?;
        let runs = snapshot.transaction.open_table(RUNS).map_err(HistoryError::read)?;
        let mut before = runs.range(..=tables::id_key(alert_id)).map_err(HistoryError::read)?;
        // If this run belongs to another lane or ends before the alert, the history does not contain it.
        let Some(run) = before.next_back() else { return Ok(None) };
        let key = run.map_err(HistoryError::read)?.1.value();
        let Some(block) = snapshot.blocks.get(key).map_err(HistoryError::read)? else { return Ok(None) };
        let block = tables::read_block(key, block.value(), &snapshot.segments);
        let rows = block::rows(Cursor::from_key(key), &block);
        // IDs without a spool can repeat after a new log has started. The later alert is returned.
        match rows.iter().rev().find(|row| row.alert_id == *alert_id) {
            Some(row) if filter.matches(row)? => row.to_archive_alert().map(|alert| Some(alert.into())),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns the number of the newest alert.
    pub(super) fn last_number(&self) -> Result<Option<u64>, HistoryError> {
        let snapshot = self.snapshot()?;
        let newest = snapshot.blocks.range::<Key>(..).map_err(HistoryError::read)?.next_back();
        let Some((key, block)) = newest.transpose().map_err(HistoryError::read)? else { return Ok(None) };
        let block = tables::read_block(key.value(), block.value(), &snapshot.segments);
        Ok(block::rows(Cursor::from_key(key.value()), &block).last().map(|row| row.archive_cursor().number))
    }

    pub(super) fn read_after(
        &self,
        after: Option<ArchiveCursor>,
        alerts_max: usize,
    ) -> Result<ArchivePage, HistoryError> {
        let bytes_max = ARCHIVE_PAGE_BYTES_MAX.max(alerts_max.saturating_mul(ARCHIVE_ALERT_BYTES));
        let start = after.map_or((0, 0, 0), |after| (after.received_at.0, after.log_index, after.offset));
        let Snapshot { blocks, segments, .. } = self.snapshot()?;
        // The block that contains the cursor starts before it.
        let first = blocks.range(..=start).map_err(HistoryError::read)?.next_back();
        let first = first.transpose().map_err(HistoryError::read)?.map_or(start, |(key, _)| key.value());
        let mut page = ArchivePage::default();
        let mut bytes = 0;
        for entry in blocks.range(first..).map_err(HistoryError::read)? {
            let (key, block) = entry.map_err(HistoryError::read)?;
            let block = tables::read_block(key.value(), block.value(), &segments);
            for row in block::rows(Cursor::from_key(key.value()), &block) {
                if after.is_some() && row.cursor().key() <= start {
                    continue;
                }
                page.alerts.extend(readable(row.to_archive_alert()));
                page.through = Some(row.archive_cursor());
                bytes += row.body.len();
                if page.alerts.len() >= alerts_max || bytes >= bytes_max {
                    return Ok(ArchivePage { is_full: true, ..page });
                }
            }
        }
        Ok(page)
    }

    /// Opens the state after the last commit. Its segments are not deleted while it is used.
    pub(super) fn snapshot(&self) -> Result<Snapshot, HistoryError> {
        let segments = lock(&self.segments);
        let transaction = self.begin_read()?;
        let blocks = transaction.open_table(BLOCKS).map_err(HistoryError::read)?;
        let epoch = self.epoch.load(Ordering::Relaxed);
        Ok(Snapshot { transaction, blocks, segments: Arc::clone(&segments), epoch })
    }
}

/// Skips a damaged alert, so that all others remain available.
pub(super) fn readable<T>(alert: Result<T, HistoryError>) -> Option<T> {
    let report = |error: &HistoryError| tracing::warn!(error = %Chain(error), "history is damaged, skipped an alert");
    alert.inspect_err(report).ok()
}

impl Totals {
    fn add(&mut self, block: &Block) {
        self.records += block.records;
        self.recent_bytes += block.bytes.len() as u64;
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every statement leaves the values consistent, so a panic cannot have damaged them.
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
