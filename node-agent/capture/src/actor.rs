//! The actor that reads events from a [`Source`] and forwards them to the detection actor. It runs
//! on its own actix arbiter (thread) and reads a few batches at a time. Each such *turn* is
//! triggered by a ring buffer wakeup or, while events are frequent, by a timer.
//!
//! Overflow policy: while the detection mailbox is full, only critical events are read from the
//! source, up to a limit. Other events stay in the kernel, where each event class has its own ring
//! buffer. Once a ring buffer is full, the kernel drops new events and counts them.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tiercel_agent_host::health::{Check, HEARTBEAT_INTERVAL, report_progress};
use tiercel_agent_host::shutdown::{FailureReporter, ShutdownReport};
use tiercel_agent_host::ticker;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tracing::{debug, error, info, warn};

use super::metrics::{CaptureMetrics, publish_hooks};
use super::probe::PROBE_INTERVAL;
use super::ring::SETTLE_NS;
use super::{
    DropReport, KernelEvent, Progress, Repair, RequiredSyscalls, SharedCapabilities, Source,
};

/// The mailbox capacity. It can be small because the mailbox carries only control messages, not
/// events.
const MAILBOX_MAX: usize = 16;

/// Maximum batches to read in one turn before yielding to other actors on this arbiter.
const TURN_BATCHES_MAX: usize = 8;

/// Maximum consecutive turns after a wakeup while events keep arriving. After that, the timer takes
/// over.
const WAKE_TURNS_MAX: usize = 3;

/// Delay before resending a batch when the detection mailbox is full.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// Maximum batches to read at shutdown. The actor drains the ring buffers, but a steady stream of
/// new events must not hold up shutdown.
const SHUTDOWN_BATCHES_MAX: usize = 64;

/// Events in timestamp order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct KernelEventBatch(pub Vec<KernelEvent>);

/// Captured and dropped event counts since startup.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DropCounts(pub DropReport);

/// Sets the system calls that the current rules require.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SetSyscalls(pub RequiredSyscalls);

/// Verifies the hooks and BPF maps, and returns any repairs that were made.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Repair>")]
pub struct VerifyHooks;

/// Sends a probe (a test event that verifies the capture path) immediately instead of waiting for
/// the next interval.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SendProbe;

/// Reads and forwards the remaining events, then stops the actor.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StopCapture;

/// A ring buffer received its first record or reached its wakeup threshold.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Wake;

/// When to start the next turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextTurn {
    Now,
    After(Duration),
    OnWakeup,
}

/// Actor that reads a [`Source`].
pub struct CaptureActor {
    source: Box<dyn Source>,
    detect: Recipient<KernelEventBatch>,
    drops: Recipient<DropCounts>,
    /// A batch waiting for room in the detection mailbox.
    pending: Option<KernelEventBatch>,
    metrics: CaptureMetrics,
    capabilities: SharedCapabilities,
    failure: FailureReporter,
    shutdown_report: Arc<ShutdownReport>,
    finished: bool,
    /// The timer for the next turn.
    timer: Option<SpawnHandle>,
    receives_wakeups: bool,
}

impl std::fmt::Debug for CaptureActor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CaptureActor")
            .field("finished", &self.finished)
            .finish_non_exhaustive()
    }
}

impl CaptureActor {
    /// Creates an actor that sends events to `detect` and drop counts to `drops`.
    pub fn new(
        source: Box<dyn Source>,
        detect: Recipient<KernelEventBatch>,
        drops: Recipient<DropCounts>,
        failure: FailureReporter,
    ) -> Self {
        let actor = Self {
            source,
            detect,
            drops,
            pending: None,
            metrics: CaptureMetrics::default(),
            capabilities: SharedCapabilities::default(),
            failure,
            shutdown_report: Arc::default(),
            finished: false,
            timer: None,
            receives_wakeups: true,
        };
        actor.publish_capabilities();
        actor
    }

    /// Counts this actor's events in the shutdown report.
    #[must_use]
    pub fn with_shutdown_report(self, shutdown_report: Arc<ShutdownReport>) -> Self {
        Self {
            shutdown_report,
            ..self
        }
    }

    /// Returns the source's hooks and their states, which are updated on every rule change.
    pub fn capabilities(&self) -> SharedCapabilities {
        self.capabilities.clone()
    }

    fn publish_capabilities(&self) {
        let capabilities = self.source.capabilities();
        publish_hooks(capabilities);
        self.capabilities.publish(capabilities.clone());
    }

