//! Reads the journal forward from a point in time.

use std::ops::Range;
use std::time::Instant;

use bytes::{Buf as _, Bytes};
use memchr::memmem::Finder;
use prost::Message as _;
use tiercel_agent_host::clock::now;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::entry::{JOURNAL_ORIGIN, gap, micros};
use super::outline::{self, Outline};
use super::recorder::REORDER_WINDOW_MICROS;
use super::store::{Cursor, Reader, Stream};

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
            while let Some((time, block)) = cursor.next_block()
                && time < period.end.saturating_add(REORDER_WINDOW_MICROS)
            {
                let mut rest: &[u8] = if may_match(&block) { &block } else { &[] };
                while let Some(encoded) = next_entry(&mut rest) {
                    if may_match(encoded) {
                        visit(&Outline::parse(encoded).decode());
                    }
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
        mut visit: impl FnMut(&Outline<'_>),
    ) {
        let [mut quota, mut excess] = Stream::ALL.map(|stream| {
            let cursor = self
                .reader
                .cursor(stream, start_micros.saturating_sub(REORDER_WINDOW_MICROS));
            Entries {
                cursor,
                block: Bytes::new(),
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
            let mut rest = &*source.block;
            let Some(entry) = next_entry(&mut rest).map(Outline::parse) else {
                break;
            };
            let marker = (*JOURNAL_ORIGIN == entry.origin).then(|| entry.decode().kind());
            is_new_journal.get_or_insert(marker == Some(Kind::Gap));

            // Later entries count even if the clock was set back.
            has_started |= entry.time_micros >= start_micros;
            if has_started {
                has_eviction |= marker == Some(Kind::Eviction);
                visit(&entry);
            }
            let length = source.block.len() - rest.len();
            source.block.advance(length);
        }

        let mut visit = |entry: &JournalEntry| visit(&Outline::parse(&entry.encode_to_vec()));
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
}

impl Entries {
    /// Returns the next entry's time.
    fn peek(&mut self, deadline: Instant) -> Option<u64> {
        loop {
            if let Some(encoded) = next_entry(&mut &*self.block) {
                return Some(outline::time_micros(encoded));
            }
            (_, self.block) = self.cursor.next_block()?;
            if Instant::now() >= deadline {
                self.cursor.skip_to_newest();
            }
        }
    }
}

fn next_entry<'a>(block: &mut &'a [u8]) -> Option<&'a [u8]> {
    if block.is_empty() {
        return None;
    }
    let length = prost::decode_length_delimiter(&mut *block).ok()?;
    block.split_off(..length)
}
