//! The detection actor, which runs on its own Actix arbiter.
//!
//! Overflow policy: this actor applies backpressure instead of dropping alerts. While the uplink
//! queue is full, it stops processing events. Once its mailbox fills up, the capture stage's
//! overflow policy applies.

use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::prelude::*;
use tiercel_agent_capture::SharedCapabilities;
use tiercel_agent_capture::actor::{DropCounts, KernelEventBatch, SetSyscalls, run_when_notified};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, HEARTBEAT_INTERVAL, components, report_progress};
use tiercel_agent_host::shutdown::{FailureReporter, ShutdownReport};
use tiercel_agent_host::ticker;
use tiercel_agent_journal::Trigger;
use tiercel_agent_uplink::{NodeReport, OutgoingAlert, UplinkHandle};
use tiercel_alert::{Alert, Redactor};
use tiercel_detection::OutputContext;
use tiercel_detection::event::Process;
use tiercel_health::LOSS_WARNING_DURATION;
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use super::detector::{Detector, TICK};
use super::event_drops::{DropNotice, DropReporter, DroppedEvents};
use super::metrics::DetectMetrics;
use super::statistics::Statistics;
use crate::config::DropPolicy;
use crate::kubernetes_audit::AuditBatch;
use crate::messages::InternalAlert;
use crate::outputs::Outputs;
use crate::rules::{ExpressLane, LoadedRules, ReplaceRules, Request, UsageMeter};
use crate::watches::Watches;

/// Mailbox capacity, which bounds memory use. Each batch holds the events from one read of the ring
/// buffers.
const MAILBOX_BATCHES_MAX: usize = 16;

/// Processes all previously sent events and closes the outputs.
#[derive(Debug, Message)]
#[rtype(result = "Statistics")]
pub struct Finish {
    /// When to stop waiting for the outputs.
    pub deadline: Instant,
}

/// Returns the running processes that are within the capture scope.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Arc<Process>>")]
pub struct ListProcesses;

/// Replaces the watches.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SetWatches(pub Watches);

/// Subscribes the capture actor to rule changes, so that it's notified of the syscalls that new
/// rules need.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CaptureSubscription {
    /// The capture actor.
    pub capture: Recipient<SetSyscalls>,
    /// The state of each capture hook, which is reported in heartbeats.
    pub capabilities: SharedCapabilities,
}

/// Forwards alerts to the uplink, and holds the node report that is sent with each heartbeat.
#[derive(Debug)]
pub struct AlertForwarder {
    pub uplink: UplinkHandle,
    /// The payload for the next heartbeat.
    pub report: NodeReport,
}

impl AlertForwarder {
    /// Creates a forwarder whose node report describes `rules`.
    pub fn new(uplink: UplinkHandle, rules: &LoadedRules) -> Self {
        let mut forwarder = Self {
            uplink,
            report: NodeReport::default(),
        };
        forwarder.set_rules(rules);
        forwarder
    }

    fn set_rules(&mut self, rules: &LoadedRules) {
        self.report.rules_sha256 = rules.sha256.clone();
        self.report.rules_description = rules.description();
    }
}

/// The actor's dependencies other than the detector.
#[derive(Debug)]
pub struct Dependencies {
    /// The output context for internal alerts.
    pub context: OutputContext,
    /// Masks secrets in alerts. `None` if redaction is disabled.
    pub redactor: Option<Redactor>,
    /// The local outputs.
    pub outputs: Outputs,
    /// The uplink, if aggregators are configured.
    pub forwarder: Option<AlertForwarder>,
    /// How to handle dropped events.
    pub drop_policy: DropPolicy,
    /// Reports a fatal error, which stops the agent.
    pub failure: FailureReporter,
    /// Tracks events and alerts lost during shutdown.
    pub shutdown_report: Arc<ShutdownReport>,
}

/// An actor that wraps a [`Detector`].
#[derive(Debug)]
pub struct DetectActor {
    detector: Detector,
    context: OutputContext,
    redactor: Option<Redactor>,
    outputs: Outputs,
    forwarder: Option<AlertForwarder>,
    drop_reporter: DropReporter,
    dropped: DroppedEvents,
    failure: FailureReporter,
    shutdown_report: Arc<ShutdownReport>,
    subscription: Option<CaptureSubscription>,
    /// Set if a [`SetSyscalls`] update couldn't be sent because the capture actor's mailbox was
    /// full. The update is retried on the next heartbeat.
    syscall_update_pending: bool,
    metrics: DetectMetrics,
    statistics: Statistics,
    usage: UsageMeter,
    express: ExpressLane,
    requests: mpsc::Receiver<Request>,
    started_at: Instant,
    /// When the detector's next tick is due, if it needs one.
    tick_at: Option<Instant>,
    has_tick_timer: bool,
    /// The value of [`ticker::seconds`] at the last heartbeat.
    heartbeat_second: u64,
}