    /// Sends the pending batch. Returns `false` if the detection mailbox is still full.
    fn send_pending(&mut self) -> bool {
        let Some(batch) = self.pending.take() else {
            return true;
        };

        match self.detect.try_send(batch) {
            Ok(()) => true,
            Err(SendError::Full(batch)) => {
                self.pending = Some(batch);
                false
            }
            Err(SendError::Closed(_)) => {
                self.failure.report("the detection stage stopped");
                self.finished = true;
                false
            }
        }
    }

    /// Reads the next batch from the source into `self.pending`.
    fn read_batch(&mut self) -> Progress {
        let mut batch = Vec::new();
        let result = self.source.next_batch(&mut batch);
        self.shutdown_report.count_received(batch.len());
        if !batch.is_empty() {
            self.pending = Some(KernelEventBatch(batch));
        }

        match result {
            Ok(read) => read.progress,
            Err(error) => {
                error!(%error, "failed to read events");
                self.failure.report("the event source failed");
                Progress::Finished
            }
        }
    }

    /// Forwards a few batches to detection.
    fn turn(&mut self) -> NextTurn {
        for _ in 0..TURN_BATCHES_MAX {
            // While the detection mailbox is full, keep reading critical events so that they aren't
            // dropped.
            if !self.send_pending() {
                self.source.buffer_critical_events();
                return NextTurn::After(RETRY_DELAY);
            }

            match self.read_batch() {
                Progress::More => {}
                // No more events for now. Flush any remaining batch before sleeping.
                Progress::CaughtUp => {
                    return if !self.send_pending() {
                        NextTurn::After(RETRY_DELAY)
                    } else if self.source.needs_polling() || !self.receives_wakeups {
                        NextTurn::After(self.source.poll_interval())
                    } else {
                        NextTurn::OnWakeup
                    };
                }
                Progress::Finished => {
                    if !self.finished {
                        info!("event source finished");
                    }
                    self.finished = true;
                    return NextTurn::After(RETRY_DELAY);
                }
            }
        }
        NextTurn::Now
    }

    /// Runs one turn and schedules the next. Once the source has finished, this only flushes the
    /// pending batch.
    fn run_scheduled_turn(&mut self, ctx: &mut Context<Self>) {
        if self.finished && self.pending.is_none() {
            return;
        }

        let next = if !self.finished {
            self.turn()
        } else if self.send_pending() {
            NextTurn::Now
        } else {
            NextTurn::After(RETRY_DELAY)
        };
        self.schedule(next, ctx);
    }

    /// Schedules the next turn, replacing any previously scheduled turn.
    fn schedule(&mut self, next: NextTurn, ctx: &mut Context<Self>) {
        if let Some(previous) = self.timer.take() {
            ctx.cancel_future(previous);
        }

        let delay = match next {
            NextTurn::Now => None,
            NextTurn::After(delay) => Some(delay),
            NextTurn::OnWakeup => return,
        };
        let wait = async move {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => tokio::task::yield_now().await,
            }
        };

        let timer = ctx.spawn(wait.into_actor(self).map(|(), actor, ctx| {
            actor.timer = None;
            actor.run_scheduled_turn(ctx);
        }));
        self.timer = Some(timer);
    }

    /// Subscribes to ring buffer wakeups so that reads don't have to wait for the timer.
    fn watch_ring_buffers(&mut self, ctx: &mut Context<Self>) {
        for descriptor in self.source.wake_descriptors() {
            match descriptor.try_clone_to_owned().and_then(register_fd) {
                Ok(ring) => {
                    ctx.spawn(forward_wakeups(ring, ctx.address()).into_actor(self));
                }
                Err(error) => {
                    warn!(%error, "failed to watch a ring buffer, falling back to polling");
                    self.receives_wakeups = false;
                }
            }
        }
    }

    fn heartbeat(&mut self, ctx: &mut Context<Self>) {
        report_progress(Check::CaptureLoop);
        self.source.refresh();

        // A privileged process could suppress wakeups by overwriting a ring's consumer position.
        if self.timer.is_none() {
            self.run_scheduled_turn(ctx);
        }

        let report = self.source.drops();
        self.metrics.publish(&report);
        // Counting drops can reveal that the kernel's preemption mode has changed.
        if report.skipped > 0 {
            self.publish_capabilities();
        }
        if self.drops.try_send(DropCounts(report)).is_err() {
            debug!("detection mailbox is full, deferring drop counts to the next heartbeat");
        }
    }
}

