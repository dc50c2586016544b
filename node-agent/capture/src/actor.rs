//! Moves events from the source to detection, on its own arbiter.
//!
//! Overflow policy: while the mailbox of detection is full, only critical events are read from the
//! source, up to a limit. The others are dropped in the kernel, where each class has its own ring
//! buffer and every drop is counted.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tiercel_agent_host::health::{HEARTBEAT, Stage};
use tiercel_agent_host::shutdown::{Failure, ShutdownReport};
use tokio::io::unix::AsyncFd;
use tracing::{debug, error, info, warn};

use super::metrics::{CaptureMetrics, publish_hooks};
use super::probe::PROBE_INTERVAL;
use super::ring::SETTLE_NS;
use super::{
    DropReport, KernelEvent, Progress, Repair, RequiredSyscalls, SharedCapabilities, Source,
};

/// Control messages only; events do not pass through the mailbox.
const MAILBOX_MAX: usize = 16;

/// Batches read in one turn before other actors of this arbiter run.
const TURN_BATCHES_MAX: usize = 8;

/// Limit of consecutive turns after a wake-up while new events keep arriving. After that, the timer
/// starts the next turn.
const WAKE_TURNS_MAX: usize = 3;

/// Delay before a batch is sent again after the mailbox of detection was full.
const RETRY: Duration = Duration::from_millis(1);

/// Limit of batches read at shutdown. The actor forwards what the ring buffers hold at that moment,
/// but a steady stream of new events must not delay the shutdown.
const LAST_BATCHES_MAX: usize = 64;

/// Events in the order of their timestamps.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct KernelEventBatch(pub Vec<KernelEvent>);

/// Counts of captured and dropped events since the start.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DropCounts(pub DropReport);

/// Sets the system calls that the current rules require.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SetSyscalls(pub RequiredSyscalls);

/// Verifies hooks and BPF maps; returns what had to be restored.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Repair>")]
pub struct VerifyHooks;

/// Causes the events of a probe, without waiting for its interval.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SendProbe;

/// Reads and forwards the remaining events, then stops the actor.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StopCapture;

/// A ring buffer has its first record, or has reached its wake-up threshold.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Wake;

/// Actor that reads a [`Source`].
pub struct CaptureActor {
    source: Box<dyn Source>,
    detect: Recipient<KernelEventBatch>,
    drops: Recipient<DropCounts>,
    /// A batch that did not fit into the mailbox of detection.
    pending: Option<KernelEventBatch>,
    metrics: CaptureMetrics,
    capabilities: SharedCapabilities,
    failure: Failure,
    shutdown_report: Arc<ShutdownReport>,
    finished: bool,
    /// The timer that starts the next turn of reading.
    timer: Option<SpawnHandle>,
}

impl std::fmt::Debug for CaptureActor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CaptureActor")
            .field("finished", &self.finished)
            .finish_non_exhaustive()
    }
}

impl CaptureActor {
    /// Creates the actor; `detect` receives the events, `drops` the counts.
    pub fn new(
        source: Box<dyn Source>,
        detect: Recipient<KernelEventBatch>,
        drops: Recipient<DropCounts>,
        failure: Failure,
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
        };
        actor.publish_capabilities();
        actor
    }

    /// Adds the events of this actor to the shutdown report.
    #[must_use]
    pub fn with_shutdown_report(self, shutdown_report: Arc<ShutdownReport>) -> Self {
        Self {
            shutdown_report,
            ..self
        }
    }

    /// Returns the hooks of the source and their states, updated after each change of the rules.
    pub fn capabilities(&self) -> SharedCapabilities {
        self.capabilities.clone()
    }

    fn publish_capabilities(&self) {
        let capabilities = self.source.capabilities();
        publish_hooks(capabilities);
        self.capabilities.publish(capabilities.clone());
    }

    /// Sends the pending batch; returns `false` if the mailbox of detection is still full.
    fn send_pending(&mut self) -> bool {
        let Some(batch) = self.pending.take() else {
            return true;
        };

        match self.detect.try_send(batch) {
            Ok(()) => {
                self.metrics.queued.increment(1);
                true
            }
            Err(SendError::Full(batch)) => {
                self.pending = Some(batch);
                false
            }
            Err(SendError::Closed(_)) => {
                self.failure.report("the detection stage has stopped");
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
                self.failure.report("the event source has failed");
                Progress::Finished
            }
        }
    }

    /// Forwards a few batches to detection. Returns the delay until the next turn, or `None` if the
    /// next turn should start immediately.
    fn turn(&mut self) -> Option<Duration> {
        for _ in 0..TURN_BATCHES_MAX {
            // `pending` is the batch that was read last. Sending it fails while the mailbox of
            // detection is full. Then only critical events are read, so that they are not dropped.
            if !self.send_pending() {
                self.source.buffer_critical_events();
                return Some(RETRY);
            }

            match self.read_batch() {
                Progress::More => {}
                // The source has no more events for now. A last batch is sent before the pause.
                Progress::CaughtUp if self.pending.is_none() => {
                    return Some(self.source.poll_interval());
                }
                Progress::CaughtUp => {
                    let delay = if self.send_pending() {
                        self.source.poll_interval()
                    } else {
                        RETRY
                    };
                    return Some(delay);
                }
                Progress::Finished => {
                    if !self.finished {
                        info!("event source has ended");
                    }
                    self.finished = true;
                    return Some(RETRY);
                }
            }
        }
        None
    }

    /// Runs one turn and schedules the next one. After the source has ended, only the pending batch
    /// remains to be sent.
    fn drain(&mut self, ctx: &mut Context<Self>) {
        if self.finished && self.pending.is_none() {
            return;
        }

        let delay = if self.finished {
            (!self.send_pending()).then_some(RETRY)
        } else {
            self.turn()
        };
        self.schedule(delay, ctx);
    }

    /// Schedules the next turn after `delay`, or immediately for `None`. Cancels the turn that was
    /// scheduled before.
    fn schedule(&mut self, delay: Option<Duration>, ctx: &mut Context<Self>) {
        let wait = async move {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => tokio::task::yield_now().await,
            }
        };

        let timer = ctx.spawn(wait.into_actor(self).map(|(), actor, ctx| {
            actor.timer = None;
            actor.drain(ctx);
        }));
        if let Some(previous) = self.timer.replace(timer) {
            ctx.cancel_future(previous);
        }
    }

    /// Reads the ring buffers as soon as one wakes its reader, without waiting for the timer.
    fn watch_ring_buffers(&self, ctx: &mut Context<Self>) {
        for descriptor in self.source.wake_descriptors() {
            match descriptor.try_clone_to_owned().and_then(register) {
                Ok(ring) => {
                    ctx.spawn(forward_wakeups(ring, ctx.address()).into_actor(self));
                }
                Err(error) => {
                    warn!(%error, "failed to watch a ring buffer, it is read by timer only")
                }
            }
        }
    }

    fn heartbeat(&mut self) {
        Stage::Capture.report_progress();
        self.source.refresh();

        let report = self.source.drops();
        self.metrics.publish(&report);
        if self.drops.try_send(DropCounts(report)).is_err() {
            debug!("mailbox of detection is full, drop counts are sent at the next heartbeat");
        }
    }
}