impl DetectActor {
    pub fn new(detector: Detector, dependencies: Dependencies) -> Self {
        let Dependencies {
            context,
            redactor,
            outputs,
            forwarder,
            drop_policy,
            failure,
            shutdown_report,
        } = dependencies;

        let (express, requests) = ExpressLane::new();
        let dropped_so_far = 0;
        Self {
            detector,
            context,
            redactor,
            outputs,
            forwarder,
            drop_reporter: DropReporter::new(drop_policy, now()),
            dropped: DroppedEvents::default(),
            failure,
            shutdown_report,
            subscription: None,
            syscall_update_pending: false,
            metrics: DetectMetrics::default(),
            statistics: Statistics::default(),
            usage: UsageMeter::start(dropped_so_far),
            express,
            requests,
            started_at: Instant::now(),
            tick_at: None,
            has_tick_timer: false,
            heartbeat_second: ticker::seconds(),
        }
    }

    /// Returns a sender for requests that bypass the mailbox, such as rule reloads.
    pub fn express_lane(&self) -> ExpressLane {
        self.express.clone()
    }

    /// Redacts and counts alerts, then sends them to the local outputs.
    fn publish_locally(&mut self, alerts: &mut [Alert]) {
        if let Some(redactor) = &self.redactor {
            alerts.iter_mut().for_each(|alert| redactor.redact(alert));
        }

        self.metrics.count(alerts);
        alerts.iter().for_each(|alert| self.statistics.count(alert));
        self.usage.count(alerts);
        self.outputs.try_send(alerts);
    }

    fn send(&mut self, alerts: Vec<Alert>, ctx: &mut Context<Self>) {
        self.send_with_records(alerts, Vec::new(), ctx);
    }

    /// Sends alerts and records of response actions to the local outputs and the uplink. Both go in
    /// one batch, so that a record is never queued ahead of the alert that caused it.
    fn send_with_records(
        &mut self,
        mut alerts: Vec<Alert>,
        mut records: Vec<OutgoingAlert>,
        ctx: &mut Context<Self>,
    ) {
        if alerts.is_empty() && records.is_empty() {
            return;
        }
        self.publish_locally(&mut alerts);
        for record in &mut records {
            self.publish_locally(slice::from_mut(&mut record.alert));
        }

        let Some(AlertForwarder { uplink, .. }) = &self.forwarder else {
            return;
        };
        self.shutdown_report
            .count_alerts(alerts.len() + records.len());

        let journal = self.detector.journal();
        let triggers = journal.map(|_| Trigger::from_alerts(&alerts));
        let batch = alerts.into_iter().map(OutgoingAlert::from).chain(records);
        let send_result = uplink.try_send(batch.collect());
        if let Some((journal, triggers)) = journal.zip(triggers) {
            journal.follow(triggers);
        }
        let Err(alerts) = send_result else {
            return;
        };

        // The uplink queue is full. Apply backpressure by not handling any other messages until the
        // uplink accepts the alerts.
        let count = alerts.len() as u64;
        let send_future = uplink.send(alerts).into_actor(self);
        ctx.wait(send_future.map(move |is_sent, actor, _| {
            if !is_sent {
                error!(alerts = count, "dropped alerts because the uplink stopped");
                actor.metrics.alerts_dropped.increment(count);
            }
        }));
    }

    fn wake(&mut self, ctx: &mut Context<Self>) {
        self.run_due_jobs(Vec::new(), ctx);
    }

