//! Turns captured events into alerts: enrichment, then the rules.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use tiercel_agent_capture::{KernelEvent, RequiredSyscalls, reads_environment};
use tiercel_agent_enrich::Enricher;
use tiercel_agent_journal::Recorder;
use tiercel_agent_response::Policies;
use tiercel_agent_uplink::Outgoing;
use tiercel_alert::{Alert, Timestamp};
use tiercel_detection::event::{AuditEvent, Event, KindSet, Process};
use tiercel_detection::field::{FieldFlags, FieldId};
use tiercel_detection::{OutputContext, RuleSet};

use super::awaiting_hashes::AwaitingHashes;
use super::engine_pool::EnginePool;
use super::event_drops::DroppedEvents;
use super::pending_events::{HOST, PendingCounts, PendingEvents};

/// How often delayed events are checked if no other event arrives.
pub const TICK: Duration = Duration::from_millis(25);

/// Where the captured events went: `received = evaluated + out_of_scope + state_only`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DetectCounters {
    /// Events received from capture.
    pub received: u64,
    /// Events evaluated against the rules.
    pub evaluated: u64,
    /// Events of processes outside the scope.
    pub out_of_scope: u64,
    /// Events that only updated the process table, or that no rule reads.
    pub state_only: u64,
    /// Kubernetes audit events, which are not part of `received`.
    pub audit_events: u64,
}

/// Enriches events and evaluates them against the rules. The detector reads no clock: the events
/// carry the time.
///
/// Enrichment runs on the calling thread, in the order of time, and only the evaluation is
/// distributed. So the number of threads changes neither the alerts nor their order.
#[derive(Debug)]
pub struct Detector {
    enricher: Enricher,
    engines: EnginePool,
    threads: NonZeroUsize,
    context: OutputContext,
    pending: PendingEvents,
    awaiting_hashes: AwaitingHashes,
    journal: Option<Recorder>,
    /// The types of events that the enricher builds for the journal, although no rule reads them.
    journal_only_kinds: KindSet,
    response: Option<Policies>,
    received: u64,
    evaluated: u64,
    audit_events: u64,
    /// Dropped events that may have changed the process table.
    dropped: u64,
}

impl Detector {
    /// Creates a detector that evaluates events on the calling thread.
    pub fn new(enricher: Enricher, rules: RuleSet, context: OutputContext) -> Self {
        Self::with_threads(enricher, rules, context, NonZeroUsize::MIN)
    }

    /// Creates a detector that evaluates events on this number of threads, including the calling
    /// thread.
    pub fn with_threads(
        mut enricher: Enricher,
        rules: RuleSet,
        context: OutputContext,
        threads: NonZeroUsize,
    ) -> Self {
        prepare(&mut enricher, &rules);
        let mut awaiting_hashes = AwaitingHashes::new(enricher.host_state().cloned());
        awaiting_hashes.set_rules(&rules);

        Self {
            enricher,
            engines: EnginePool::new(rules, context.clone(), threads),
            threads,
            context,
            pending: PendingEvents::new(0),
            awaiting_hashes,
            journal: None,
            journal_only_kinds: KindSet::EMPTY,
            response: None,
            received: 0,
            evaluated: 0,
            audit_events: 0,
            dropped: 0,
        }
    }

    /// Delays the first events of a container until its metadata is available, at most for this
    /// time.
    pub fn set_metadata_timeout(&mut self, timeout: Duration) {
        let ticks = timeout.as_nanos().div_ceil(TICK.as_nanos());
        self.pending = PendingEvents::new(u32::try_from(ticks).unwrap_or(u32::MAX));
    }

    /// Sets how long an alert of priority warning or higher waits for the hashes of its executable
    /// and its script. With zero, which is the default, alerts get no hashes.
    pub fn set_hash_timeout(&mut self, timeout: Duration) {
        self.awaiting_hashes.set_alert_timeout(timeout);
    }

    /// Passes all events to the journal from now on.
    pub fn set_journal(&mut self, journal: Recorder) {
        self.journal = Some(journal);
        self.add_kinds_of_journal();
    }

    /// Returns the journal, if it is enabled.
    pub fn journal(&self) -> Option<&Recorder> {
        self.journal.as_ref()
    }

