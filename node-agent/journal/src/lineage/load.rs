//! Finds a lineage's roots and beginning in the journal, and replays the entries since then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use tiercel_alert::{Redactor, Text};
use tiercel_detection::event::Process;
use tiercel_proto::v1::lineage_facts::Event;
use tiercel_proto::v1::{JournalEntry, LineageRoots};

use super::Tracer;
use crate::entry::micros;
use crate::facts::{facts, process_id};
use crate::observation::Action;
use crate::recorder::REORDER_WINDOW_MICROS;
use crate::replay::{Snapshot, part_way_to};
use crate::root;

/// A login's or job's lineage extends back to the last time that it was idle for this long. That
/// covers the slow early stages of an intrusion without including yesterday's work.
pub(crate) const IDLE_MICROS: u64 = 3_600_000_000;

/// How far a lineage can precede its first alert.
const DAY_MICROS: u64 = 24 * IDLE_MICROS;

impl Tracer {
    /// The time to allow for [`Self::load`] while a user waits.
    pub const LOAD_TIMEOUT: Duration = Duration::from_millis(2_500);

    /// Reads the journal, if there is one. Whatever can't be read by the deadline is a gap.
    pub fn load(
        journal: Option<&Snapshot>,
        roots: &LineageRoots,
        table: &[Arc<Process>],
        redactor: Option<&Redactor>,
        deadline: Instant,
    ) -> Self {
        let mut tracer = Self::new(roots, redactor);
        let start = tracer.find_start(journal, table, deadline);
        let start = start.saturating_sub(tracer.lookback_micros());
        if let Some(journal) = journal.filter(|_| !roots.logins.is_empty()) {
            journal.replay(start, part_way_to(deadline, 3), |entry| {
                if tracer.logins.may_concern(entry) {
                    tracer.logins.note_exact_matches(&entry.decode());
                }
            });
        }
        match journal {
            Some(journal) => journal.replay(start, deadline, |entry| {
                if tracer.may_concern(entry) {
                    tracer.observe(&entry.decode());
                }
            }),
            None => tracer.gaps.add("the journal is disabled or stalled"),
        }
        tracer
    }

    /// Adds the roots, and returns the time from which entries must be observed.
    pub(crate) fn find_start(
        &mut self,
        journal: Option<&Snapshot>,
        table: &[Arc<Process>],
        deadline: Instant,
    ) -> u64 {
        let since = self.roots.since_unix_micros;
        if !self.roots.logins.is_empty() {
            return since;
        }

        let starts = self
            .roots
            .alerted
            .iter()
            .map(|alerted| alerted.started_unix_millis.saturating_mul(1_000));
        let until = starts.fold(since, u64::max).saturating_add(IDLE_MICROS);
        let period = since.saturating_sub(REORDER_WINDOW_MICROS)..until;

        // Each of the two searches leaves most of the time for the replay.
        let mut search = RootSearch::default();
        let origins = self.origins.clone();
        let mut is_complete = journal.is_none_or(|journal| {
            journal.find(&origins, period, part_way_to(deadline, 4), |entry| {
                search.visit(entry, self)
            })
        });
        search.finish(table, self);

        let earliest = since.saturating_sub(DAY_MICROS);
        if self.began_micros < earliest {
            self.gaps
                .add("activity from more than a day before the first alert isn't followed");
        }

        let deadline = part_way_to(deadline, 4);
        let mut start = self.began_micros;
        while let Some(journal) = journal.filter(|_| !self.sessions.is_empty() && start > earliest)
        {
            let period = start.saturating_sub(IDLE_MICROS)..start;
            is_complete &= journal.find(&self.sessions, period.clone(), deadline, |entry| {
                start = start.min(entry.time_unix_micros);
            });
            if start == period.end || (!is_complete && Instant::now() >= deadline) {
                break;
            }
        }
        if !is_complete {
            self.gaps
                .add("the journal could not be searched completely");
        }
        start.max(earliest)
    }
}

/// Resolves the alerting processes that the cluster named. The keys are their indices.
#[derive(Default)]
struct RootSearch {
    resolved: BTreeSet<usize>,
    /// Any entry from a process without an alert entry, such as one that a user flagged.
    sightings: BTreeMap<usize, JournalEntry>,
    /// The cluster doesn't name every process in an alert flood, so later alerts from the same
    /// rules count too. Other rules may be silenced.
    rules: BTreeSet<String>,
}

impl RootSearch {
    fn visit(&mut self, entry: &JournalEntry, tracer: &mut Tracer) {
        let is_alert = facts(entry).event() == Event::Alert;
        for index in tracer.alerted_indices(entry) {
            if is_alert {
                self.resolved.insert(index);
                self.sightings.remove(&index);
                self.rules.insert(entry.target.clone());
            } else if !self.resolved.contains(&index) {
                self.sightings.entry(index).or_insert_with(|| entry.clone());
            }
        }
        if is_alert && self.rules.contains(&entry.target) {
            tracer.add_root(entry);
        }
    }

    fn finish(mut self, table: &[Arc<Process>], tracer: &mut Tracer) {
        let by_id: FxHashMap<_, _> = table
            .iter()
            .map(|process| (process_id(process.key), &**process))
            .collect();
        for process in table {
            let entry = tracer.describe(process, Action::Fork);
            if tracer.sessions.contains(&entry.origin) {
                tracer.begin_by(micros(process.started_at));
            }

            let has_origin = tracer.origins.contains(&entry.origin);
            let is_unresolved = tracer
                .alerted_indices(&entry)
                .any(|index| !self.resolved.contains(&index));
            if has_origin && is_unresolved {
                let root = root::find(
                    process,
                    |key| by_id.get(&process_id(key)).copied(),
                    |name| root::oldest_in_service(name, table.iter()),
                );
                let alert = tracer.describe(
                    process,
                    Action::Alert {
                        rule: Text::default(),
                        root,
                    },
                );
                self.visit(&alert, tracer);
            }
        }

        for entry in self.sightings.values() {
            tracer.add_root(entry);
        }
        if self.resolved.len() + self.sightings.len() < tracer.roots.alerted.len() {
            tracer
                .gaps
                .add("the journal has no record of a process that alerted");
        }
    }
}
