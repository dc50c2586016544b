//! Records every simulation event and reports invariant violations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Lane, Sequence};
use tiercel_raft::testing::LogId;
use tiercel_state::{
    AlertSink, Command, Content, Finding, Notification, NotificationId, Record, State, UnixMillis,
};

use super::clocks::Clocks;
use super::faults::CoverageCounts;
use super::hostile::{self, stream_id};
use super::lan::Run;
use super::ledger::Ledger;
use super::notification_checker::NotificationChecker;
use super::spool::StreamId;

/// The maximum number of violations to record. The first few reveal the cause.
const VIOLATIONS_MAX: usize = 20;

/// Checks the invariants of one simulation. Clones share their state.
#[derive(Clone)]
pub(super) struct InvariantChecker(Arc<Mutex<Inner>>);

struct Inner {
    started_at: Instant,
    /// Each committed entry's log ID, and the state checksum after applying it.
    entries: BTreeMap<u64, (LogId, u32)>,
    /// Terms that had a leader. A term can have two leaders in succession, because a vote is a
    /// (term, member) pair and the higher member ID wins.
    terms: BTreeSet<u64>,
    /// Each accepted alert, with the index of the log entry that accepted it.
    alerts: BTreeMap<AlertId, (u64, Record)>,
    ledger: Ledger,
    clocks: Clocks,
    /// The inventory after the latest log entry.
    inventory: Inventory,
    coverage: CoverageCounts,
    /// How many times each notification reached its receiver.
    arrivals: BTreeMap<(String, NotificationId), u32>,
    notifications: NotificationChecker,
    replicated_time: UnixMillis,
    duplicates: u64,
    violations: Vec<String>,
    trace: String,
    is_verbose: bool,
}

/// What the replicated state contains: the incidents that users can see, and the number of agents
/// and spools. The retention period is much longer than a simulation, so none of these may be
/// deleted, even with a skewed clock.
#[derive(Default)]
struct Inventory {
    incidents: BTreeSet<AlertId>,
    agents: usize,
    spools: usize,
}

