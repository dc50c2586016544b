//! Reads a journal entry and the surrounding entries from its origin.

use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use std::time::Instant;

use memchr::memmem::Finder;
use prost::Message as _;
use tiercel_proto::journal::RESPONSE_PAYLOAD_BYTES_MAX;
use tiercel_proto::journal_search::EXCERPT_MINUTES;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{EntryId, JournalEntry, JournalExcerpt};

use super::entry::{JOURNAL_ORIGIN, decode_origin, gap};
use super::recorder::REORDER_WINDOW_MICROS;
use super::search::STARTUP_DELAY_MICROS_MAX;
use super::store::{Block, Reader, Stream};

const MINUTE_MICROS: u64 = 60_000_000;

/// More entries than this never fit in a response.
const ENTRIES_MAX: usize = 2_000;
const GAPS_MAX: usize = 20;

/// The protobuf tag and length that precede each entry.
const FRAMING_BYTES: usize = 4;

/// Returns the entries closest in time to the entry with this ID, or `None` if the journal doesn't
/// contain it.
///
/// # Errors
/// Fails if the journal can't be read, or if the deadline passes before the entry is found.
pub fn read_excerpt(
    reader: &Reader,
    id: EntryId,
    deadline: Instant,
) -> io::Result<Option<JournalExcerpt>> {
    let Some(center) = find_entry(reader, id, deadline)? else {
        return Ok(None);
    };

    let period = around(id, EXCERPT_MINUTES * MINUTE_MICROS);
    let mut neighbors = Neighbors {
        origin_finder: Finder::new(&center.origin).into_owned(),
        center,
        period: period.clone(),
        entries: Vec::new(),
        gaps: Vec::new(),
        resumed_micros: u64::MAX,
        excerpt: JournalExcerpt::default(),
    };
    let failure = match scan_since(reader, *period.start(), deadline, |block| {
        neighbors.visit(block)
    }) {
        Ok(true) => None,
        Ok(false) => Some("a journal file is corrupt".to_owned()),
        Err(error) => Some(format!("failed to read the journal: {error}")),
    };
    Ok(Some(neighbors.finish(failure)))
}

fn around(id: EntryId, margin_micros: u64) -> RangeInclusive<u64> {
    let time = id.time_unix_micros;
    time.saturating_sub(margin_micros)..=time.saturating_add(margin_micros)
}

fn find_entry(reader: &Reader, id: EntryId, deadline: Instant) -> io::Result<Option<JournalEntry>> {
    let period = around(id, REORDER_WINDOW_MICROS);
    let mut found = None;
    let result = scan_since(reader, *period.start(), deadline, |block| {
        if found.is_none() && block.first_unix_micros <= *period.end() {
            let mut entries = block.entries().into_iter();
            found = entries.find(|entry| entry.id() == Some(id));
        }
    });
    if found.is_none() {
        result?;
    }
    Ok(found)
}

/// Visits the blocks of both streams back to `since_micros`, and returns whether they were intact.
fn scan_since(
    reader: &Reader,
    since_micros: u64,
    deadline: Instant,
    mut visit: impl FnMut(Block<'_>),
) -> io::Result<bool> {
    let mut is_intact = true;
    for stream in Stream::ALL {
        is_intact &= reader.scan(stream, |block| {
            let is_last = block.first_unix_micros < since_micros;
            visit(block);
            if is_last || Instant::now() >= deadline {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        if Instant::now() >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
    Ok(is_intact)
}

/// An excerpt under construction.
struct Neighbors {
    center: JournalEntry,
    origin_finder: Finder<'static>,
    period: RangeInclusive<u64>,
    entries: Vec<JournalEntry>,
    /// The oldest gaps since the start of the period.
    gaps: Vec<JournalEntry>,
    /// The first known time after the period at which the agent was recording. A gap is written
    /// when it ends, so gaps up to this time may reach into the period.
    resumed_micros: u64,
    excerpt: JournalExcerpt,
}

impl Neighbors {
    fn visit(&mut self, block: Block<'_>) {
        self.track_resumption(block.first_unix_micros);
        let has_neighbors = block.first_unix_micros <= *self.period.end()
            && self.origin_finder.find(block.bytes).is_some();
        if !has_neighbors && memchr::memmem::find(block.bytes, &JOURNAL_ORIGIN).is_none() {
            return;
        }

        for mut entry in block.entries() {
            let time = entry.time_unix_micros;
            self.track_resumption(time);

            if matches!(entry.kind(), Kind::Gap | Kind::Eviction) {
                if time >= *self.period.start() {
                    self.gaps.push(entry);
                }
            } else if entry.origin == self.center.origin
                && self.period.contains(&time)
                && entry != self.center
            {
                entry.origin = Default::default();
                self.entries.push(entry);
            }
        }

        self.gaps.sort_by_key(|gap| gap.time_unix_micros);
        self.gaps.truncate(GAPS_MAX);
        if self.entries.len() >= ENTRIES_MAX {
            self.keep_closest(RESPONSE_PAYLOAD_BYTES_MAX);
        }
    }

    fn track_resumption(&mut self, time_micros: u64) {
        if time_micros > *self.period.end() {
            self.resumed_micros = self.resumed_micros.min(time_micros);
        }
    }

    fn keep_closest(&mut self, bytes_max: usize) {
        let center = self.center.time_unix_micros;
        self.entries
            .sort_by_key(|entry| entry.time_unix_micros.abs_diff(center));

        // Each side gets half of the space, so that a burst on one side can't hide the other.
        let mut earlier_bytes = 0;
        let mut later_bytes = 0;
        self.entries.retain(|entry| {
            let (bytes, has_more) = if entry.time_unix_micros < center {
                (&mut earlier_bytes, &mut self.excerpt.has_earlier)
            } else {
                (&mut later_bytes, &mut self.excerpt.has_later)
            };
            *bytes += entry.encoded_len() + FRAMING_BYTES;
            let fits = *bytes <= bytes_max / 2;
            *has_more |= !fits;
            fits
        });
    }

    fn finish(mut self, failure: Option<String>) -> JournalExcerpt {
        // An eviction is recorded at any time after the entries that it removed.
        let latest_gap = self.resumed_micros.saturating_add(STARTUP_DELAY_MICROS_MAX);
        let mut required = std::mem::take(&mut self.gaps);
        required.retain(|gap| gap.time_unix_micros <= latest_gap || gap.kind() == Kind::Eviction);
        required.iter_mut().for_each(|gap| gap.set_kind(Kind::Gap));
        required.extend(failure.map(|reason| gap(*self.period.end(), reason)));

        self.excerpt.origin = Some(decode_origin(&self.center));
        self.center.origin.clear();
        required.push(self.center.clone());
        self.excerpt.entries = required;
        self.keep_closest(RESPONSE_PAYLOAD_BYTES_MAX.saturating_sub(self.excerpt.encoded_len()));

        let mut excerpt = self.excerpt;
        excerpt.entries.append(&mut self.entries);
        excerpt.entries.sort_by_key(|entry| entry.time_unix_micros);
        excerpt
    }
}
