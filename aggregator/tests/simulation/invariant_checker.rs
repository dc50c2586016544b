//! Records all events of a simulation, and reports violated invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use tiercel_proto::{AlertId, Lane, Sequence};
use tiercel_raft::testing::LogId;
use tiercel_state::{
    AlertSink, Command, Content, Finding, Notification, NotificationId, Record, State, UnixMillis,
};

use super::agent::StreamId;
use super::lan::Run;
use super::notification_checker::NotificationChecker;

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
    /// Last acked sequence of each stream, from the view of the agents.
    acknowledged: BTreeMap<StreamId, Sequence>,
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

impl InvariantChecker {
    pub(super) fn new(is_verbose: bool) -> Self {
        Self(Arc::new(Mutex::new(Memory {
            began_at: Instant::now(),
            entries: BTreeMap::new(),
            terms: BTreeSet::new(),
            alerts: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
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

    pub(super) fn acknowledged(&self, stream: StreamId, through: Sequence) {
        let mut memory = self.memory();
        let known = memory.acknowledged.entry(stream).or_insert(through);
        *known = through.max(*known);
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

    /// Compares the alerts that agents saw acked with those that the replicated state has counted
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

        // In the order of the log, the sequences of each stream must have no gaps.
        let mut violations = Vec::new();
        for (index, id) in in_order {
            let stream = StreamId {
                spool: id.spool,
                generation: id.generation,
                lane: id.lane,
            };
            let last = last_counted
                .insert(stream, id.sequence)
                .unwrap_or(Sequence(0));
            if last.plus(1) != id.sequence {
                violations.push(format!("entry {index} counts {id} after {last}"));
            }
        }

        // Every acknowledged alert must have been counted.
        for (stream, acknowledged) in &memory.acknowledged {
            let counted = last_counted.get(stream).copied().unwrap_or(Sequence(0));
            if counted < *acknowledged {
                violations
                    .push(format!("{stream:?} was acknowledged through {acknowledged}, and counted through {counted}"));
            }
        }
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
