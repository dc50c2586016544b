//! Turns captured events into alerts by enriching them and evaluating rules.
//!
//! An event is *delayed* while it waits for container metadata, a name lookup or a file hash.
//! Alerts can also be delayed until their hashes are ready.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{KernelEvent, RequiredSyscalls, reads_environment};
use tiercel_agent_enrich::Enricher;
use tiercel_agent_journal::Recorder;
use tiercel_agent_response::{Enforcement, Policies};
use tiercel_agent_uplink::OutgoingAlert;
use tiercel_alert::{Alert, Redactor, Timestamp};
use tiercel_detection::event::{AuditEvent, Event, KindSet, Process};
use tiercel_detection::field::{FieldFlags, FieldId};
use tiercel_detection::{OutputContext, RuleSet};
use tokio::sync::Notify;

use super::capture_limits::LimitReporter;
use super::engine_pool::EnginePool;
use super::event_drops::DroppedEvents;
use super::pending_events::{HOST, PendingCounts, PendingEvents};
use super::pending_hashes::PendingHashes;
use super::watcher::Watcher;
use crate::watches::Watches;

/// How often to check delayed events when no new events arrive.
pub const TICK: Duration = Duration::from_millis(25);

/// Event counts by outcome: `received = evaluated + out_of_scope + state_only`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DetectCounters {
    /// Events received from capture.
    pub received: u64,
    /// Events evaluated against the rules.
    pub evaluated: u64,
    /// Events from processes outside the capture scope.
    pub out_of_scope: u64,
    /// Events that only updated the process table, or that no rule reads.
    pub state_only: u64,
    /// Kubernetes audit events, which are not part of `received`.
    pub audit_events: u64,
}

/// Enriches events and evaluates them against the rules. The detector uses event timestamps and
/// never reads the clock.
///
/// Enrichment runs on the calling thread in timestamp order. Only evaluation is parallelized, so
/// the thread count doesn't affect the alerts or their order.
#[derive(Debug)]
pub struct Detector {
    enricher: Enricher,
    engines: EnginePool,
    threads: NonZeroUsize,
    context: OutputContext,
    pending_events: PendingEvents,
    pending_hashes: PendingHashes,
    limits: LimitReporter,
    journal: Option<Recorder>,
    watcher: Watcher,
    /// Event kinds that are enriched for the journal or the watches even though no rule reads them.
    kinds_without_rules: KindSet,
    response_policies: Option<Policies>,
    /// Response records from a previous run, if this run has no responder.
    leftover_records: Vec<OutgoingAlert>,
    received: u64,
    evaluated: u64,
    audit_events: u64,
    /// Number of dropped events that could have affected the process table.
    process_table_drops: u64,
}

impl Detector {
    /// Creates a detector that evaluates events on the calling thread.
    pub fn new(enricher: Enricher, rules: RuleSet, context: OutputContext) -> Self {
        Self::with_threads(enricher, rules, context, NonZeroUsize::MIN)
    }

    /// Creates a detector that evaluates events on `threads` threads, including the calling thread.
    pub fn with_threads(
        mut enricher: Enricher,
        rules: RuleSet,
        context: OutputContext,
        threads: NonZeroUsize,
    ) -> Self {
        let has_journal = false;
        configure_enricher(&mut enricher, &rules, has_journal);
        let mut pending_hashes = PendingHashes::new(enricher.host_state().cloned());
        pending_hashes.set_rules(&rules);

        Self {
            watcher: Watcher::new(enricher.host_state().is_some()),
            enricher,
            engines: EnginePool::new(rules, context.clone(), threads),
            threads,
            context,
            pending_events: PendingEvents::new(0),
            pending_hashes,
            limits: LimitReporter::default(),
            journal: None,
            kinds_without_rules: KindSet::EMPTY,
            response_policies: None,
            leftover_records: Vec::new(),
            received: 0,
            evaluated: 0,
            audit_events: 0,
            process_table_drops: 0,
        }
    }

    /// Sets how long a container's first events wait for its metadata.
    pub fn set_metadata_timeout(&mut self, timeout: Duration) {
        let ticks = timeout.as_nanos().div_ceil(TICK.as_nanos());
        self.pending_events = PendingEvents::new(u32::try_from(ticks).unwrap_or(u32::MAX));
    }

