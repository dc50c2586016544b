//! Holds back alerts and events until the files of their processes are hashed.
//!
//! An alert with the priority warning or a more severe one gets the hashes of its executable and
//! its script. An event waits only if a rule reads a hash. Alerts and events that need no hash
//! overtake those that wait.
//!
//! Overflow policy: after its time limit, or if too many wait, an item goes on without the hash
//! and is counted. Nothing is dropped.

use std::sync::Arc;
use std::time::Duration;

use tiercel_agent_enrich::{OnDemandState, Sha256};
use tiercel_agent_response::Alerted;
use tiercel_alert::{Alert, FieldValue, Priority};
use tiercel_detection::RuleSet;
use tiercel_detection::event::{Event, HashedFile, KindSet, Process, Trust, kinds};
use tiercel_detection::field::{Class, FieldId};

/// The shortest time limit for an event that waits for a hash: about twice the time to hash the
/// largest file. Without its hash, an alert only lacks a detail, but an event can fail to match a
/// rule.
const EVENT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The limit for waiting alerts, and the limit for waiting events.
const WAITING_MAX: usize = 1_024;

/// An alert with the process that has caused it.
#[derive(Debug)]
pub struct RaisedAlert {
    pub alert: Alert,
    process: Arc<Process>,
    lineage: Arc<[Arc<Process>]>,
    trust: Trust,
    /// The time of the event, in nanoseconds since boot.
    boot_ns: u64,
}

impl RaisedAlert {
    pub(super) fn new(alert: Alert, event: &Event) -> Self {
        Self {
            alert,
            process: Arc::clone(&event.process),
            lineage: Arc::clone(&event.lineage),
            trust: event.trust,
            boot_ns: event.time.0.saturating_sub(event.context.boot_offset_ns),
        }
    }

    pub(super) fn for_response(&self) -> Alerted<'_> {
        Alerted {
            alert: &self.alert,
            process: &self.process,
            lineage: &self.lineage,
            trust: self.trust,
            boot_ns: self.boot_ns,
        }
    }
}

/// The alerts and events that wait, each with the time at which it goes on regardless.
#[derive(Debug, Default)]
pub(super) struct AwaitingHashes {
    /// `None` unless the events are live ones.
    host: Option<Arc<OnDemandState>>,
    /// How long an alert waits for its hashes. With zero, alerts get no hashes.
    alert_timeout: Duration,
    /// The kinds of events for which a rule reads a hash.
    kinds_with_hashes: KindSet,
    /// Whether a rule looks up the start of a program in the lists of indicators.
    looks_up_programs: bool,
    alerts: Vec<(RaisedAlert, Duration)>,
    events: Vec<(Event, Duration)>,
    /// The time that has passed since the start.
    now: Duration,
    /// Alerts and events that have gone on before their hashes were ready.
    late: u64,
}

impl AwaitingHashes {
    pub(super) fn new(host: Option<Arc<OnDemandState>>) -> Self {
        Self {
            host,
            ..Self::default()
        }
    }

    pub(super) fn set_alert_timeout(&mut self, timeout: Duration) {
        self.alert_timeout = timeout;
    }

    fn event_timeout(&self) -> Duration {
        self.alert_timeout.max(EVENT_TIMEOUT_MIN)
    }

    pub(super) fn set_rules(&mut self, rules: &RuleSet) {
        self.kinds_with_hashes = rules.kinds_that_read(FieldId::is_hash);
        self.looks_up_programs = rules
            .kinds_that_read(|id| id.field().class == Class::Indicator)
            .contains(kinds::EXECVE);
    }

    /// Requests the hashes that the rules need for an event. Returns whether one is not ready yet.
    #[inline]
    pub(super) fn request_for(&self, event: &Event) -> bool {
        let Some(host) = &self.host else {
            return false;
        };
        let is_looked_up = self.looks_up_programs
            && event.kind == kinds::EXECVE
            && event.result == Some(0)
            && host.indicators().has_hashes();
        if !is_looked_up && !self.kinds_with_hashes.contains(event.kind) {
            return false;
        }

        let hashes =
            HashedFile::ALL.map(|file| host.hashes.get(&event.process, &event.lineage, file));
        hashes.contains(&Sha256::Pending)
    }

    /// Holds an event back if it needs a hash that is not ready. Otherwise returns the event.
    #[inline]
    pub(super) fn delay_event(&mut self, event: Event) -> Option<Event> {
        if !self.request_for(&event) {
            return Some(event);
        }
        if self.events.len() >= WAITING_MAX {
            self.late += 1;
            return Some(event);
        }
        self.events.push((event, self.now + self.event_timeout()));
        None
    }

    /// Returns the events that wait no longer.
    pub(super) fn ready_events(&mut self) -> Vec<Event> {
        let mut ready = Vec::new();
        for (event, deadline) in std::mem::take(&mut self.events) {
            let is_pending = self.request_for(&event);
            if is_pending && self.now < deadline {
                self.events.push((event, deadline));
            } else {
                self.late += u64::from(is_pending);
                ready.push(event);
            }
        }
        ready
    }

    /// Returns the number of the oldest event that waits.
    pub(super) fn oldest_event(&self) -> Option<u64> {
        self.events.iter().map(|(event, _)| event.number).min()
    }

    /// Takes new alerts, and returns all that wait no longer, in their order and with their hashes.
    pub(super) fn pass_alerts(&mut self, raised: Vec<RaisedAlert>) -> Vec<Alert> {
        let new_deadline = self.now + self.alert_timeout;
        let new = raised.into_iter().map(|raised| (raised, new_deadline));

        let mut ready = Vec::new();
        for (mut raised, deadline) in std::mem::take(&mut self.alerts).into_iter().chain(new) {
            let is_complete = self.add_hashes(&mut raised);
            if !is_complete && self.now < deadline && self.alerts.len() < WAITING_MAX {
                self.alerts.push((raised, deadline));
            } else {
                self.late += u64::from(!is_complete);
                ready.push(raised.alert);
            }
        }
        ready
    }

    /// Adds the hashes that are known to an alert. Returns false if one is still pending.
    fn add_hashes(&self, raised: &mut RaisedAlert) -> bool {
        // An alert about the state of a correlation has no process.
        let deserves_hashes = !self.alert_timeout.is_zero()
            && raised.alert.priority.is_at_least(Priority::Warning)
            && !raised.alert.processes.is_empty();
        let Some(host) = self.host.as_ref().filter(|_| deserves_hashes) else {
            return true;
        };

        let mut is_complete = true;
        for (file, field) in [
            (HashedFile::Executable, FieldId::ProcExeSha256),
            (HashedFile::Script, FieldId::ProcScriptSha256),
        ] {
            match host.hashes.get(&raised.process, &raised.lineage, file) {
                Sha256::Known(digits) => {
                    raised
                        .alert
                        .add_field(field.field().name, FieldValue::Text(digits));
                }
                Sha256::Pending => is_complete = false,
                Sha256::Missing => {}
            }
        }
        is_complete
    }

    pub(super) fn advance_time(&mut self, elapsed: Duration) {
        self.now += elapsed;
    }

    pub(super) fn has_alerts(&self) -> bool {
        !self.alerts.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.alerts.is_empty() && self.events.is_empty()
    }

    /// Ends the wait of everything that waits now, because the agent stops.
    pub(super) fn expire(&mut self) {
        self.now += self.event_timeout();
    }

    /// Returns the number of alerts and events that have gone on before their hashes were ready.
    pub(super) fn late(&self) -> u64 {
        self.late
    }
}
