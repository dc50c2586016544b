//! Finds an incident's *backlog*: its activity from before the agent began to follow it.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, LineageRoots};

use super::entry::gap;
use super::lineage::{IDLE_MICROS, Tracer};
use super::replay::Snapshot;

/// The maximum number of entries in a backlog. The lineage takes priority over the rest of the
/// origin.
pub(super) const ENTRIES_MAX: usize = 600;

/// The maximum number of gaps (markers for missing entries) in a backlog. The most recent are kept.
const GAPS_MAX: usize = 20;

/// Selects the entries in a backlog.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct BacklogQuery {
    /// The origin, encoded like an entry's `origin` field.
    pub(super) origin: Bytes,
    pub(super) roots: LineageRoots,
    /// Excludes entries up to this time, because the cluster already has them.
    pub(super) after_micros: u64,
}

#[derive(Debug)]
pub(super) struct Backlog {
    /// Oldest first, including gaps.
    pub(super) entries: Vec<JournalEntry>,
    /// Ready to observe new entries.
    pub(super) tracer: Tracer,
}

pub(super) fn read(journal: &Snapshot, query: &BacklogQuery, deadline: Instant) -> Backlog {
    let since = query.roots.since_unix_micros;
    let mut tracer = Tracer::new(&query.roots, None);

    // What a service did before the attack is useful context.
    let start = tracer.find_start(Some(journal), &[], deadline);
    let start = start.min(since.saturating_sub(IDLE_MICROS));

    let mut members = Selection::around(since);
    let mut others = Selection::around(since);
    let mut gaps = Selection::around(u64::MAX);
    journal.replay(start, deadline, |entry| {
        if !tracer.may_concern(entry) {
            return;
        }
        let entry = &entry.decode();
        let attribution = tracer.observe(entry);
        let activity = attribution.activity(entry, &query.origin);
        match activity.filter(|entry| entry.time_unix_micros > query.after_micros) {
            Some(entry) if entry.kind() == Kind::Gap => gaps.push(entry, GAPS_MAX),
            Some(entry) if attribution.is_member() => members.push(entry, ENTRIES_MAX),
            Some(entry) => others.push(entry, ENTRIES_MAX),
            None => {}
        }
    });
    others.shrink_to(ENTRIES_MAX - members.entries.len());

    let mut entries = Vec::from(gaps.entries);
    entries.retain(|gap| gap.time_unix_micros > tracer.began_micros());
    let omitted = members.omitted_micros.max(others.omitted_micros);
    entries.extend(omitted.map(|time| gap(time, "too much earlier activity to send")));
    entries.extend(members.entries.into_iter().chain(others.entries));
    entries.sort_by_key(|entry| entry.time_unix_micros);
    Backlog { entries, tracer }
}

/// Keeps the entries that are closest to a point in time.
struct Selection {
    center_micros: u64,
    entries: VecDeque<JournalEntry>,
    /// The time of the latest entry that didn't fit.
    omitted_micros: Option<u64>,
}

impl Selection {
    fn around(center_micros: u64) -> Self {
        Self {
            center_micros,
            entries: VecDeque::new(),
            omitted_micros: None,
        }
    }

    fn push(&mut self, entry: JournalEntry, limit: usize) {
        self.entries.push_back(entry);
        self.shrink_to(limit);
    }

    fn shrink_to(&mut self, limit: usize) {
        let center = self.center_micros;
        let distance = |entry: &JournalEntry| entry.time_unix_micros.abs_diff(center);
        while self.entries.len() > limit {
            let farthest =
                if self.entries.front().map(distance) >= self.entries.back().map(distance) {
                    self.entries.pop_front()
                } else {
                    self.entries.pop_back()
                };
            self.omitted_micros = self
                .omitted_micros
                .max(farthest.map(|entry| entry.time_unix_micros));
        }
    }
}
