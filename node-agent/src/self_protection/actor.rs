//! The self-protection actor. It runs on its own arbiter, waits for [`Monitor`] events and sends
//! alerts to the detection actor.
//!
//! Overflow policy: while the detection actor's mailbox is full, alerts are queued, critical ones
//! first. Alerts that overflow the queue are dropped, counted and reported.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use actix::prelude::*;
use metrics::Counter;
use tiercel_agent_capture::actor::{VerifyHooks, register_fd, run_when_notified};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, HEARTBEAT_INTERVAL, report_progress};
use tiercel_agent_host::metrics::counter;
use tiercel_agent_host::ticker;
use tiercel_alert::{Alert, Priority};
use tiercel_detection::OutputContext;
use tokio::io::unix::AsyncFd;
use tracing::{error, warn};

use super::monitor::{Monitor, drop_alert};
use super::repair;
use crate::messages::InternalAlert;
use crate::rules::{RuleWriter, TakeRuleWriter};

/// A small mailbox is enough, because the actor receives only control messages.
const MAILBOX_MAX: usize = 16;

/// How often hooks and BPF maps are checked against their expected state. Each check takes a few
/// milliseconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of queued alerts, far more than one attack produces. Each takes a few hundred
/// bytes.
const PENDING_MAX: usize = 1_024;

/// One of the monitor's file descriptors became readable.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Wake;

/// Sends the remaining alerts and stops.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StopSelfProtection;

/// An actor that drives a [`Monitor`].
#[derive(Debug)]
pub struct SelfProtectionActor {
    monitor: Monitor,
    context: OutputContext,
    detect: Recipient<InternalAlert>,
    capture: Recipient<VerifyHooks>,
    pending: VecDeque<Alert>,
    dropped: Counter,
    /// Alerts dropped since the last check.
    unreported_drops: u64,
}

impl SelfProtectionActor {
    pub fn new(
        monitor: Monitor,
        context: OutputContext,
        detect: Recipient<InternalAlert>,
        capture: Recipient<VerifyHooks>,
    ) -> Self {
        let dropped = counter(
            "tiercel_agent_self_protection_alerts_dropped_total",
            "Self-protection alerts dropped because detection was busy.",
        );
        Self {
            monitor,
            context,
            detect,
            capture,
            pending: VecDeque::new(),
            dropped,
            unreported_drops: 0,
        }
    }

    fn read_events(&mut self) {
        let alerts = self.monitor.read_events(now(), &self.context);
        self.send(alerts);
    }

    /// Queues alerts, sends as many as possible, and drops any beyond [`PENDING_MAX`].
    fn send(&mut self, alerts: Vec<Alert>) {
        for alert in alerts {
            warn!(alert = &*alert.output, "self-protection alert");
            self.pending.push_back(alert);
        }

        self.pending
            .make_contiguous()
            .sort_by_key(|alert| alert.priority != Priority::Critical);
        self.flush();

        let excess = self.pending.len().saturating_sub(PENDING_MAX) as u64;
        self.pending.truncate(PENDING_MAX);
        self.dropped.increment(excess);
        self.unreported_drops += excess;
    }

    /// Sends pending alerts until the detection actor's mailbox is full.
    fn flush(&mut self) {
        while let Some(alert) = self.pending.pop_front() {
            match self.detect.try_send(InternalAlert(Box::new(alert))) {
                Ok(()) => {}
                Err(
                    SendError::Full(InternalAlert(alert)) | SendError::Closed(InternalAlert(alert)),
                ) => {
                    self.pending.push_front(*alert);
                    return;
                }
            }
        }
    }

    fn watch_descriptors(&self, ctx: &mut Context<Self>) -> io::Result<()> {
        for descriptor in self.monitor.descriptors() {
            let readable = register_fd(descriptor.try_clone_to_owned()?)?;
            ctx.spawn(wake_when_readable(readable, ctx.address()).into_actor(self));
        }
        Ok(())
    }

    /// Reports the alerts that were dropped since the last check, and runs the monitor's own check.
    fn check(&mut self) {
        let drops = std::mem::take(&mut self.unreported_drops);
        if drops > 0 {
            self.pending
                .push_front(drop_alert(drops, "alerts", now(), &self.context));
        }

        match self.monitor.check(now(), &self.context) {
            Ok(alerts) => self.send(alerts),
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::new(error));
                error!(error, "failed to check self-protection BPF programs");
            }
        }
    }

    /// Sends [`VerifyHooks`] to the capture actor, which checks and repairs its hooks and BPF maps.
    /// Raises an alert for each repair.
    fn verify_hooks(&self, ctx: &mut Context<Self>) {
        let request = self.capture.send(VerifyHooks).into_actor(self);
        ctx.spawn(request.map(|repairs, actor, _| {
            // An error means that capture has stopped.
            let repairs = repairs.unwrap_or_default();
            let alerts = repairs
                .into_iter()
                .map(|repair| repair::alert(repair, now(), &actor.context))
                .collect();
            actor.send(alerts);
        }));
    }
}

/// Sends [`Wake`] to the actor whenever the descriptor becomes readable. If the mailbox is full,
/// the message is dropped. The actor still reads the events on its next wakeup or heartbeat.
async fn wake_when_readable(descriptor: AsyncFd<OwnedFd>, actor: Addr<SelfProtectionActor>) {
    while let Ok(mut ready) = descriptor.readable().await {
        ready.clear_ready();
        if matches!(actor.try_send(Wake), Err(SendError::Closed(_))) {
            return;
        }
    }
}

impl Actor for SelfProtectionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        report_progress(Check::SelfProtectionLoop);
        ctx.set_mailbox_capacity(MAILBOX_MAX);

        run_when_notified(ticker::every(HEARTBEAT_INTERVAL), ctx, |actor, _| {
            report_progress(Check::SelfProtectionLoop);
            actor.monitor.heartbeat();
            actor.read_events();
        });
        run_when_notified(ticker::every(CHECK_INTERVAL), ctx, |actor, ctx| {
            actor.check();
            actor.verify_hooks(ctx);
        });

        if let Err(error) = self.watch_descriptors(ctx) {
            warn!(%error, "failed to wait for self-protection events, polling every second");
        }
        self.read_events();
    }
}

impl Handler<Wake> for SelfProtectionActor {
    type Result = ();

    fn handle(&mut self, _: Wake, _: &mut Self::Context) {
        self.read_events();
    }
}

impl Handler<TakeRuleWriter> for SelfProtectionActor {
    type Result = Option<RuleWriter>;

    fn handle(
        &mut self,
        TakeRuleWriter(paths): TakeRuleWriter,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.monitor.take_rule_writer(&paths)
    }
}

impl Handler<StopSelfProtection> for SelfProtectionActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: StopSelfProtection, _: &mut Self::Context) -> Self::Result {
        let alerts = self.monitor.finish(now(), &self.context);
        self.send(alerts);

        let detect = self.detect.clone();
        let pending = std::mem::take(&mut self.pending);
        let send_all = async move {
            for alert in pending {
                if detect.send(InternalAlert(Box::new(alert))).await.is_err() {
                    error!("dropped a self-protection alert because detection has stopped");
                }
            }
        };
        Box::pin(send_all.into_actor(self).map(|(), _, ctx| ctx.stop()))
    }
}
