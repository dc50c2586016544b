//! Reads the journal forward from a point in time.

use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;
use memchr::memmem::Finder;
use prost::Message as _;
use tiercel_agent_host::clock::now;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::entry::{gap, micros};
use super::store::{Cursor, Reader, Stream};

/// How far entries can be out of order, which happens when events wait for container metadata.
pub(super) const REORDER_WINDOW_MICROS: u64 = 15_000_000;

/// The journal's files, and the newest entries, which aren't in them yet.
#[derive(Debug)]
pub struct Snapshot {
    pub(super) reader: Reader,
    pub(super) unwritten: Vec<JournalEntry>,
}

impl From<Reader> for Snapshot {
    fn from(reader: Reader) -> Self {
        Self {
            reader,
            unwritten: Vec::new(),
        }
    }
}

impl Snapshot {
    /// Visits the origins' entries in a period. Returns whether it could read all of them.
    pub(super) fn find(
        &self,
        origins: &[Bytes],
        period: Range<u64>,
        deadline: Instant,
        mut visit: impl FnMut(&JournalEntry),
    ) -> bool {
        let finders = Vec::from_iter(origins.iter().map(Finder::new));
        let may_match = |bytes: &[u8]| finders.iter().any(|finder| finder.find(bytes).is_some());
        let mut visit = |entry: &JournalEntry| {
            if period.contains(&entry.time_unix_micros) && origins.contains(&entry.origin) {
                visit(entry);
            }
        };

        let mut is_complete = true;
        for stream in Stream::ALL {
            let mut cursor = self
                .reader
                .cursor(stream, period.start.saturating_sub(REORDER_WINDOW_MICROS));
            while let Some((time, mut block)) = cursor.next_block()
                && time < period.end.saturating_add(REORDER_WINDOW_MICROS)
            {
                if may_match(&block) {
                    std::iter::from_fn(|| next_entry(&mut block, may_match))
                        .for_each(|entry| visit(&entry));
                }
                if Instant::now() >= deadline {
                    cursor.skip_to_newest();
                }
            }
            is_complete &= cursor.failure.is_none();
        }
        self.unwritten.iter().for_each(visit);
        is_complete
    }

    /// Visits all entries since `start_micros` in order, followed by a gap for anything that is
    /// missing. At the deadline, it skips ahead to the newest entries.
    pub(super) fn replay(
        &self,
        start_micros: u64,
        deadline: Instant,
        mut visit: impl FnMut(&JournalEntry),
    ) {
        let [mut quota, mut excess] = Stream::ALL.map(|stream| {
            let cursor = self
                .reader
                .cursor(stream, start_micros.saturating_sub(REORDER_WINDOW_MICROS));
            Entries {
                cursor,
                block: Bytes::new(),
                next: None,
            }
        });

        // A flood must not use up the time for the entries that are within quota.
        let excess_deadline = part_way_to(deadline, 2);
        let mut has_started = false;
        let mut has_eviction = false;
        let mut is_new_journal = None;
        loop {
            let source = match (quota.peek(deadline), excess.peek(excess_deadline)) {
                (Some(first), Some(second)) if second < first => &mut excess,
                (Some(_), _) => &mut quota,
                (None, _) => &mut excess,
            };
            let Some(entry) = source.next.take() else {
                break;
            };
            is_new_journal.get_or_insert(entry.kind() == Kind::Gap);

            // Later entries count even if the clock was set back.
            has_started |= entry.time_unix_micros >= start_micros;
            if has_started {
                has_eviction |= entry.kind() == Kind::Eviction;
                visit(&entry);
            }
        }
        self.unwritten.iter().for_each(&mut visit);

        let now_micros = micros(now());
        for (cursor, may_be_evicted) in [
            (quota.cursor, is_new_journal != Some(true)),
            (excess.cursor, has_eviction),
        ] {
            let oldest = cursor.oldest_micros.unwrap_or(now_micros);
            if may_be_evicted && oldest > start_micros {
                visit(&gap(oldest, "older journal entries were deleted"));
            }
            if let Some(reason) = cursor.failure {
                visit(&gap(now_micros, reason));
            }
        }
    }
}

/// Returns the time at which `1 / divisor` of the remaining time will have passed.
pub(super) fn part_way_to(deadline: Instant, divisor: u32) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / divisor
}

/// One stream's entries.
struct Entries {
    cursor: Cursor,
    block: Bytes,
    next: Option<JournalEntry>,
}

impl Entries {
    /// Returns the next entry's time.
    fn peek(&mut self, deadline: Instant) -> Option<u64> {
        while self.next.is_none() {
            self.next = next_entry(&mut self.block, |_| true);
            if self.next.is_none() {
                if Instant::now() >= deadline {
                    self.cursor.skip_to_newest();
                }
                (_, self.block) = self.cursor.next_block()?;
            }
        }
        self.next.as_ref().map(|entry| entry.time_unix_micros)
    }
}

/// Decodes the next entry whose encoding passes `filter`.
fn next_entry(block: &mut Bytes, filter: impl Fn(&[u8]) -> bool) -> Option<JournalEntry> {
    while !block.is_empty() {
        let length = prost::decode_length_delimiter(&mut *block).ok()?;
        let encoded = block.split_to(length.min(block.len()));
        if filter(&encoded) {
            return JournalEntry::decode(&*encoded).ok();
        }
    }
    None
}
