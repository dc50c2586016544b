//! Records all events of a simulation, and reports violated invariants.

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
use super::faults::Faults;
use super::hostile::{self, stream_of};
use super::lan::Run;
use super::ledger::Ledger;
use super::notification_checker::NotificationChecker;
use super::spool::StreamId;

/// Limit for the recorded violations; the first ones show the cause.
const VIOLATIONS_MAX: usize = 20;

/// Checks the invariants of one run. Clones share their state.
#[derive(Clone)]
pub(super) struct InvariantChecker(Arc<Mutex<Memory>>);

struct Memory {
    began_at: Instant,
    /// Log ID of each committed entry, and the checksum of the state after it.
    entries: BTreeMap<u64, (LogId, u32)>,
    /// Terms that had a leader. A term can have two in succession: votes are for a term and a node,
    /// and the higher node ID wins.
    terms: BTreeSet<u64>,
    /// Each accepted alert, and the log entry that counted it.
    alerts: BTreeMap<AlertId, (u64, Record)>,
    ledger: Ledger,
    clocks: Clocks,
    /// What the state had after the latest entry.
    inventory: Inventory,
    /// How often each fault, and each rare reaction to one, has happened.
    faults: Faults,
    /// How often each notification reached its receiver.
    arrivals: BTreeMap<(String, NotificationId), u32>,
    notifications: NotificationChecker,
    /// The latest time of the replicated state.
    state_time: UnixMillis,
    duplicates: u64,
    violations: Vec<String>,
    story: String,
    is_verbose: bool,
}

/// The listed incidents, and the numbers of agents and spools in the state. The state keeps these
/// for much longer than a simulation lasts, so none may be deleted, even with a wrong clock.
#[derive(Default)]
struct Inventory {
    incidents: BTreeSet<AlertId>,
    agents: usize,
    spools: usize,
}

impl InvariantChecker {
    pub(super) fn new(clocks: Clocks, is_verbose: bool) -> Self {
        Self(Arc::new(Mutex::new(Memory {
            began_at: Instant::now(),
            entries: BTreeMap::new(),
            terms: BTreeSet::new(),
            alerts: BTreeMap::new(),
            ledger: Ledger::default(),
            clocks,
            inventory: Inventory::default(),
            faults: Faults::new(),
            arrivals: BTreeMap::new(),
            notifications: NotificationChecker::default(),
            state_time: UnixMillis(0),
            duplicates: 0,
            violations: Vec::new(),
            story: String::new(),
            is_verbose,
        })))
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap()
    }

    /// Records an event of the run.
    pub(super) fn log(&self, what: impl AsRef<str>) {
        self.memory().log(what.as_ref());
    }

    /// Records and counts a fault, or a rare reaction to one.
    pub(super) fn count(&self, what: &'static str) {
        self.memory().count(what);
    }

    pub(super) fn with_ledger<T>(&self, work: impl FnOnce(&mut Ledger) -> T) -> T {
        work(&mut self.memory().ledger)
    }

    /// Returns whether a command with a time has been applied.
    pub(super) fn has_state_time(&self) -> bool {
        self.memory().state_time > UnixMillis(0)
    }

    pub(super) fn report_violation(&self, what: String) {
        self.memory().report_violation(what);
    }

    /// Returns whether no invariant was violated. A run ends with the first violation, because
    /// later ones rarely add information.
    pub(super) fn is_satisfied(&self) -> bool {
        self.memory().violations.is_empty()
    }

    /// Records an applied entry. The state after it must be the same on every node.
    pub(super) fn applied(&self, run: Run, log_id: LogId, command: Option<Command>, state: &State) {
        let sum = checksum(state);
        let mut memory = self.memory();
        if !memory.entries.contains_key(&log_id.index) {
            memory.check_time(log_id, state.now());
            memory.check_inventory(log_id, state);
        }

        memory.state_time = memory.state_time.max(state.now());
        if let Some(Command::UserAction { action, .. }) = command {
            memory
                .notifications
                .record_action(log_id.index, state.now(), action);
        }
        memory.log(&format!("node {} applied {log_id}: {sum:08x}", run.node));
        let imbalance = state.imbalance();
        if imbalance != 0 {
            memory.report_violation(format!(
                "node {}: sums are {imbalance} apart after {log_id}",
                run.node
            ));
        }
        memory.compare(run, log_id, sum);
    }