/// Registers a file descriptor with the tokio runtime of this thread.
pub fn register(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `AsyncFd` owns this descriptor, so it stays open and refers to the same file
    // until the `AsyncFd` is dropped.
    unsafe { AsyncFd::register(descriptor) }.map_err(io::Error::from)
}

/// Sends [`Wake`] to the actor whenever the ring buffer becomes readable. A full mailbox is
/// ignored, because the timer of the actor starts the next turn anyway.
async fn forward_wakeups(ring_buffer: AsyncFd<OwnedFd>, capture: Addr<CaptureActor>) {
    while let Ok(mut ready) = ring_buffer.readable().await {
        ready.clear_ready();
        if matches!(capture.try_send(Wake), Err(SendError::Closed(_))) {
            return;
        }
    }
}

impl Actor for CaptureActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        Stage::Capture.report_progress();
        ctx.set_mailbox_capacity(MAILBOX_MAX);
        ctx.run_interval(HEARTBEAT, |actor, _| actor.heartbeat());
        ctx.run_interval(PROBE_INTERVAL, |actor, _| actor.source.send_probe());
        self.watch_ring_buffers(ctx);
        self.drain(ctx);
    }
}

impl Handler<Wake> for CaptureActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        if self.finished {
            return;
        }

        for _ in 0..WAKE_TURNS_MAX {
            // Wait until the new events are old enough to be released in order. The thread sleeps,
            // because a timer of the runtime would take at least a millisecond.
            std::thread::sleep(Duration::from_nanos(SETTLE_NS));

            let delay = self.turn();
            self.schedule(delay, ctx);
            if delay.is_none() || !self.source.has_unsettled_events() {
                break;
            }
        }
    }
}

impl Handler<SetSyscalls> for CaptureActor {
    type Result = ();

    fn handle(&mut self, SetSyscalls(calls): SetSyscalls, _: &mut Self::Context) {
        if let Err(error) = self.source.set_syscalls(&calls) {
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
        // `read_batch` leaves its batch in `pending`, which may also hold an unsent one now.
        let mut last_batches: Vec<KernelEventBatch> = self.pending.take().into_iter().collect();
        while !self.finished && last_batches.len() < LAST_BATCHES_MAX {
            let progress = self.read_batch();
            last_batches.extend(self.pending.take());
            if progress != Progress::More {
                break;
            }
        }

        self.finished = true;
        let report = self.source.drops();
        self.metrics.publish(&report);
        self.metrics.queued.increment(last_batches.len() as f64);

        // Unlike a normal turn, the last one waits for space in the mailbox of detection.
        let detect = self.detect.clone();
        let drops = self.drops.clone();
        let forward = async move {
            for batch in last_batches {
                if detect.send(batch).await.is_err() {
                    error!("failed to forward the last events: the detection stage has stopped");
                }
            }
            if drops.send(DropCounts(report)).await.is_err() {
                error!("failed to forward the last drop counts: the detection stage has stopped");
            }
        };
        Box::pin(forward.into_actor(self).map(|(), _, ctx| ctx.stop()))
    }
}