    /// Runs all work that doesn't arrive through the mailbox, and sends its alerts after `alerts`.
    /// This also runs after every batch, because Actix starves timers and other futures while an
    /// event flood keeps the mailbox full.
    fn run_due_jobs(&mut self, mut alerts: Vec<Alert>, ctx: &mut Context<Self>) {
        if self.tick_at.take_if(|at| *at <= Instant::now()).is_some() {
            alerts.extend(self.detector.tick());
        }
        let records = self.detector.take_records();
        self.send_with_records(alerts, records, ctx);

        let second = ticker::seconds();
        if second != self.heartbeat_second {
            self.heartbeat_second = second;
            self.heartbeat();
            let alerts = self.outputs.tick(Instant::now(), &self.context);
            self.send(alerts, ctx);
        }

        self.handle_express_request(ctx);
        self.schedule_tick(ctx);
    }

    /// Schedules a tick if the detector needs one. Ticks fall on multiples of [`TICK`], so timeouts
    /// that are counted in ticks don't drift.
    fn schedule_tick(&mut self, ctx: &mut Context<Self>) {
        if !self.detector.needs_tick() {
            self.tick_at = None;
            return;
        }

        let now = Instant::now();
        let phase_ns = (now - self.started_at).as_nanos() % TICK.as_nanos();
        let next_multiple = now + TICK - Duration::from_nanos_u128(phase_ns);
        let tick_at = *self.tick_at.get_or_insert(next_multiple);

        if !self.has_tick_timer {
            self.has_tick_timer = true;
            ctx.run_later(tick_at.saturating_duration_since(now), |actor, ctx| {
                actor.has_tick_timer = false;
                actor.wake(ctx);
            });
        }
    }

    fn handle_express_request(&mut self, ctx: &mut Context<Self>) {
        match self.requests.try_recv() {
            Ok(Request::TakeUsage(reply)) => {
                drop(reply.send(self.usage.take(self.dropped.total())))
            }
            Ok(Request::ReplaceRules(loaded, reply)) => {
                self.handle(ReplaceRules(loaded), ctx);
                reply.send(()).ok();
            }
            Err(_) => {}
        }
    }

    fn heartbeat(&mut self) {
        report_progress(Check::Detect);
        self.detector.refresh_metadata();
        self.metrics.publish(&mut self.detector);
        self.refresh_capture();
        self.update_node_report();
    }

    fn refresh_capture(&mut self) {
        self.syscall_update_pending |= self.detector.refresh_watches(now());
        if self.syscall_update_pending {
            self.notify_capture();
        }
    }

    /// Updates the node report that the uplink includes in its heartbeats.
    fn update_node_report(&mut self) {
        let Some(AlertForwarder { uplink, report }) = &mut self.forwarder else {
            return;
        };
        if let Some(subscription) = &self.subscription {
            let capabilities = subscription.capabilities.get();
            report.capabilities = capabilities.hook_states();
            report.not_monitored = capabilities.not_monitored().collect();
            report.bpf_programs_sha256 = capabilities.bpf_programs_sha256;
        }

        report.events_total = self.detector.counters().evaluated;
        report.lost_total = self.dropped.total();
        report.is_response_suspended = self.detector.is_response_suspended();
        report.watches_version = self.detector.watches_version();
        report.dropped_by_class = self.dropped.by_class().into();
        if !uplink.try_report(report.clone()) {
            debug!("uplink is busy; deferring the node report until the next heartbeat");
        }
    }

    /// Sends the set of required syscalls to the capture actor.
    fn notify_capture(&mut self) {
        let Some(CaptureSubscription { capture, .. }) = &self.subscription else {
            return;
        };
        let message = SetSyscalls(self.detector.required_syscalls());
        self.syscall_update_pending = match capture.try_send(message) {
            Ok(()) => false,
            Err(SendError::Full(_)) => true,
            Err(SendError::Closed(_)) => {
                error!("failed to apply new rules to capture: the capture actor stopped");
                false
            }
        };
    }

    fn run_drop_actions(&mut self, notice: DropNotice, ctx: &mut Context<Self>) {
        if let Some(message) = notice.log_message {
            warn!("{message}");
        }
        self.send(notice.alerts, ctx);
        if notice.exit {
            self.failure
                .report("events were dropped and capture.event_drops.actions includes `exit`");
        }
    }
}

impl Actor for DetectActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        report_progress(Check::Detect);
        ctx.set_mailbox_capacity(MAILBOX_BATCHES_MAX);
        self.metrics.publish(&mut self.detector);
        self.refresh_capture();

        run_when_notified(ticker::every(HEARTBEAT_INTERVAL), ctx, Self::wake);
        run_when_notified(self.express.request_queued(), ctx, Self::wake);
        if let Some(record_queued) = self.detector.record_queued() {
            run_when_notified(record_queued, ctx, Self::wake);
        }
    }
}