impl InvariantChecker {
    pub(super) fn new(clocks: Clocks, is_verbose: bool) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            started_at: Instant::now(),
            entries: BTreeMap::new(),
            terms: BTreeSet::new(),
            alerts: BTreeMap::new(),
            ledger: Ledger::default(),
            clocks,
            inventory: Inventory::default(),
            coverage: CoverageCounts::new(),
            arrivals: BTreeMap::new(),
            notifications: NotificationChecker::default(),
            replicated_time: UnixMillis(0),
            duplicates: 0,
            violations: Vec::new(),
            trace: String::new(),
            is_verbose,
        })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    /// Appends an event to the trace.
    pub(super) fn log(&self, event: impl AsRef<str>) {
        self.inner().log(event.as_ref());
    }

    /// Logs and counts a coverage point, such as an injected fault or a rarely taken code path.
    pub(super) fn count(&self, event: &'static str) {
        self.inner().count(event);
    }

    pub(super) fn with_ledger<T>(&self, work: impl FnOnce(&mut Ledger) -> T) -> T {
        work(&mut self.inner().ledger)
    }

    /// Returns whether a timestamped command has been applied.
    pub(super) fn has_replicated_time(&self) -> bool {
        self.inner().replicated_time > UnixMillis(0)
    }

    pub(super) fn report_violation(&self, violation: String) {
        self.inner().report_violation(violation);
    }

    /// Returns whether all invariants have held so far. A simulation stops at the first violation,
    /// because later ones rarely add information.
    pub(super) fn is_satisfied(&self) -> bool {
        self.inner().violations.is_empty()
    }

    /// Records an applied entry. The resulting state must be identical on every member.
    pub(super) fn on_apply(
        &self,
        run: Run,
        log_id: LogId,
        command: Option<Command>,
        state: &State,
    ) {
        let sum = checksum(state);
        let mut inner = self.inner();
        if !inner.entries.contains_key(&log_id.index) {
            inner.check_time(log_id, state.now());
            inner.check_inventory(log_id, state);
        }

        inner.replicated_time = inner.replicated_time.max(state.now());
        if let Some(Command::UserAction { action, .. }) = command {
            inner
                .notifications
                .record_action(log_id.index, state.now(), action);
        }
        inner.log(&format!(
            "member {} applied {log_id}: {sum:08x}",
            run.member_id
        ));
        let imbalance = state.imbalance();
        if imbalance != 0 {
            inner.report_violation(format!(
                "member {}: counters are off by {imbalance} after {log_id}",
                run.member_id
            ));
        }
        inner.check_agreement(run, log_id, sum);
    }

    /// Checks that an entry from the hostile agent didn't affect any honest agent.
    pub(super) fn check_hostile_entry(&self, log_id: LogId, before: State, after: &State) {
        let mut inner = self.inner();
        let owners: BTreeMap<StreamId, Text> = inner
            .honest_records()
            .map(|record| (stream_id(record.id), record.alert.sender.name.clone()))
            .collect();

        inner.count("hostile entry checked");
        if let Some(part) = hostile::find_change(before, after, &owners) {
            inner.report_violation(format!(
                "hostile entry {log_id} changed an honest agent's {part}"
            ));
        }
    }

    /// Returns the last stored alert in each honest stream.
    pub(super) fn latest_honest_records(&self) -> Vec<Record> {
        let inner = self.inner();
        let by_stream: BTreeMap<_, _> = inner
            .honest_records()
            .map(|record| (stream_id(record.id), record))
            .collect();
        by_stream.into_values().cloned().collect()
    }

    /// Records that a member installed a snapshot from a peer.
    pub(super) fn on_snapshot_install(&self, run: Run, log_id: LogId, state: &State) {
        let mut inner = self.inner();
        inner.log(&format!(
            "member {} installed a snapshot at {log_id}",
            run.member_id
        ));
        inner.check_agreement(run, log_id, checksum(state));
    }

    /// Returns the highest index that any member has applied.
    pub(super) fn applied_index(&self) -> u64 {
        self.inner()
            .entries
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }

    pub(super) fn on_elected(&self, run: Run, term: u64) {
        let mut inner = self.inner();
        inner.terms.insert(term);
        inner.log(&format!(
            "member {} is the leader in term {term}",
            run.member_id
        ));
    }

    /// Records a notification that reached its receiver. A redelivery is valid only if it is marked
    /// as a possible duplicate and the receiver's delivery guarantee allows duplicates.
    pub(super) fn on_arrival(&self, notification: &Notification, allows_duplicates: bool) {
        let mut inner = self.inner();
        let now = inner.replicated_time;
        inner.notifications.record_arrival(notification, now);
        let Notification {
            id,
            receiver,
            attempt,
            possible_duplicate,
            ..
        } = notification;
        let arrivals = inner
            .arrivals
            .entry((receiver.to_string(), *id))
            .or_default();
        *arrivals += 1;
        let is_duplicate = *arrivals > 1;
        inner.log(&format!(
            "{receiver} received notification {id}, attempt {attempt}"
        ));
        inner.duplicates += u64::from(is_duplicate);
        if is_duplicate && !possible_duplicate {
            inner.report_violation(format!(
                "{receiver} received notification {id} again in attempt {attempt} without a \
                 duplicate flag"
            ));
        }
        if is_duplicate && !allows_duplicates {
            inner.report_violation(format!(
                "at-most-once receiver {receiver} received notification {id} again"
            ));
        }
    }

    /// Compares the alerts that agents produced with the alerts that the cluster accepted. Call
    /// this after all work is done.
    pub(super) fn check_alerts(&self) {
        let mut inner = self.inner();
        let mut last_counted: BTreeMap<StreamId, Sequence> = BTreeMap::new();
        let mut in_order: Vec<_> = inner
            .alerts
            .iter()
            .map(|(id, (log_index, _))| (*log_index, *id))
            .collect();
        in_order.sort_unstable();

        // In log order, each stream's sequence numbers must be contiguous. A stream that was given
        // a new ID keeps its numbering, so it doesn't always start at 1.
        let mut violations = Vec::new();
        for (index, id) in in_order {
            if let Some(last) = last_counted.insert(stream_id(id), id.sequence)
                && last.plus(1) != id.sequence
            {
                violations.push(format!("entry {index} counts {id} after {last}"));
            }
        }

        let mut stored: BTreeMap<u64, usize> = BTreeMap::new();
        for record in inner.honest_records() {
            *stored.entry(record.alert.time_nanos).or_default() += 1;
        }
        violations.extend(inner.ledger.find_violations(&stored));

        violations
            .into_iter()
            .for_each(|violation| inner.report_violation(violation));
    }

    /// Checks that `receivers` were notified about every alert that requires a notification. Call
    /// this after all work is done.
    pub(super) fn check_notifications(&self, receivers: &[&str]) {
        let mut inner = self.inner();
        let records = inner.alerts.values().map(|(_, record)| record);
        let violations = inner.notifications.find_unnotified(records, receivers);
        violations
            .into_iter()
            .for_each(|violation| inner.report_violation(violation));
    }

    /// Returns the findings that receivers were notified about, excluding grouped findings.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let inner = self.inner();
        let findings = inner
            .notifications
            .contents()
            .filter_map(|content| match content {
                Content::Finding(finding) => Some(finding.clone()),
                Content::RateLimitSummary(_) | Content::Group(_) => None,
            });
        findings.collect()
    }

    pub(super) fn summary(&self) -> Summary {
        let inner = self.inner();
        Summary {
            alerts: inner.alerts.len() as u64,
            entries: inner.entries.len() as u64,
            terms: inner.terms.len() as u64,
            notifications: inner.arrivals.len() as u64,
            duplicates: inner.duplicates,
            trace_checksum: crc32fast::hash(inner.trace.as_bytes()),
            coverage: inner.coverage.clone(),
            violations: inner.violations.clone(),
        }
    }
}