    /// Sets how long alerts with warning priority or higher wait for their executable and script
    /// hashes. Zero, the default, disables hashes in alerts.
    pub fn set_hash_timeout(&mut self, timeout: Duration) {
        self.pending_hashes.set_alert_timeout(timeout);
    }

    /// Starts recording events in the journal.
    pub fn set_journal(&mut self, journal: Recorder) {
        self.journal = Some(journal);
        let has_journal = true;
        configure_enricher(&mut self.enricher, self.engines.rules(), has_journal);
        self.update_event_kinds();
    }

    /// Returns the journal, if it is enabled.
    pub fn journal(&self) -> Option<&Recorder> {
        self.journal.as_ref()
    }

    /// Starts passing alerts to the response policies.
    pub fn set_response_policies(&mut self, mut policies: Policies, enforcement: Enforcement) {
        policies.set_rules(self.engines.rules(), enforcement);
        self.response_policies = Some(policies);
    }

    /// Returns whether response actions are suspended, or `None` if there is no responder.
    pub fn is_response_suspended(&self) -> Option<bool> {
        self.response_policies.as_ref()?.is_suspended()
    }

    /// Replaces the watches. Call [`Self::refresh_watches`] to activate them.
    pub fn set_watches(&mut self, watches: Watches, redactor: Option<Redactor>) {
        self.watcher.set_watches(watches, redactor);
    }

    /// Starts or stops passing events to the watches, depending on whether any is active. Returns
    /// whether that changed [`Self::required_syscalls`].
    pub fn refresh_watches(&mut self, now: Timestamp) -> bool {
        let has_changed = self.watcher.update_kinds(now);
        if has_changed {
            self.update_event_kinds();
        }
        has_changed
    }

    pub fn watches_version(&self) -> u64 {
        self.watcher.version()
    }

    /// Returns the event kinds that the journal and the watches need.
    fn unfiltered_kinds(&self) -> KindSet {
        match self.journal {
            Some(_) => Recorder::required_kinds().union(self.watcher.kinds()),
            None => self.watcher.kinds(),
        }
    }

    fn update_event_kinds(&mut self) {
        let rule_kinds = self.engines.rules().required_kinds();
        let unfiltered_kinds = self.unfiltered_kinds();
        self.enricher
            .set_event_kinds(rule_kinds.union(unfiltered_kinds));
        self.kinds_without_rules = unfiltered_kinds.intersection(rule_kinds.complement());
        if self.journal.is_some() {
            self.enricher.set_path_resolution(true);
        }
    }

    /// Processes events in timestamp order.
    pub fn handle(&mut self, batch: &[KernelEvent]) -> Vec<Alert> {
        self.received += batch.len() as u64;
        for kernel_event in batch {
            if let Some(event) = self.enricher.handle(kernel_event) {
                self.evaluated += u64::from(!self.kinds_without_rules.contains(event.kind));
                let evicted = self.enricher.processes_evicted();
                self.limits
                    .check(&event, &kernel_event.data, evicted, &self.context);
                self.limits.check_downloads(
                    &event,
                    self.enricher.downloads_evicted(),
                    &self.context,
                );
                self.record_detached_forks(event.time);
                self.evaluate_or_delay(event);
            } else if let (KernelEventData::Library(_), Some(journal)) =
                (&kernel_event.data, &self.journal)
            {
                journal.record_library();
            }
        }
        self.evaluate_ready()
    }

    /// Lets rate limit windows close on a quiet host, where only the agent's probes arrive.
    pub fn record_probe(&mut self, time: Timestamp) {
        self.limits.advance_to(time);
    }

    /// Returns whether any work is waiting for [`Self::tick`].
    pub fn needs_tick(&self) -> bool {
        self.pending_events.is_waiting()
            || !self.pending_hashes.is_empty()
            || !self.watcher.pending_hashes.is_empty()
            || self.enricher.has_resync_lookups()
            || self
                .response_policies
                .as_ref()
                .is_some_and(Policies::has_unconfirmed_records)
    }

