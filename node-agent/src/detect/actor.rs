//! The actor of detection, on its own arbiter.
//!
//! Overflow policy: alerts are never dropped. While the queue of the uplink is full, this actor
//! processes no events. Then its mailbox fills, and the overflow policy of capture applies.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use actix::prelude::*;
use tiercel_agent_capture::SharedCapabilities;
use tiercel_agent_capture::actor::{DropCounts, KernelEventBatch, SetSyscalls};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{HEARTBEAT, Stage, components};
use tiercel_agent_host::shutdown::{Failure, ShutdownReport};
use tiercel_agent_journal::Trigger;
use tiercel_agent_uplink::{NodeReport, Outgoing, UplinkHandle};
use tiercel_alert::{Alert, Redactor};
use tiercel_detection::OutputContext;
use tiercel_detection::event::Process;
use tiercel_health::LOSS_SHOWN;
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use super::detector::{Detector, TICK};
use super::event_drops::{DropLog, DropNotice, DroppedEvents};
use super::metrics::DetectMetrics;
use super::statistics::Statistics;
use crate::config::DropPolicy;
use crate::kubernetes_audit::AuditBatch;
use crate::messages::InternalAlert;
use crate::outputs::Outputs;
use crate::rules::{Express, LoadedRules, ReplaceRules, Request, UsageMeter};

/// Batches in the mailbox. A batch contains the events of one read of the ring buffers. The limit
/// bounds the memory.
const MAILBOX_BATCHES_MAX: usize = 16;

/// Finishes all events that were sent before, and closes the outputs.
#[derive(Debug, Message)]
#[rtype(result = "Statistics")]
pub struct Finish {
    /// When to stop waiting for the outputs.
    pub deadline: Instant,
}

/// Returns the running processes in the scope, as the process table has them.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Arc<Process>>")]
pub struct ListProcesses;

/// Registers the capture actor with detection. Whenever the rules change, detection tells capture
/// which system calls they need.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RuleSubscribers {
    /// The capture actor.
    pub capture: Recipient<SetSyscalls>,
    /// The state of the hooks of capture, which heartbeats report.
    pub capabilities: SharedCapabilities,
}

/// The uplink, together with the node report that detection keeps up to date.
#[derive(Debug)]
pub struct AlertForwarder {
    pub uplink: UplinkHandle,
    /// The content of the next heartbeat.
    pub report: NodeReport,
}

impl AlertForwarder {
    /// Creates a forwarder that reports these rules.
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
        self.report.rules = rules.description();
    }
}

/// What the actor needs besides the detector.
#[derive(Debug)]
pub struct Dependencies {
    /// The context of internal alerts.
    pub context: OutputContext,
    /// Masks the secrets in alerts, unless redaction is disabled.
    pub redactor: Option<Redactor>,
    /// The local outputs.
    pub outputs: Outputs,
    /// The uplink, if aggregators are configured.
    pub forwarder: Option<AlertForwarder>,
    /// What to do about dropped events.
    pub drop_policy: DropPolicy,
    /// Stops the agent.
    pub failure: Failure,
    /// Counts what was lost during shutdown.
    pub shutdown_report: Arc<ShutdownReport>,
}

/// The actor around a [`Detector`].
#[derive(Debug)]
pub struct DetectActor {
    detector: Detector,
    context: OutputContext,
    redactor: Option<Redactor>,
    outputs: Outputs,
    forwarder: Option<AlertForwarder>,
    drop_log: DropLog,
    dropped: DroppedEvents,
    failure: Failure,
    shutdown_report: Arc<ShutdownReport>,
    subscribers: Option<RuleSubscribers>,
    /// Whether capture has yet to learn which system calls the new rules need, because its mailbox
    /// was full. The notification is retried with the next heartbeat.
    must_notify_capture: bool,
    metrics: DetectMetrics,
    statistics: Statistics,
    usage: UsageMeter,
    express: Express,
    requests: mpsc::Receiver<Request>,
    ticked_at: Instant,
    heartbeat_at: Instant,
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