/// Results of one simulation.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) alerts: u64,
    pub(super) entries: u64,
    pub(super) terms: u64,
    /// Number of distinct notifications that arrived.
    pub(super) notifications: u64,
    /// Number of redeliveries.
    pub(super) duplicates: u64,
    /// Checksum of all events and their timestamps.
    pub(super) trace_checksum: u32,
    pub(super) coverage: CoverageCounts,
    pub(super) violations: Vec<String>,
}

impl Inner {
    fn log(&mut self, event: &str) {
        let time = self.started_at.elapsed();
        if self.is_verbose {
            println!("{:>9.3} {event}", time.as_secs_f64());
        }
        writeln!(self.trace, "{} {event}", time.as_micros()).unwrap();
    }

    fn report_violation(&mut self, violation: String) {
        self.log(&format!("VIOLATION: {violation}"));
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(violation);
        }
    }

    fn count(&mut self, event: &'static str) {
        self.log(event);
        *self.coverage.entry(event).or_default() += 1;
    }

    fn honest_records(&self) -> impl Iterator<Item = &Record> {
        let records = self.alerts.values().map(|(_, record)| record);
        records.filter(|record| *record.alert.sender.name != *hostile::NAME)
    }

    /// Checks that a skewed clock didn't leak into the replicated time.
    fn check_time(&mut self, log_id: LogId, time: UnixMillis) {
        if time > self.replicated_time
            && let Some(plausible) = self.clocks.plausible_times()
            && !plausible.contains(&time)
        {
            self.report_violation(format!(
                "time after {log_id} is {time:?}, outside {plausible:?}"
            ));
        }
    }

    /// Checks that a new entry didn't delete anything.
    fn check_inventory(&mut self, log_id: LogId, state: &State) {
        let listed = state.incidents().filter(|incident| incident.is_listed());
        let after = Inventory {
            incidents: listed.map(|incident| incident.id).collect(),
            agents: state.agents().iter().count(),
            spools: state.spool_count(),
        };

        if let Some(id) = self.inventory.incidents.difference(&after.incidents).next() {
            self.report_violation(format!("{log_id} deleted incident {id}"));
        }
        if after.agents < self.inventory.agents || after.spools < self.inventory.spools {
            self.report_violation(format!("{log_id} deleted an agent or a spool"));
        }
        self.inventory = after;
    }

    fn check_agreement(&mut self, run: Run, log_id: LogId, sum: u32) {
        let (known_id, known_sum) = *self.entries.entry(log_id.index).or_insert((log_id, sum));
        if known_id != log_id {
            self.report_violation(format!(
                "entry {} was committed as {known_id}, but member {} has {log_id}",
                log_id.index, run.member_id
            ));
        } else if known_sum != sum {
            self.report_violation(format!(
                "member {}'s state diverged after {log_id}",
                run.member_id
            ));
        }
    }
}

fn checksum(state: &State) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    state
        .encode_in_chunks(&mut |chunk| hasher.update(chunk))
        .unwrap();
    hasher.finalize()
}

impl AlertSink for InvariantChecker {
    fn record(&self, log_index: u64, records: Vec<Record>) {
        let mut inner = self.inner();
        for record in records {
            let id = record.id;
            if record.alert.hostname != record.alert.sender.name {
                inner.report_violation(format!("alert {id} has a spoofed hostname"));
            }

            let counted_by = inner.alerts.entry(id).or_insert((log_index, record)).0;
            if counted_by != log_index {
                inner.report_violation(format!(
                    "alert {id} was counted by both entry {counted_by} and entry {log_index}"
                ));
            }
            // All simulated alerts come from spools.
            debug_assert!(Lane::ALL.contains(&id.lane));
        }
    }
}