/// Runs `job` on the actor each time `trigger` is notified.
pub fn run_when_notified<A: Actor<Context = Context<A>>>(
    trigger: Arc<Notify>,
    ctx: &mut Context<A>,
    job: fn(&mut A, &mut Context<A>),
) {
    let notified = actix::fut::wrap_future::<_, A>(async move {
        trigger.notified().await;
        trigger
    });
    ctx.spawn(
        notified.map(move |trigger, actor: &mut A, ctx: &mut Context<A>| {
            job(actor, ctx);
            run_when_notified(trigger, ctx, job);
        }),
    );
}

/// Registers a file descriptor with the current tokio runtime.
pub fn register_fd(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `AsyncFd` owns this descriptor, so it stays open and refers to the same file
    // until the `AsyncFd` is dropped.
    unsafe { AsyncFd::register(descriptor) }.map_err(io::Error::from)
}

/// Sends [`Wake`] to the actor whenever the ring buffer becomes readable.
async fn forward_wakeups(ring_buffer: AsyncFd<OwnedFd>, capture: Addr<CaptureActor>) {
    while let Ok(mut ready) = ring_buffer.readable().await {
        ready.clear_ready();
        if capture.send(Wake).await.is_err() {
            return;
        }
    }
}

impl Actor for CaptureActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        report_progress(Check::CaptureLoop);
        ctx.set_mailbox_capacity(MAILBOX_MAX);
        run_when_notified(ticker::every(HEARTBEAT_INTERVAL), ctx, Self::heartbeat);
        run_when_notified(ticker::every(PROBE_INTERVAL), ctx, |actor, _| {
            actor.source.send_probe()
        });
        self.watch_ring_buffers(ctx);
        self.run_scheduled_turn(ctx);
    }
}

impl Handler<Wake> for CaptureActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        if self.finished {
            return;
        }

        for _ in 0..WAKE_TURNS_MAX {
            // Wait until the new events are old enough to be released in timestamp order. Block the
            // thread, because a tokio timer would take at least a millisecond.
            std::thread::sleep(Duration::from_nanos(SETTLE_NS));

            let next = self.turn();
            self.schedule(next, ctx);
            if next == NextTurn::Now || !self.source.has_unsettled_events() {
                break;
            }
        }
    }
}

impl Handler<SetSyscalls> for CaptureActor {
    type Result = ();

    fn handle(&mut self, SetSyscalls(syscalls): SetSyscalls, _: &mut Self::Context) {
        if let Err(error) = self.source.set_syscalls(&syscalls) {
            error!(%error, "failed to update the captured system calls, keeping the previous ones");
        }
        self.source.send_probe();
        self.publish_capabilities();
    }
}

impl Handler<SendProbe> for CaptureActor {
    type Result = ();

    fn handle(&mut self, _: SendProbe, _: &mut Self::Context) {
        self.source.send_probe();
    }
}

impl Handler<VerifyHooks> for CaptureActor {
    type Result = MessageResult<VerifyHooks>;

    fn handle(&mut self, _: VerifyHooks, _: &mut Self::Context) -> Self::Result {
        let before = self.source.capabilities().clone();
        let repairs = self.source.verify_hooks().unwrap_or_else(|error| {
            error!(
                error = format!("{:#}", anyhow::Error::new(error)),
                "failed to verify the hooks"
            );
            Vec::new()
        });

        if *self.source.capabilities() != before {
            self.publish_capabilities();
        }
        MessageResult(repairs)
    }
}

impl Handler<StopCapture> for CaptureActor {
    type Result = ResponseActFuture<Self, ()>;

    /// Reads the remaining events up to a limit, forwards them with the drop counts, and stops the
    /// actor.
    fn handle(&mut self, _: StopCapture, _: &mut Self::Context) -> Self::Result {
        // Take any unsent batch first, since `read_batch` overwrites `pending`.
        let mut last_batches: Vec<KernelEventBatch> = self.pending.take().into_iter().collect();
        while !self.finished && last_batches.len() < SHUTDOWN_BATCHES_MAX {
            let progress = self.read_batch();
            last_batches.extend(self.pending.take());
            if progress != Progress::More {
                break;
            }
        }

        self.finished = true;
        let report = self.source.drops();
        self.metrics.publish(&report);

        // Unlike a normal turn, the final flush waits for room in the detection mailbox.
        let detect = self.detect.clone();
        let drops = self.drops.clone();
        let forward = async move {
            for batch in last_batches {
                if detect.send(batch).await.is_err() {
                    error!("failed to forward the remaining events: the detection stage stopped");
                }
            }
            if drops.send(DropCounts(report)).await.is_err() {
                error!("failed to forward the final drop counts: the detection stage stopped");
            }
        };
        Box::pin(forward.into_actor(self).map(|(), _, ctx| ctx.stop()))
    }
}