    /// Checks that an entry of the hostile agent has changed nothing about the honest agents.
    pub(super) fn applied_hostile(&self, log_id: LogId, before: State, after: &State) {
        let mut memory = self.memory();
        let owners: BTreeMap<StreamId, Text> = memory
            .honest_records()
            .map(|record| (stream_of(record.id), record.alert.sender.name.clone()))
            .collect();

        memory.count("hostile entry checked");
        if let Some(part) = hostile::find_change(before, after, &owners) {
            memory.report_violation(format!(
                "the hostile entry {log_id} has changed {part} of an honest agent"
            ));
        }
    }

    /// Returns the last stored alert of each stream of the honest agents.
    pub(super) fn latest_honest_records(&self) -> Vec<Record> {
        let memory = self.memory();
        let by_stream: BTreeMap<_, _> = memory
            .honest_records()
            .map(|record| (stream_of(record.id), record))
            .collect();
        by_stream.into_values().cloned().collect()
    }

    /// Records that a node has installed the snapshot of another one.
    pub(super) fn installed(&self, run: Run, log_id: LogId, state: &State) {
        let mut memory = self.memory();
        memory.log(&format!(
            "node {} installed the snapshot of {log_id}",
            run.node
        ));
        memory.compare(run, log_id, checksum(state));
    }

    /// Returns the index of the last entry that any node has applied.
    pub(super) fn applied_index(&self) -> u64 {
        self.memory()
            .entries
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }

    pub(super) fn leads(&self, run: Run, term: u64) {
        let mut memory = self.memory();
        memory.terms.insert(term);
        memory.log(&format!("node {} leads in term {term}", run.node));
    }

    /// Records a notification that reached its receiver. Another arrival is valid only if it is
    /// marked as a possible duplicate, and if the delivery guarantee of the receiver allows
    /// duplicates (`may_duplicate`).
    pub(super) fn arrived(&self, notification: &Notification, may_duplicate: bool) {
        let mut memory = self.memory();
        let now = memory.state_time;
        memory.notifications.record_arrival(notification, now);
        let Notification {
            id,
            receiver,
            attempt,
            possible_duplicate,
            ..
        } = notification;
        let arrivals = memory
            .arrivals
            .entry((receiver.to_string(), *id))
            .or_default();
        *arrivals += 1;
        let is_duplicate = *arrivals > 1;
        memory.log(&format!(
            "{receiver} has notification {id}, attempt {attempt}"
        ));
        memory.duplicates += u64::from(is_duplicate);
        if is_duplicate && !possible_duplicate {
            memory.report_violation(format!(
                "{receiver} received notification {id} again, in attempt {attempt}, without a mark"
            ));
        }
        if is_duplicate && !may_duplicate {
            memory.report_violation(format!(
                "{receiver} must receive nothing twice, and received notification {id} again"
            ));
        }
    }

    /// Compares the alerts that agents have produced with those that the replicated state has counted
    /// as accepted, after all work is done.
    pub(super) fn compare_alerts(&self) {
        let mut memory = self.memory();
        let mut last_counted: BTreeMap<StreamId, Sequence> = BTreeMap::new();
        let mut in_order: Vec<_> = memory
            .alerts
            .iter()
            .map(|(id, (log_index, _))| (*log_index, *id))
            .collect();
        in_order.sort_unstable();

        // In the order of the log, the sequences of each stream must have no gaps. The first alert
        // of a renamed stream keeps its sequence.
        let mut violations = Vec::new();
        for (index, id) in in_order {
            if let Some(last) = last_counted.insert(stream_of(id), id.sequence)
                && last.plus(1) != id.sequence
            {
                violations.push(format!("entry {index} counts {id} after {last}"));
            }
        }

        let mut stored: BTreeMap<u64, usize> = BTreeMap::new();
        for record in memory.honest_records() {
            *stored.entry(record.alert.time_nanos).or_default() += 1;
        }
        violations.extend(memory.ledger.find_violations(&stored));

        violations
            .into_iter()
            .for_each(|violation| memory.report_violation(violation));
    }

    /// Checks that `receivers` were notified about all alerts, after all work is done.
    pub(super) fn compare_notifications(&self, receivers: &[&str]) {
        let mut memory = self.memory();
        let records = memory.alerts.values().map(|(_, record)| record);
        let violations = memory.notifications.find_unnotified(records, receivers);
        violations
            .into_iter()
            .for_each(|violation| memory.report_violation(violation));
    }

