//! Reads log entries: the latest from memory, older ones from the file.

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;

use openraft::{OptionalSend, RaftLogReader, StorageIOError};
use parking_lot::Mutex;

use super::error::LogError;
use super::tables::Tables;
use super::tail::Tail;
use crate::blocking::blocking;
use crate::protocol::types::{Entry, LogId, StorageError, TypeConfig};

/// Maximum size of the entries sent to a peer in one append request. Requests must be small,
/// because they are resent unless the peer receives, writes and acknowledges them within one
/// heartbeat interval. This limit is also well below the maximum message size.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// Reads the log while the writer appends to it. Clones share the same log.
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(super) tables: Arc<Tables>,
    pub(super) tail: Arc<Mutex<Tail>>,
}

impl LogReader {
    /// Returns the log ID of the entry at `index` if that entry is in the log or was the last one
    /// to be purged.
    pub(super) async fn log_id_at(&self, index: u64) -> Result<Option<LogId>, StorageError> {
        let purged = self.tail.lock().purged();
        if purged.is_some_and(|purged| purged.index == index) {
            return Ok(purged);
        }
        Ok(self
            .read(index, index + 1, usize::MAX)
            .await?
            .first()
            .map(|entry| entry.log_id))
    }

    /// Reads the entries in `start..end`. Unless `bytes_max` is `usize::MAX`, this may return only
    /// a prefix of the range.
    async fn read(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::new();
        let mut next = start;
        // Older entries are in the file and newer ones in memory. Entries can be evicted while this
        // loop runs, so look up the location on every iteration.
        while next < end {
            let part = self.locate(next, end);
            // `None` means the part was just evicted. The next iteration finds it in the file.
            let Some(part_entries) = self.read_part(&part, bytes_max).await? else {
                continue;
            };

            let last = part_entries.last().map(|entry| entry.log_id.index);
            entries.extend(part_entries);
            next = match (last, part) {
                (Some(last), _) => last + 1,
                // Every entry in this part has been purged.
                (None, Part::InFile(indexes)) => indexes.end() + 1,
                (None, Part::InMemory { .. }) => break,
            };

            // `bytes_max` applies to each part separately, so a size-limited read must stop after
            // the first part that has entries.
            if bytes_max != usize::MAX && !entries.is_empty() {
                break;
            }
        }
        Ok(entries)
    }

    /// Returns the first part of `start..end` that is entirely in the file or entirely in memory.
    fn locate(&self, start: u64, end: u64) -> Part {
        let tail = self.tail.lock();
        let end = end.min(tail.last().map_or(0, |last| last.index + 1));
        let in_file_end = tail.first_cached().unwrap_or(end).min(end);
        if start < in_file_end {
            Part::InFile(start..=in_file_end - 1)
        } else {
            Part::InMemory { start, end }
        }
    }

    /// Reads a part, or returns `None` if it has since been evicted from memory.
    async fn read_part(
        &self,
        part: &Part,
        bytes_max: usize,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        match part {
            Part::InMemory { start, end } => Ok(self.tail.lock().read(*start, *end, bytes_max)),
            Part::InFile(indexes) => {
                let tables = self.tables.clone();
                let indexes = indexes.clone();
                let start = *indexes.start();
                let result = blocking(move || tables.read(indexes, bytes_max)).await;
                let entries = result
                    .unwrap_or(Err(LogError::Stopped))
                    .map_err(|error| StorageIOError::read_log_at_index(start, &error))?;
                Ok(Some(entries))
            }
        }
    }
}

/// A range of log entries that is either in the file or in memory.
enum Part {
    InFile(RangeInclusive<u64>),
    InMemory { start: u64, end: u64 },
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, StorageError>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).await
    }

    /// Returns consecutive entries from `start`, or nothing if `start` was purged.
    ///
    /// In openraft 0.9, a former leader can briefly keep replicating while its log is being purged,
    /// and neither it nor the follower verifies that the first entry is `start`. If this method
    /// returned the remaining entries, the follower would skip the purged ones.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let entries = (start..).zip(self.read(start, end, APPEND_BYTES_MAX).await?);
        Ok(entries
            .map_while(|(index, entry)| (entry.log_id.index == index).then_some(entry))
            .collect())
    }
}