impl Handler<KernelEventBatch> for DetectActor {
    type Result = ();

    fn handle(&mut self, KernelEventBatch(mut batch): KernelEventBatch, ctx: &mut Self::Context) {
        let events = batch.len();

        // Probe events exist only to verify that captured events reach this actor, so record their
        // arrival and hide them from rules.
        if let Some(CaptureSubscription { capabilities, .. }) = &self.subscription {
            for event in batch.extract_if(.., |event| event.is_probe()) {
                capabilities.record_probe(&event);
                self.detector.record_probe(now());
            }
        }

        let alerts = self.detector.handle(&batch);
        self.shutdown_report.count_evaluated(events);
        self.run_due_jobs(alerts, ctx);
    }
}

impl Handler<AuditBatch> for DetectActor {
    type Result = bool;

    fn handle(&mut self, AuditBatch(events): AuditBatch, ctx: &mut Self::Context) -> bool {
        let alerts = self.detector.handle_audit_events(events, now());
        let has_alerts = !alerts.is_empty();
        self.send(alerts, ctx);
        has_alerts
    }
}

impl Handler<DropCounts> for DetectActor {
    type Result = ();

    fn handle(&mut self, DropCounts(report): DropCounts, ctx: &mut Self::Context) {
        if report.skipped > self.dropped.skipped {
            let reason = "the kernel skipped BPF programs because many tasks were preempted while running \
                 them on one CPU; look for a process that spawns many busy tasks, which may be an \
                 attempt to hide events";
            // This replaces the component's usual message, so repeat its advice.
            let mut parts = vec![reason.to_owned()];
            if let Some(subscription) = &self.subscription {
                parts.extend(subscription.capabilities.get().notes);
            }
            components().warn(Check::Capture, &parts.join("; "), LOSS_WARNING_DURATION);
        }

        self.dropped = DroppedEvents::from_report(&report);
        self.detector.update_drops(&self.dropped);
        let notice = self.drop_reporter.update(report, now(), &self.context);
        self.run_drop_actions(notice, ctx);
    }
}

impl Handler<CaptureSubscription> for DetectActor {
    type Result = ();

    fn handle(&mut self, subscription: CaptureSubscription, _: &mut Self::Context) {
        self.subscription = Some(subscription);
        self.refresh_capture();
    }
}

impl Handler<ReplaceRules> for DetectActor {
    type Result = ();

    fn handle(&mut self, ReplaceRules(loaded): ReplaceRules, _: &mut Self::Context) {
        self.metrics.publish(&mut self.detector);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.set_rules(&loaded);
        }
        self.detector
            .replace_rules(loaded.rules, loaded.enforcement);
        self.metrics.rules_changed();
        self.usage = UsageMeter::start(self.dropped.total());
        self.notify_capture();
        self.update_node_report();
    }
}

impl Handler<ListProcesses> for DetectActor {
    type Result = MessageResult<ListProcesses>;

    fn handle(&mut self, _: ListProcesses, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.detector.processes())
    }
}

impl Handler<SetWatches> for DetectActor {
    type Result = ();

    fn handle(&mut self, SetWatches(watches): SetWatches, _: &mut Self::Context) {
        self.detector.set_watches(watches, self.redactor.clone());
        self.refresh_capture();
        self.update_node_report();
    }
}

impl Handler<InternalAlert> for DetectActor {
    type Result = ();

    fn handle(&mut self, InternalAlert(alert): InternalAlert, ctx: &mut Self::Context) {
        self.send(vec![*alert], ctx);
    }
}

impl Handler<Finish> for DetectActor {
    type Result = MessageResult<Finish>;

    fn handle(&mut self, Finish { deadline }: Finish, ctx: &mut Self::Context) -> Self::Result {
        let alerts = self.detector.finish();
        let records = self.detector.finish_records();
        self.send_with_records(alerts, records, ctx);
        let notice = self.drop_reporter.finish(now(), &self.context);
        self.run_drop_actions(notice, ctx);
        self.metrics.publish(&mut self.detector);
        if !self.outputs.finish(deadline) {
            error!("timed out flushing alerts to the local outputs");
        }
        MessageResult(std::mem::take(&mut self.statistics))
    }
}