    /// Returns the findings that receivers were notified about, without those in groups.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let memory = self.memory();
        let findings = memory
            .notifications
            .contents()
            .filter_map(|content| match content {
                Content::Finding(finding) => Some(finding.clone()),
                Content::RateLimitSummary(_) | Content::Group(_) => None,
            });
        findings.collect()
    }

    pub(super) fn summary(&self) -> Summary {
        let memory = self.memory();
        Summary {
            alerts: memory.alerts.len() as u64,
            entries: memory.entries.len() as u64,
            terms: memory.terms.len() as u64,
            messages: memory.arrivals.len() as u64,
            duplicates: memory.duplicates,
            story: crc32fast::hash(memory.story.as_bytes()),
            faults: memory.faults.clone(),
            violations: memory.violations.clone(),
        }
    }
}

/// Results of one run.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) alerts: u64,
    pub(super) entries: u64,
    pub(super) terms: u64,
    /// Notifications that arrived.
    pub(super) messages: u64,
    /// Notifications that arrived more than once.
    pub(super) duplicates: u64,
    /// Checksum of all events and their times.
    pub(super) story: u32,
    pub(super) faults: Faults,
    pub(super) violations: Vec<String>,
}

impl Memory {
    fn log(&mut self, what: &str) {
        let time = self.began_at.elapsed();
        if self.is_verbose {
            println!("{:>9.3} {what}", time.as_secs_f64());
        }
        writeln!(self.story, "{} {what}", time.as_micros()).unwrap();
    }

    fn report_violation(&mut self, what: String) {
        self.log(&format!("WRONG: {what}"));
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(what);
        }
    }

    fn count(&mut self, what: &'static str) {
        self.log(what);
        *self.faults.entry(what).or_default() += 1;
    }

    fn honest_records(&self) -> impl Iterator<Item = &Record> {
        let records = self.alerts.values().map(|(_, record)| record);
        records.filter(|record| *record.alert.sender.name != *hostile::NAME)
    }

    /// Checks that a new entry has not taken the state to the time of a wrong clock.
    fn check_time(&mut self, log_id: LogId, time: UnixMillis) {
        if time > self.state_time
            && let Some(plausible) = self.clocks.plausible_times()
            && !plausible.contains(&time)
        {
            self.report_violation(format!(
                "the time after {log_id} is {time:?}, and not in {plausible:?}"
            ));
        }
    }

    /// Checks that a new entry has deleted nothing.
    fn check_inventory(&mut self, log_id: LogId, state: &State) {
        let listed = state.incidents().filter(|incident| incident.is_listed());
        let after = Inventory {
            incidents: listed.map(|incident| incident.id).collect(),
            agents: state.agents().iter().count(),
            spools: state.spools_len(),
        };

        if let Some(id) = self.inventory.incidents.difference(&after.incidents).next() {
            self.report_violation(format!("{log_id} has deleted the incident {id}"));
        }
        if after.agents < self.inventory.agents || after.spools < self.inventory.spools {
            self.report_violation(format!("{log_id} has deleted an agent or a spool"));
        }
        self.inventory = after;
    }

    fn compare(&mut self, run: Run, log_id: LogId, sum: u32) {
        let (known_id, known_sum) = *self.entries.entry(log_id.index).or_insert((log_id, sum));
        if known_id != log_id {
            self.report_violation(format!(
                "entry {} was committed as {known_id}, node {} has {log_id}",
                log_id.index, run.node
            ));
        } else if known_sum != sum {
            self.report_violation(format!(
                "node {} has another state than others after {log_id}",
                run.node
            ));
        }
    }
}

fn checksum(state: &State) -> u32 {
    crc32fast::hash(
        &tiercel_state::codec::Stored::to_format(state, tiercel_state::codec::FORMAT).unwrap(),
    )
}

impl AlertSink for InvariantChecker {
    fn record(&self, log_index: u64, records: Vec<Record>) {
        let mut memory = self.memory();
        for record in records {
            let id = record.id;
            if record.alert.hostname != record.alert.sender.name {
                memory.report_violation(format!("alert {id} has the name of another host"));
            }

            let counted_by = memory.alerts.entry(id).or_insert((log_index, record)).0;
            if counted_by != log_index {
                memory.report_violation(format!(
                    "alert {id} was counted by entry {counted_by} and by {log_index}"
                ));
            }
            // All alerts of the simulation come from spools.
            debug_assert!(Lane::ALL.contains(&id.lane));
        }
    }
}
