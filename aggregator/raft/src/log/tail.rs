//! An in-memory cache of the latest log entries, which makes them readable before they are durable.

use std::collections::{BTreeMap, VecDeque};

use super::tables::LogContents;
use crate::protocol::types::{Entry, LogId};

/// Maximum size of the cache. The cache serves peers that are nearly caught up. Entries that aren't
/// durable yet are never evicted, so they can exceed this limit. The `ingest` settings bound their
/// size instead.
pub(super) const CACHED_BYTES_MAX: usize = 16 << 20;

/// Sizes count only encoded bytes, but the small entries of a quiet cluster take several times as
/// much memory. This is enough for 32 full append requests.
const CACHED_ENTRIES_MAX: usize = 2_048;

/// Limits for one purge step. Purging blocks openraft and delays acks, and purging everything in
/// one step takes about 250ms.
const PURGE_STEP_ENTRIES: usize = 128;
const PURGE_STEP_BYTES: usize = 2 << 20;

/// The part of the log that is available without disk access.
#[derive(Debug, Default)]
pub(super) struct Tail {
    cached: BTreeMap<u64, Entry>,
    cached_bytes: usize,
    /// Size in bytes of every entry in the log, cached or not, starting at `first_index`.
    sizes: VecDeque<usize>,
    /// The sum of `sizes`.
    total_bytes: u64,
    first_index: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    /// Index of the last durable entry.
    durable_through: u64,
    /// Bytes appended since the process started.
    appended_bytes: u64,
}

impl Tail {
    pub(super) fn new(contents: &LogContents) -> Self {
        let first_index = contents
            .sizes
            .first()
            .map_or_else(|| next_index(contents.purged), |(index, _)| *index);
        let sizes: VecDeque<usize> = contents.sizes.iter().map(|(_, bytes)| *bytes).collect();
        let last = contents
            .last
            .as_ref()
            .map(|entry| entry.log_id)
            .or(contents.purged);

        Self {
            total_bytes: sizes.iter().map(|bytes| *bytes as u64).sum(),
            sizes,
            first_index,
            last,
            purged: contents.purged,
            durable_through: last.map_or(0, |last| last.index),
            ..Self::default()
        }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.last
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub(super) fn append(&mut self, entry: Entry, bytes: usize) {
        if self.sizes.is_empty() {
            self.first_index = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.sizes.push_back(bytes);
        self.total_bytes += bytes as u64;
        self.cached_bytes += bytes;
        self.appended_bytes += bytes as u64;
        self.cached.insert(entry.log_id.index, entry);
    }

    /// Marks entries up to `through` as durable, then evicts durable entries until the cache is
    /// within its limits.
    pub(super) fn set_durable(&mut self, through: u64) {
        self.durable_through = self.durable_through.max(through);
        while self.cached_bytes > CACHED_BYTES_MAX || self.cached.len() > CACHED_ENTRIES_MAX {
            match self.cached.first_key_value() {
                Some((index, _)) if *index <= self.durable_through => self.evict_first_cached(),
                Some(_) | None => break,
            }
        }
    }

    /// Removes the entries from `first` onward.
    pub(super) fn truncate(&mut self, first: u64, new_last: Option<LogId>) {
        for index in self.cached.split_off(&first).into_keys() {
            self.cached_bytes -= self.size(index);
        }
        let kept = usize::try_from(first.saturating_sub(self.first_index)).unwrap_or(usize::MAX);
        while self.sizes.len() > kept {
            self.total_bytes -= self.sizes.pop_back().unwrap_or(0) as u64;
        }
        self.durable_through = self.durable_through.min(first.saturating_sub(1));
        self.last = new_last;
    }

    /// Removes the entries up to and including `through`.
    pub(super) fn purge(&mut self, through: LogId) {
        while self
            .cached
            .first_key_value()
            .is_some_and(|(index, _)| *index <= through.index)
        {
            self.evict_first_cached();
        }
        while self.first_index <= through.index {
            self.total_bytes -= self.sizes.pop_front().unwrap_or(0) as u64;
            self.first_index += 1;
        }
        self.purged = Some(through);
        self.last = self.last.max(Some(through));
        self.durable_through = self.durable_through.max(through.index);
    }

    /// Returns the index of the first entry in memory.
    pub(super) fn first_cached(&self) -> Option<u64> {
        self.cached.first_key_value().map(|(index, _)| *index)
    }

    /// Reads cached entries totaling at most `bytes_max`, or a single oversized entry. Returns
    /// `None` if `start` has been evicted.
    pub(super) fn read(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        if self.first_cached().is_some_and(|first| start < first) {
            return None;
        }
        // A former leader may still request entries past the end of its truncated log.
        let end = end.max(start);
        let mut bytes = 0;
        let entries = self
            .cached
            .range(start..end)
            .take_while(|(index, _)| {
                let is_first = bytes == 0;
                bytes += self.size(**index);
                is_first || bytes <= bytes_max
            })
            .map(|(_, entry)| entry.clone())
            .collect();
        Some(entries)
    }

    /// Splits a purge into small steps and returns the last index of each step. The purge stops at
    /// `index_max`, or once at most `bytes_kept_max` bytes remain.
    pub(super) fn purge_points(&self, bytes_kept_max: u64, index_max: u64) -> Vec<u64> {
        let mut bytes = self.total_bytes;
        let mut points = Vec::new();
        let mut step_end = None;
        let mut step_entries = 0;
        let mut step_bytes = 0;
        for (index, size) in (self.first_index..=index_max).zip(&self.sizes) {
            if bytes <= bytes_kept_max {
                break;
            }
            bytes -= *size as u64;

            step_end = Some(index);
            step_entries += 1;
            step_bytes += size;
            if step_entries >= PURGE_STEP_ENTRIES || step_bytes >= PURGE_STEP_BYTES {
                points.extend(step_end.take());
                step_entries = 0;
                step_bytes = 0;
            }
        }
        points.extend(step_end);
        points
    }

    fn size(&self, index: u64) -> usize {
        let offset = usize::try_from(index.saturating_sub(self.first_index)).unwrap_or(usize::MAX);
        self.sizes.get(offset).copied().unwrap_or(0)
    }

    fn evict_first_cached(&mut self) {
        if let Some((index, _)) = self.cached.pop_first() {
            self.cached_bytes -= self.size(index);
        }
    }
}

fn next_index(after: Option<LogId>) -> u64 {
    after.map_or(0, |log_id| log_id.index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_entries_are_evicted_once_durable() {
        let mut tail = Tail::default();
        for index in 0..10_000 {
            let mut entry = Entry::default();
            entry.log_id.index = index;
            tail.append(entry, 30);
        }

        tail.set_durable(99);
        assert_eq!(tail.first_cached(), Some(100));
        tail.set_durable(9_999);
        assert_eq!(tail.cached.len(), CACHED_ENTRIES_MAX);
    }

    #[test]
    fn purge_steps_are_limited_by_entries_and_bytes() {
        let tail = |bytes| {
            Tail::new(&LogContents {
                sizes: (101..500).map(|index| (index, bytes)).collect(),
                ..LogContents::default()
            })
        };
        assert_eq!(tail(100).purge_points(0, 400), [228, 356, 400]);
        assert_eq!(tail(512 << 10).purge_points(0, 108), [104, 108]);
    }
}