        // Requests through `express`, such as a replacement of the rules, overtake the events in
        // the mailbox.
        let (express, requests) = Express::new();
        let dropped_so_far = 0;
        Self {
            detector,
            context,
            redactor,
            outputs,
            forwarder,
            drop_log: DropLog::new(drop_policy, now()),
            dropped: DroppedEvents::default(),
            failure,
            shutdown_report,
            subscribers: None,
            must_notify_capture: false,
            metrics: DetectMetrics::default(),
            statistics: Statistics::default(),
            usage: UsageMeter::start(dropped_so_far),
            express,
            requests,
            ticked_at: Instant::now(),
            heartbeat_at: Instant::now(),
        }
    }

    /// Returns the sender of requests that do not wait in the mailbox.
    pub fn express(&self) -> Express {
        self.express.clone()
    }

    /// Masks and counts alerts, and passes them to the local outputs.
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

    /// Passes alerts and response records to the local outputs and the uplink. They form one batch, so
    /// that a record is never queued ahead of the alert that caused it.
    fn send_with_records(
        &mut self,
        mut alerts: Vec<Alert>,
        mut records: Vec<Outgoing>,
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
        let triggers = journal.map(|_| Trigger::of_all(&alerts));
        let batch = alerts.into_iter().map(Outgoing::from).chain(records);
        let sent = uplink.try_send(batch.collect());
        if let Some((journal, triggers)) = journal.zip(triggers) {
            journal.follow(triggers);
        }
        let Err(alerts) = sent else {
            return;
        };

        // The queue of the uplink is full. The actor handles no other message until the uplink has
        // accepted the alerts.
        let count = alerts.len() as u64;
        let sending = uplink.send(alerts).into_actor(self);
        ctx.wait(sending.map(move |is_sent, actor, _| {
            if !is_sent {
                error!(
                    alerts = count,
                    "dropped alerts because the uplink has stopped"
                );
                actor.metrics.alerts_dropped.increment(count);
            }
        }));
    }

    /// Handles an express request, evaluates the delayed events that are due, and sends the
    /// heartbeat when it is due.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.ticked_at = Instant::now();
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

        let mut alerts = self.detector.tick();
        if self.ticked_at >= self.heartbeat_at + HEARTBEAT {
            self.heartbeat_at = self.ticked_at;
            self.heartbeat();
            alerts.extend(self.outputs.tick(self.ticked_at, &self.context));
        }
        let records = self.detector.take_records();
        self.send_with_records(alerts, records, ctx);
    }

    fn heartbeat(&mut self) {
        Stage::Detect.report_progress();
        self.detector.renew_metadata();
        self.metrics.publish(&mut self.detector);
        if self.must_notify_capture {
            self.notify_capture();
        }
        self.report_node();
    }

    /// Gives the uplink the content of its next heartbeats.
    fn report_node(&mut self) {
        let Some(AlertForwarder { uplink, report }) = &mut self.forwarder else {
            return;
        };
        if let Some(subscribers) = &self.subscribers {
            let capabilities = subscribers.capabilities.get();
            report.capabilities = capabilities.hook_states();
            report.not_monitored = capabilities.not_monitored().collect();
            report.bpf_programs_sha256 = capabilities.bpf_programs_sha256;
        }

        report.events_total = self.detector.counters().evaluated;
        report.lost_total = self.dropped.total();
        report.is_response_suspended = self.detector.is_response_suspended();
        report.dropped_by_class = self.dropped.by_class().into();
        if !uplink.try_report(report.clone()) {
            debug!("uplink is busy, the node report is sent with the next heartbeat");
        }
    }

    /// Tells capture which system calls the rules need.
    fn notify_capture(&mut self) {
        let Some(RuleSubscribers { capture, .. }) = &self.subscribers else {
            return;
        };
        let message = SetSyscalls(self.detector.required_syscalls());
        self.must_notify_capture = match capture.try_send(message) {
            Ok(()) => false,
            Err(SendError::Full(_)) => true,
            Err(SendError::Closed(_)) => {
                error!("failed to apply new rules to capture: it has stopped");
                false
            }
        };
    }

    /// Takes the configured actions about dropped events.
    fn apply(&mut self, notice: DropNotice, ctx: &mut Context<Self>) {
        if let Some(message) = notice.log {
            warn!("{message}");
        }
        self.send(notice.alerts, ctx);
        if notice.exit {
            self.failure
                .report("events were dropped, and capture.event_drops.actions contains exit");
        }
    }
}