    /// Passes all alerts to the response policies from now on.
    pub fn set_response(&mut self, mut policies: Policies) {
        policies.set_rules(self.engines.rules());
        self.response = Some(policies);
    }

    /// Returns whether response is suspended; `None` without a responder.
    pub fn is_response_suspended(&self) -> Option<bool> {
        self.response.as_ref()?.is_suspended()
    }

    fn kinds_of_journal(&self) -> KindSet {
        match self.journal {
            Some(_) => Recorder::required_kinds(),
            None => KindSet::EMPTY,
        }
    }

    fn add_kinds_of_journal(&mut self) {
        let of_rules = self.engines.rules().required_kinds();
        let of_journal = self.kinds_of_journal();
        self.enricher.set_event_kinds(of_rules.union(of_journal));
        self.journal_only_kinds = of_journal.intersection(of_rules.complement());
    }

    /// Processes events in the order of their timestamps.
    pub fn handle(&mut self, batch: &[KernelEvent]) -> Vec<Alert> {
        self.received += batch.len() as u64;
        for kernel_event in batch {
            if let Some(event) = self.enricher.handle(kernel_event) {
                self.evaluated += u64::from(!self.journal_only_kinds.contains(event.kind));
                self.evaluate_or_delay(event);
            }
        }
        self.evaluate_ready()
    }

    /// Evaluates the delayed events that have waited long enough. Must be called once per [`TICK`].
    pub fn tick(&mut self) -> Vec<Alert> {
        self.enricher.update_containers();
        self.enricher.continue_resync_when_idle();
        self.awaiting_hashes.advance_time(TICK);
        self.pending.tick(|id| {
            if **id == *HOST {
                self.enricher.awaits_any_name()
            } else {
                self.enricher.awaits_metadata_of(id)
            }
        });

        self.evaluate_ready()
    }

    /// Returns the response records that are due. Call it after each [`Self::tick`].
    pub fn take_records(&mut self) -> Vec<Outgoing> {
        let has_waiting_alerts = self.awaiting_hashes.has_alerts();
        self.response
            .as_mut()
            .map_or_else(Vec::new, |it| it.take_records(has_waiting_alerts))
    }

    /// Returns all remaining response records. Call it after [`Self::finish`].
    pub fn finish_records(&mut self) -> Vec<Outgoing> {
        self.response
            .as_mut()
            .map_or_else(Vec::new, Policies::finish)
    }

    /// Renews the metadata of containers. Must be called once per second.
    pub fn renew_metadata(&mut self) {
        self.enricher.renew_containers();
    }

    /// Records the current numbers of dropped events. If the drops may have made the process table
    /// wrong, the table is resynchronised.
    pub fn update_drops(&mut self, dropped: &DroppedEvents) {
        if let Some(journal) = &mut self.journal {
            journal.update_drops(dropped.total());
        }

        let dropped = dropped.of_processes();
        self.enricher.report_drops(dropped > self.dropped);
        self.dropped = dropped;
    }

    /// Processes Kubernetes audit events in their order.
    pub fn handle_audit_events(&mut self, events: Vec<AuditEvent>, now: Timestamp) -> Vec<Alert> {
        let mut alerts = Vec::new();
        for mut event in events {
            self.audit_events += 1;
            event.number = self.audit_events;
            self.engines.evaluate_audit_event(&event, now, &mut alerts);
        }
        alerts
    }

    /// Evaluates all delayed events, and returns all delayed alerts.
    pub fn finish(&mut self) -> Vec<Alert> {
        let delayed = self.pending.drain();
        let mut alerts = self.evaluate_delayed(delayed);

        // An event that has stopped waiting for its hash can raise an alert that waits for it.
        while !self.awaiting_hashes.is_empty() {
            self.awaiting_hashes.expire();
            alerts.extend(self.evaluate_delayed(Vec::new()));
        }
        alerts
    }

    /// Replaces the rules. Keeps the process table, the delayed events, and the state of the
    /// correlations that have not changed.
    pub fn replace_rules(&mut self, rules: RuleSet) {
        prepare(&mut self.enricher, &rules);
        self.awaiting_hashes.set_rules(&rules);
        if let Some(response) = &mut self.response {
            response.set_rules(&rules);
        }

        let previous = std::mem::replace(
            &mut self.engines,
            EnginePool::new(rules, self.context.clone(), self.threads),
        );
        self.engines.continue_from(previous);
        self.add_kinds_of_journal();
    }