    /// Evaluates the delayed events that are ready or have timed out. Must be called once per
    /// [`TICK`] while [`Self::needs_tick`] is true.
    pub fn tick(&mut self) -> Vec<Alert> {
        self.enricher.update_containers();
        self.enricher.continue_resync_when_idle();
        self.pending_hashes.advance_time(TICK);
        self.watcher.pending_hashes.advance_time(TICK);
        self.pending_events.tick(|id| {
            if **id == *HOST {
                self.enricher.has_pending_names()
            } else {
                self.enricher.awaits_container_metadata(id)
            }
        });

        self.evaluate_ready()
    }

    /// Returns a handle that is notified when there are new records of response actions.
    pub fn record_queued(&self) -> Option<Arc<Notify>> {
        self.response_policies.as_ref().map(Policies::record_queued)
    }

    pub fn queue_records(&mut self, records: Vec<OutgoingAlert>) {
        self.leftover_records = records;
    }

    /// Returns the records of response actions that are ready to send. Call this after each
    /// [`Self::tick`].
    pub fn take_records(&mut self) -> Vec<OutgoingAlert> {
        let has_pending_alerts = self.pending_hashes.has_alerts();
        match &mut self.response_policies {
            Some(policies) => policies.take_records(has_pending_alerts),
            None => std::mem::take(&mut self.leftover_records),
        }
    }

    /// Returns all remaining records of response actions. Call this after [`Self::finish`].
    pub fn finish_records(&mut self) -> Vec<OutgoingAlert> {
        self.response_policies
            .as_mut()
            .map_or_else(Vec::new, Policies::finish)
    }

    /// Refreshes container metadata. Must be called once per second.
    pub fn refresh_metadata(&mut self) {
        self.enricher.refresh_containers();
    }

    /// Records the latest drop counts, and resyncs the process table if the drops may have left it
    /// stale.
    pub fn update_drops(&mut self, dropped: &DroppedEvents) {
        if let Some(journal) = &mut self.journal {
            journal.update_drops(dropped.total());
        }

        let dropped = dropped.affecting_process_table();
        self.enricher
            .report_drops(dropped > self.process_table_drops);
        self.process_table_drops = dropped;
    }

    /// Processes Kubernetes audit events in order.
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
        let delayed = self.pending_events.drain();
        let mut alerts = self.evaluate_delayed(delayed);