impl Actor for DetectActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        Stage::Detect.report_progress();
        ctx.set_mailbox_capacity(MAILBOX_BATCHES_MAX);
        ctx.run_interval(TICK, Self::tick);
    }
}

impl Handler<KernelEventBatch> for DetectActor {
    type Result = ();

    fn handle(&mut self, KernelEventBatch(mut batch): KernelEventBatch, ctx: &mut Self::Context) {
        self.metrics.queued.decrement(1);
        let events = batch.len();

        // The events of a probe only test that capture reaches this actor. Their arrival is noted,
        // and no rule evaluates them.
        if let Some(RuleSubscribers { capabilities, .. }) = &self.subscribers {
            for event in batch.extract_if(.., |event| event.is_probe()) {
                capabilities.note_probe(&event);
            }
        }

        let alerts = self.detector.handle(&batch);
        self.shutdown_report.count_evaluated(events);
        self.send(alerts, ctx);
        // actix runs no timer while a flood keeps the mailbox filled.
        if self.ticked_at.elapsed() >= 2 * TICK {
            self.tick(ctx);
        }
    }
}

impl Handler<AuditBatch> for DetectActor {
    type Result = ();

    fn handle(&mut self, AuditBatch(events): AuditBatch, ctx: &mut Self::Context) {
        let alerts = self.detector.handle_audit_events(events, now());
        self.send(alerts, ctx);
    }
}

impl Handler<DropCounts> for DetectActor {
    type Result = ();

    fn handle(&mut self, DropCounts(report): DropCounts, ctx: &mut Self::Context) {
        if report.skipped > self.dropped.skipped {
            let reason = "the kernel has skipped BPF programs, because many tasks were preempted within them on one CPU; \
                look for a process that starts many busy tasks, which can be an attempt to hide events";
            components().warn("capture", reason, LOSS_SHOWN);
        }

        self.dropped = DroppedEvents::of(&report);
        self.detector.update_drops(&self.dropped);
        let notice = self.drop_log.update(report, now(), &self.context);
        self.apply(notice, ctx);
    }
}

impl Handler<RuleSubscribers> for DetectActor {
    type Result = ();

    fn handle(&mut self, subscribers: RuleSubscribers, _: &mut Self::Context) {
        self.subscribers = Some(subscribers);
    }
}

impl Handler<ReplaceRules> for DetectActor {
    type Result = ();

    fn handle(&mut self, ReplaceRules(loaded): ReplaceRules, _: &mut Self::Context) {
        self.metrics.publish(&mut self.detector);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.set_rules(&loaded);
        }
        self.detector.replace_rules(loaded.rules);
        self.metrics.rules_changed();
        self.usage = UsageMeter::start(self.dropped.total());
        self.notify_capture();
        self.report_node();
    }
}

impl Handler<ListProcesses> for DetectActor {
    type Result = MessageResult<ListProcesses>;

    fn handle(&mut self, _: ListProcesses, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.detector.processes())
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
        let notice = self.drop_log.finish(now(), &self.context);
        self.apply(notice, ctx);
        self.metrics.publish(&mut self.detector);
        if !self.outputs.finish(deadline) {
            error!("local outputs did not write all alerts before the deadline");
        }
        MessageResult(std::mem::take(&mut self.statistics))
    }
}