    /// Returns the engines, for the metrics of correlations.
    pub(super) fn engines(&mut self) -> &mut EnginePool {
        &mut self.engines
    }

    /// Returns the system calls that the rules and the journal need.
    pub fn required_syscalls(&self) -> RequiredSyscalls {
        RequiredSyscalls::for_rules_and(self.engines.rules(), self.kinds_of_journal())
    }

    /// Returns the running processes in the scope.
    pub fn processes(&self) -> Vec<Arc<Process>> {
        self.enricher.processes_in_scope()
    }

    /// Returns the enricher, for its metrics.
    pub fn enricher(&self) -> &Enricher {
        &self.enricher
    }

    /// Returns the counters of delayed events.
    pub fn pending_counts(&self) -> PendingCounts {
        self.pending.counts()
    }

    /// Returns the number of alerts and events that have gone on before their hashes were ready.
    pub fn hash_timeouts(&self) -> u64 {
        self.awaiting_hashes.late()
    }

    /// Returns the counters of all events.
    pub fn counters(&self) -> DetectCounters {
        let out_of_scope = self.enricher.counters().out_of_scope;
        DetectCounters {
            received: self.received,
            evaluated: self.evaluated,
            out_of_scope,
            state_only: self.received - self.evaluated - out_of_scope,
            audit_events: self.audit_events,
        }
    }

    fn evaluate_or_delay(&mut self, mut event: Event) {
        if self.enricher.awaits_metadata(&event) {
            // The process may have exited when its metadata arrives.
            self.awaiting_hashes.request_for(&event);
            let Some(due) = self.pending.delay(event) else {
                return;
            };
            event = due;
        }
        // The name service may have answered since the event was built.
        self.enricher.complete_names(&mut event);
        self.evaluate_or_await_hashes(event);
    }

    #[inline]
    fn evaluate_or_await_hashes(&mut self, event: Event) {
        // The event has the metadata of its container by now, which decides its origin.
        if let Some(journal) = &mut self.journal {
            journal.record(&event);
            if self.journal_only_kinds.contains(event.kind) {
                return;
            }
        }

        if let Some(event) = self.awaiting_hashes.delay_event(event) {
            self.engines.evaluate(event);
        }
    }

    fn evaluate_ready(&mut self) -> Vec<Alert> {
        let ready = self
            .pending
            .ready(|event| self.enricher.awaits_metadata(event));
        self.evaluate_delayed(ready)
    }

    /// Adds the metadata that has arrived to the delayed events, and evaluates them. Returns their
    /// alerts, together with those of all other events since the previous call, except for the
    /// alerts that wait for a hash.
    fn evaluate_delayed(&mut self, delayed: Vec<Event>) -> Vec<Alert> {
        for mut event in delayed {
            self.enricher.complete(&mut event);
            self.evaluate_or_await_hashes(event);
        }
        for event in self.awaiting_hashes.ready_events() {
            self.engines.evaluate(event);
        }

        let oldest_of_each = [self.pending.oldest(), self.awaiting_hashes.oldest_event()];
        let mut raised = Vec::new();
        self.engines
            .finish(oldest_of_each.into_iter().flatten().min(), &mut raised);

        // Response does not wait for the hashes.
        if let Some(response) = &mut self.response {
            for raised in &raised {
                response.consider(raised.for_response(), &self.enricher);
            }
        }
        self.awaiting_hashes.pass_alerts(raised)
    }
}

/// Configures enrichment for what the rules read.
fn prepare(enricher: &mut Enricher, rules: &RuleSet) {
    enricher.set_event_kinds(rules.required_kinds());
    enricher.set_environment_use(reads_environment(rules));
    enricher.set_paths(rules.literal_paths());
    enricher.set_path_resolution(rules.reads(FieldId::is_changed_path));
    let reads_on_demand = rules.reads(|field| field.field().flags.has(FieldFlags::LATE));
    enricher.set_host_state_use(reads_on_demand, rules.host_names());
}
