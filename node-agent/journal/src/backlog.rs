//! Finds an origin's activity from before its first alert with priority Warning or higher.
//!
//! This *backlog* extends back to the last time the origin was idle for an hour, up to a maximum of
//! 24 hours. That covers the slow early stages of an intrusion without including yesterday's work
//! from the same login.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use memchr::memmem::Finder;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::entry::{JOURNAL_ORIGIN, gap};
use super::store::{Reader, Stream};

const HOUR_MICROS: u64 = 3_600_000_000;
const IDLE_MICROS: u64 = HOUR_MICROS;
const LOOKBACK_MICROS_MAX: u64 = 24 * HOUR_MICROS;

/// The maximum number of entries in a backlog. Process trees that raised an alert take priority.
pub(super) const ENTRIES_MAX: usize = 600;

/// The maximum number of gaps (markers for missing entries) in a backlog. The most recent are kept.
const GAPS_MAX: usize = 20;

/// The timeout for reading a backlog. The journal can't write new entries during the read.
const READ_TIMEOUT: Duration = Duration::from_millis(300);

/// Selects the entries in a backlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BacklogQuery {
    /// The origin, encoded like an entry's `origin` field.
    pub(super) origin: Bytes,
    /// The root PIDs of the process trees that raised an alert.
    pub(super) tree_pids: Vec<u32>,
    /// The start time of the first process tree that raised an alert. Gaps after this time are
    /// included even if they're older than all of the origin's entries.
    pub(super) tree_started_micros: u64,
    /// Excludes entries up to this time, because the cluster already has them.
    pub(super) after_micros: u64,
}

/// The entries found so far.
#[derive(Debug, Default)]
struct Backlog {
    in_alerting_trees: Vec<JournalEntry>,
    others: Vec<JournalEntry>,
    gaps: Vec<JournalEntry>,
    /// The timestamp of the origin's oldest entry found so far, or the current time if none has
    /// been found.
    oldest_micros: u64,
    /// Whether a limit caused entries to be omitted.
    truncated: bool,
}

/// Returns an origin's entries and the gaps between them, oldest first.
pub(super) fn read(reader: &Reader, query: &BacklogQuery, now_micros: u64) -> Vec<JournalEntry> {
    let deadline = Instant::now() + READ_TIMEOUT;
    let earliest = now_micros
        .saturating_sub(LOOKBACK_MICROS_MAX)
        .max(query.after_micros);
    let origin_finders = [&query.origin, &*JOURNAL_ORIGIN].map(Finder::new);
    let mut backlog = Backlog {
        oldest_micros: now_micros,
        ..Backlog::default()
    };

    let mut failure = None;
    for stream in Stream::ALL {
        let result = reader.scan(stream, |block| {
            if origin_finders
                .iter()
                .any(|finder| finder.find(block.bytes).is_some())
            {
                for entry in block.entries().into_iter().rev() {
                    backlog.add(entry, query, earliest);
                }
            }

            let timed_out = Instant::now() >= deadline;
            backlog.truncated |= timed_out;
            if timed_out || block.first_unix_micros < backlog.cutoff(earliest) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        match result {
            Ok(true) => {}
            Ok(false) => failure = Some("a journal file is corrupt".to_owned()),
            Err(error) => failure = Some(format!("failed to read the journal: {error}")),
        }
    }

    let mut entries = backlog.into_entries(query);
    entries.extend(failure.map(|reason| gap(now_micros, reason)));
    entries
}

impl Backlog {
    /// Returns the earliest time that the backlog covers, based on the entries seen so far.
    fn cutoff(&self, earliest: u64) -> u64 {
        earliest.max(self.oldest_micros.saturating_sub(IDLE_MICROS))
    }

    fn add(&mut self, entry: JournalEntry, query: &BacklogQuery, earliest: u64) {
        if entry.time_unix_micros <= self.cutoff(earliest) {
            return;
        }
        if entry.kind() == Kind::Gap && self.gaps.len() < GAPS_MAX {
            self.gaps.push(entry);
            return;
        }
        if entry.origin != query.origin {
            return;
        }

        self.oldest_micros = self.oldest_micros.min(entry.time_unix_micros);
        let list = if query.tree_pids.contains(&entry.tree_pid) {
            &mut self.in_alerting_trees
        } else {
            &mut self.others
        };

        // The store's `Quota` and `Excess` streams are scanned one after the other but overlap in
        // time, so entries can be found out of order.
        list.push(entry);
        if list.len() >= 2 * ENTRIES_MAX {
            self.truncated |= keep_newest(list, ENTRIES_MAX);
        }
    }

    fn into_entries(mut self, query: &BacklogQuery) -> Vec<JournalEntry> {
        self.truncated |= keep_newest(&mut self.in_alerting_trees, ENTRIES_MAX);
        self.truncated |= keep_newest(&mut self.others, ENTRIES_MAX - self.in_alerting_trees.len());

        let start = self.oldest_micros.min(query.tree_started_micros);
        let gaps = self.gaps.into_iter();
        let mut entries = Vec::from_iter(gaps.filter(|gap| gap.time_unix_micros > start));
        if self.truncated {
            // Older entries were omitted, so place the gap at the oldest entry kept in `others`, or
            // in `in_alerting_trees` if `others` is empty.
            let complete_from = self.others.last().or(self.in_alerting_trees.last());
            let time = complete_from.map_or(self.oldest_micros, |entry| entry.time_unix_micros);
            entries.push(gap(time, "too much earlier activity to send"));
        }

        entries.append(&mut self.in_alerting_trees);
        entries.append(&mut self.others);
        entries.sort_by_key(|entry| entry.time_unix_micros);
        entries
    }
}

/// Sorts entries newest first and truncates them to `count`. Returns whether any were removed.
fn keep_newest(entries: &mut Vec<JournalEntry>, count: usize) -> bool {
    entries.sort_by_key(|entry| Reverse(entry.time_unix_micros));
    let has_more = entries.len() > count;
    entries.truncate(count);
    has_more
}