        // Releasing an event can raise an alert that then waits for the same hash, so repeat until
        // nothing is left.
        while !self.pending_hashes.is_empty() || !self.watcher.pending_hashes.is_empty() {
            self.watcher.pending_hashes.expire_all();
            self.pending_hashes.expire_all();
            alerts.extend(self.evaluate_delayed(Vec::new()));
        }
        alerts.extend(self.limits.finish(self.journal.as_ref(), &self.context));
        alerts
    }

    /// Replaces the rules, keeping the process table, delayed events and the state of unchanged
    /// correlation rules.
    pub fn replace_rules(&mut self, rules: RuleSet, enforcement: Enforcement) {
        configure_enricher(&mut self.enricher, &rules, self.journal.is_some());
        self.pending_hashes.set_rules(&rules);
        if let Some(response) = &mut self.response_policies {
            response.set_rules(&rules, enforcement);
        }

        let previous = std::mem::replace(
            &mut self.engines,
            EnginePool::new(rules, self.context.clone(), self.threads),
        );
        self.engines.continue_from(previous);
        self.update_event_kinds();
    }

    /// Exposes the engine pool for correlation metrics.
    pub(super) fn engines(&mut self) -> &mut EnginePool {
        &mut self.engines
    }

    /// Returns the system calls that the rules, the journal and the watches need.
    pub fn required_syscalls(&self) -> RequiredSyscalls {
        RequiredSyscalls::for_rules_and_kinds(self.engines.rules(), self.unfiltered_kinds())
    }

    /// Returns the running processes in the capture scope.
    pub fn processes(&self) -> Vec<Arc<Process>> {
        self.enricher.processes_in_scope()
    }

    /// Exposes the enricher for metrics.
    pub fn enricher(&self) -> &Enricher {
        &self.enricher
    }

    /// Returns the delayed event counters.
    pub fn pending_counts(&self) -> PendingCounts {
        self.pending_events.counts()
    }

    /// Returns the number of alerts and events released before their hashes were ready.
    pub fn hash_timeouts(&self) -> u64 {
        self.pending_hashes.timeouts() + self.watcher.pending_hashes.timeouts()
    }

    /// Returns the event counters.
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

    #[inline]
    fn record_detached_forks(&mut self, time: Timestamp) {
        if let Some(journal) = &mut self.journal {
            for process in self.enricher.take_detached_forks() {
                journal.record_fork(&process, time);
            }
        }
    }

    fn evaluate_or_delay(&mut self, mut event: Event) {
        if self.enricher.awaits_metadata(&event) {
            // Request hashes now, because the process may exit before its metadata arrives.
            self.pending_hashes.request_hashes(&event);
            self.watcher.request_hashes(&event);
            let Some(due) = self.pending_events.delay(event) else {
                return;
            };
            event = due;
        }
        // A name lookup may have completed since the event was built.
        self.enricher.complete_names(&mut event);
        self.evaluate_or_await_hashes(event);
    }

    #[inline]
    fn evaluate_or_await_hashes(&mut self, event: Event) {
        // The event can't be journaled any earlier, because its origin depends on the container
        // metadata.
        if let Some(journal) = &mut self.journal {
            journal.record(&event);
        }
        self.watcher.observe(&event, &self.context);
        if self.kinds_without_rules.contains(event.kind) {
            return;
        }

        if let Some(event) = self.pending_hashes.delay_event(event) {
            self.engines.evaluate(event);
        }
    }

    fn evaluate_ready(&mut self) -> Vec<Alert> {
        let ready = self
            .pending_events
            .take_ready(|event| self.enricher.awaits_metadata(event));
        self.evaluate_delayed(ready)
    }

    /// Adds newly available metadata to the delayed events and evaluates them. Returns all alerts
    /// raised since the previous call, except any that are still waiting for a hash.
    fn evaluate_delayed(&mut self, delayed: Vec<Event>) -> Vec<Alert> {
        for mut event in delayed {
            self.enricher.complete(&mut event);
            self.evaluate_or_await_hashes(event);
        }
        for event in self.pending_hashes.take_ready_events() {
            self.engines.evaluate(event);
        }

        let oldest_per_queue = [
            self.pending_events.oldest(),
            self.pending_hashes.oldest_event(),
        ];
        let mut raised = Vec::new();
        self.engines
            .finish(oldest_per_queue.into_iter().flatten().min(), &mut raised);

        // Response actions don't wait for hashes.
        if let Some(response) = &mut self.response_policies {
            for raised in &raised {
                response.evaluate(raised.for_response(), &self.enricher);
            }
        }

        // Watches are unsigned, so their alerts must bypass the policies.
        raised.extend(self.watcher.take_alerts(&self.context));
        if let Some(journal) = &mut self.journal {
            for raised in &raised {
                journal.record_alert(&raised.alert, &raised.process, &self.enricher);
            }
        }
        let mut alerts = self.pending_hashes.process_alerts(raised);
        alerts.extend(
            self.limits
                .take_alerts(self.journal.as_ref(), &self.context),
        );
        alerts
    }
}

/// Configures the enricher to provide the data that the rules and the journal read.
fn configure_enricher(enricher: &mut Enricher, rules: &RuleSet, has_journal: bool) {
    enricher.set_event_kinds(rules.required_kinds());
    enricher.set_required_fork_flags(rules.required_fork_flags());
    enricher.set_reads_environment(reads_environment(rules));
    enricher.set_paths(rules.literal_paths());
    enricher.configure_provenance(|fields| {
        rules.uses_field(fields) || (has_journal && fields(FieldId::ProcServerClient))
    });
    enricher.set_path_resolution(rules.uses_field(FieldId::is_path_argument));
    let reads_on_demand = rules.uses_field(|field| field.field().flags.has(FieldFlags::ON_DEMAND));
    enricher.configure_host_state(reads_on_demand, rules.hostnames());
}
