//! Finds what an origin did before its first warning.
//!
//! These earlier entries are the *backlog*. It reaches back to the last time that the origin did
//! nothing for an hour, and at most 24 hours. So it has the slow beginning of an intrusion, but not
//! yesterday's work of the same login.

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
const QUIET_MICROS: u64 = HOUR_MICROS;
const LENGTH_MICROS_MAX: u64 = 24 * HOUR_MICROS;

/// Limit for the entries of a backlog. The relatives of the processes that have alerted come first.
pub(super) const ENTRIES_MAX: usize = 600;

/// Limit for the gaps of a backlog. The latest ones are kept.
const GAPS_MAX: usize = 20;

/// Limit for the time that reading one backlog takes. The journal writes no new entries meanwhile.
const TIME_MAX: Duration = Duration::from_millis(300);

/// Which entries are wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The origin, encoded as in the field `origin` of an entry.
    pub(super) origin: Bytes,
    /// The process trees that have alerted.
    pub(super) tree_pids: Vec<u32>,
    /// When the first of these trees began. A gap after this time matters even if no entry precedes it.
    pub(super) began_micros: u64,
    /// Entries up to this time are in the cluster already.
    pub(super) after_micros: u64,
}

/// The entries that were found so far.
#[derive(Debug, Default)]
struct Found {
    relatives: Vec<JournalEntry>,
    others: Vec<JournalEntry>,
    gaps: Vec<JournalEntry>,
    /// The time of the oldest entry of the origin, or else the present.
    oldest_micros: u64,
    /// Whether entries were left out because of a limit.
    is_cut: bool,
}

/// Returns the entries of an origin and the gaps between them, the oldest first.
pub(super) fn read(reader: &Reader, wanted: &Wanted, now_micros: u64) -> Vec<JournalEntry> {
    let deadline = Instant::now() + TIME_MAX;
    let earliest = now_micros
        .saturating_sub(LENGTH_MICROS_MAX)
        .max(wanted.after_micros);
    let origins = [&wanted.origin, &*JOURNAL_ORIGIN].map(Finder::new);
    let mut found = Found {
        oldest_micros: now_micros,
        ..Found::default()
    };

    let mut failure = None;
    for stream in Stream::ALL {
        let scanned = reader.scan(stream, |block| {
            if origins.iter().any(|it| it.find(block.bytes).is_some()) {
                for entry in block.entries().into_iter().rev() {
                    found.add(entry, wanted, earliest);
                }
            }

            let is_late = Instant::now() >= deadline;
            found.is_cut |= is_late;
            if is_late || block.first_unix_micros < found.horizon(earliest) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        match scanned {
            Ok(true) => {}
            Ok(false) => failure = Some("a file of the journal is damaged".to_owned()),
            Err(error) => failure = Some(format!("the journal cannot be read: {error}")),
        }
    }

    let mut entries = found.select(wanted);
    entries.extend(failure.map(|reason| gap(now_micros, reason)));
    entries
}

impl Found {
    /// Returns the time before which no entry belongs to the backlog, as far as that is known now.
    fn horizon(&self, earliest: u64) -> u64 {
        earliest.max(self.oldest_micros.saturating_sub(QUIET_MICROS))
    }

    fn add(&mut self, entry: JournalEntry, wanted: &Wanted, earliest: u64) {
        if entry.time_unix_micros <= self.horizon(earliest) {
            return;
        }
        if entry.kind() == Kind::Gap && self.gaps.len() < GAPS_MAX {
            self.gaps.push(entry);
            return;
        }
        if entry.origin != wanted.origin {
            return;
        }

        self.oldest_micros = self.oldest_micros.min(entry.time_unix_micros);
        let list = if wanted.tree_pids.contains(&entry.tree_pid) {
            &mut self.relatives
        } else {
            &mut self.others
        };

        // The two streams overlap in time, so a later find can be newer than those before it.
        list.push(entry);
        if list.len() >= 2 * ENTRIES_MAX {
            self.is_cut |= keep_newest(list, ENTRIES_MAX);
        }
    }

    fn select(mut self, wanted: &Wanted) -> Vec<JournalEntry> {
        self.is_cut |= keep_newest(&mut self.relatives, ENTRIES_MAX);
        self.is_cut |= keep_newest(&mut self.others, ENTRIES_MAX - self.relatives.len());

        let began = self.oldest_micros.min(wanted.began_micros);
        let gaps = self.gaps.into_iter();
        let mut entries = Vec::from_iter(gaps.filter(|gap| gap.time_unix_micros > began));
        if self.is_cut {
            // Older entries were left out, so the gap gets the time of the oldest entry that is
            // kept in `others`, or in `relatives` if `others` is empty.
            let complete_from = self.others.last().or(self.relatives.last());
            let time = complete_from.map_or(self.oldest_micros, |entry| entry.time_unix_micros);
            entries.push(gap(time, "earlier activity was too much to send"));
        }

        entries.append(&mut self.relatives);
        entries.append(&mut self.others);
        entries.sort_by_key(|entry| entry.time_unix_micros);
        entries
    }
}

/// Sorts entries with the newest first, and keeps this many. Returns whether there were more.
fn keep_newest(entries: &mut Vec<JournalEntry>, count: usize) -> bool {
    entries.sort_by_key(|entry| Reverse(entry.time_unix_micros));
    let has_more = entries.len() > count;
    entries.truncate(count);
    has_more
}
