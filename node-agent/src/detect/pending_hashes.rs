//! Delays alerts and events until the process's executable and script have been hashed.
//!
//! Alerts with warning priority or higher include both hashes. An event waits only if a rule reads
//! a hash. Alerts and events that don't need a hash skip ahead of those that are waiting.
//!
//! Overflow policy: if the wait times out or the queue is full, the alert or event is released
//! without its hash and counted as a timeout. Nothing is dropped.

use std::sync::Arc;
use std::time::Duration;

use tiercel_agent_enrich::{OnDemandState, Sha256};
use tiercel_agent_response::AlertInfo;
use tiercel_alert::{Alert, FieldValue, Priority};
use tiercel_detection::RuleSet;
use tiercel_detection::event::{Event, HashedFile, KindSet, Process, Trust, kinds};
use tiercel_detection::field::{Class, FieldId};

/// Minimum hash timeout for events, about twice the time it takes to hash a file of the maximum
/// size. Events wait longer than alerts by default: an alert without its hash is only missing a
/// detail, but an event without one can fail to match a rule.
const EVENT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Maximum queue length, applied separately to alerts and events.
const QUEUE_LEN_MAX: usize = 1_024;

/// An alert and the process that triggered it.
#[derive(Debug)]
pub struct RaisedAlert {
    pub alert: Alert,
    pub(super) process: Arc<Process>,
    lineage: Arc<[Arc<Process>]>,
    trust: Trust,
    /// The event time, in nanoseconds since boot.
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

    pub(super) fn for_response(&self) -> AlertInfo<'_> {
        AlertInfo {
            alert: &self.alert,
            process: &self.process,
            lineage: &self.lineage,
            trust: self.trust,
            boot_ns: self.boot_ns,
        }
    }
}

/// Alerts and events that are waiting for hashes, each with a deadline.
#[derive(Debug, Default)]
pub(super) struct PendingHashes {
    /// `None` unless capturing live events.
    host_state: Option<Arc<OnDemandState>>,
    /// How long an alert waits for its hashes. Zero disables hashes in alerts.
    alert_timeout: Duration,
    /// Event kinds for which a rule reads a hash.
    kinds_needing_hashes: KindSet,
    /// Whether any rule checks `execve` events against the indicator lists.
    checks_exec_indicators: bool,
    alerts: Vec<(RaisedAlert, Duration)>,
    events: Vec<(Event, Duration)>,
    /// Time elapsed since startup.
    now: Duration,
    timeouts: u64,
}

impl PendingHashes {
    pub(super) fn new(host_state: Option<Arc<OnDemandState>>) -> Self {
        Self {
            host_state,
            ..Self::default()
        }
    }

    /// Creates a queue in which every exec waits for its hashes.
    pub(super) fn for_execs(host_state: Option<Arc<OnDemandState>>, timeout: Duration) -> Self {
        Self {
            kinds_needing_hashes: KindSet::from_iter([kinds::EXECVE]),
            alert_timeout: timeout,
            ..Self::new(host_state)
        }
    }

    pub(super) fn set_alert_timeout(&mut self, timeout: Duration) {
        self.alert_timeout = timeout;
    }

    fn event_timeout(&self) -> Duration {
        self.alert_timeout.max(EVENT_TIMEOUT_MIN)
    }

    pub(super) fn set_rules(&mut self, rules: &RuleSet) {
        self.kinds_needing_hashes = rules.kinds_using_field(FieldId::is_hash);
        self.checks_exec_indicators = rules
            .kinds_using_field(|id| id.field().class == Class::Indicator)
            .contains(kinds::EXECVE);
    }

    /// Requests the hashes that rules need for an event. Returns whether any are still pending.
    #[inline]
    pub(super) fn request_hashes(&self, event: &Event) -> bool {
        let Some(host) = &self.host_state else {
            return false;
        };
        let needs_indicator_lookup = self.checks_exec_indicators
            && event.kind == kinds::EXECVE
            && event.result == Some(0)
            && host.indicators().has_hashes();
        if !needs_indicator_lookup && !self.kinds_needing_hashes.contains(event.kind) {
            return false;
        }

        let hashes =
            HashedFile::ALL.map(|file| host.hashes.get(&event.process, &event.lineage, file));
        hashes.contains(&Sha256::Pending)
    }

    /// Queues the event if it needs a hash that is still pending. Returns the event instead if it
    /// doesn't have to wait or the queue is full.
    #[inline]
    pub(super) fn delay_event(&mut self, event: Event) -> Option<Event> {
        if !self.request_hashes(&event) {
            return Some(event);
        }
        if self.events.len() >= QUEUE_LEN_MAX {
            self.timeouts += 1;
            return Some(event);
        }
        self.events.push((event, self.now + self.event_timeout()));
        None
    }

    /// Removes and returns the events whose hashes are ready or whose deadline has passed.
    pub(super) fn take_ready_events(&mut self) -> Vec<Event> {
        let mut ready = Vec::new();
        for (event, deadline) in std::mem::take(&mut self.events) {
            let is_pending = self.request_hashes(&event);
            if is_pending && self.now < deadline {
                self.events.push((event, deadline));
            } else {
                self.timeouts += u64::from(is_pending);
                ready.push(event);
            }
        }
        ready
    }

    /// Returns the oldest waiting event's sequence number.
    pub(super) fn oldest_event(&self) -> Option<u64> {
        self.events.iter().map(|(event, _)| event.number).min()
    }

    /// Queues new alerts, then returns the alerts that are done waiting, in order and with their
    /// hashes added.
    pub(super) fn process_alerts(&mut self, raised: Vec<RaisedAlert>) -> Vec<Alert> {
        let new_deadline = self.now + self.alert_timeout;
        let new_alerts = raised.into_iter().map(|raised| (raised, new_deadline));

        let mut ready = Vec::new();
        for (mut raised, deadline) in std::mem::take(&mut self.alerts)
            .into_iter()
            .chain(new_alerts)
        {
            let is_complete = self.add_hashes(&mut raised);
            if !is_complete && self.now < deadline && self.alerts.len() < QUEUE_LEN_MAX {
                self.alerts.push((raised, deadline));
            } else {
                self.timeouts += u64::from(!is_complete);
                ready.push(raised.alert);
            }
        }
        ready
    }

    /// Adds any known hashes to an alert. Returns false if a hash is still pending.
    fn add_hashes(&self, raised: &mut RaisedAlert) -> bool {
        // Internal alerts about a correlation's state have no process to hash.
        let needs_hashes = !self.alert_timeout.is_zero()
            && raised.alert.priority.is_at_least(Priority::Warning)
            && !raised.alert.processes.is_empty();
        let Some(host) = self.host_state.as_ref().filter(|_| needs_hashes) else {
            return true;
        };

        let mut is_complete = true;
        for (file, field) in [
            (HashedFile::Executable, FieldId::ProcExeSha256),
            (HashedFile::Script, FieldId::ProcScriptSha256),
        ] {
            match host.hashes.get(&raised.process, &raised.lineage, file) {
                Sha256::Known(digest) => {
                    raised
                        .alert
                        .add_field(field.field().name, FieldValue::Text(digest));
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

    /// Times out everything that is currently waiting. Used at shutdown.
    pub(super) fn expire_all(&mut self) {
        self.now += self.event_timeout();
    }

    /// Returns the number of alerts and events released before their hashes were ready.
    pub(super) fn timeouts(&self) -> u64 {
        self.timeouts
    }
}
