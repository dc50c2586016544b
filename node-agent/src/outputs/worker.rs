//! Runs each output on its own thread, so that a slow output can't delay detection or other
//! outputs. The thread takes alerts from a queue with one *lane* per priority class, formats each
//! alert as a line, and delivers the line to the output's destination.
//!
//! Failed deliveries are retried, so alerts survive a missing directory or a server restart.
//! Overflow policy: while a lane is full, new alerts for that lane are dropped, and its failed
//! deliveries aren't retried. Every drop is counted.

use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tiercel_agent_host::ticker;
use tiercel_alert::{Alert, InternalRule};
use tiercel_http_client::RequestError;
use tiercel_panic::contain;
use tiercel_proto::Lane;
use tokio::runtime::Builder;
use tracing::{debug, warn};

use super::queue::{Queue, QueuedAlert};
use super::stats::OutputStats;

/// How often an idle destination is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often [`Worker::send`] checks whether a full queue has room again.
const FULL_QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long to keep retrying a line. A line that the destination never accepts must not block the
/// queue forever.
const RETRY_TIME_MAX: Duration = Duration::from_hours(24);

/// Initial retry delay, doubled after each failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

/// Cap on the exponential backoff.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Delivers lines to one destination.
pub(super) trait LineWriter: Send + 'static {
    /// Whether the destination is a local file or socket. Local destinations are retried at a fixed
    /// interval, and aren't retried during shutdown.
    const IS_LOCAL: bool = false;

    /// Checks the destination at startup and while idle.
    fn check(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Makes one delivery attempt. Implementations must enforce their own timeout.
    fn deliver(&mut self, line: &str) -> impl Future<Output = Result<(), Failure>>;

    /// Closes the destination after the last line.
    fn finish(&mut self) -> impl Future<Output = ()> {
        std::future::ready(())
    }
}

/// Why a line was not delivered.
#[derive(Debug)]
pub(super) enum Failure {
    /// A retry may succeed. `delay` is the minimum wait requested by the destination.
    Retryable {
        error: anyhow::Error,
        delay: Duration,
    },
    /// Retrying won't help.
    Permanent(anyhow::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Retryable {
            error: error.into(),
            delay: Duration::ZERO,
        }
    }
}

/// A handle that queues alerts for one output's thread. Dropping it makes the thread drain the
/// queue and exit.
pub(super) struct Worker {
    shared: Arc<Shared>,
}

/// State shared between a [`Worker`] and its thread.
struct Shared {
    queue: Queue,
    stats: OutputStats,
    /// Whether the last attempt failed.
    is_failing: AtomicBool,
    unreported_drops: AtomicU64,
}

impl Worker {
    /// Starts the worker thread and adds it to `threads`.
    pub(super) fn start(
        writer: impl LineWriter,
        format: impl Fn(&Alert) -> String + Send + 'static,
        stats: OutputStats,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(format!("output-{}", stats.output()));
        let shared = Arc::new(Shared {
            queue: Queue::default(),
            stats,
            is_failing: false.into(),
            unreported_drops: 0.into(),
        });
        let mut delivery = Delivery {
            writer,
            stats: shared.stats.clone(),
            shared: Arc::clone(&shared),
        };
        delivery.check();
        threads.push(thread.spawn(move || runtime.block_on(delivery.run(format)))?);
        Ok(Self { shared })
    }

    /// Queues an alert in its priority lane, or drops it if the lane is full.
    pub(super) fn try_send(&self, alert: &Arc<Alert>) {
        // Don't let the drop report get lost in the flood that caused it.
        let lane = if *alert.rule == *InternalRule::OutputDroppedAlerts.name() {
            Lane::Critical
        } else {
            Lane::for_priority(alert.priority)
        };
        self.push(alert, lane);
    }

    /// Queues an alert in FIFO order, ignoring its priority. Blocks while the queue is full, unless
    /// the destination is failing.
    pub(super) fn send(&self, alert: &Arc<Alert>) {
        while self.shared.queue.is_full(Lane::Rest)
            && !self.shared.is_failing.load(Ordering::Relaxed)
        {
            std::thread::sleep(FULL_QUEUE_POLL_INTERVAL);
        }
        self.push(alert, Lane::Rest);
    }

    /// Returns the output name and the number of drops since the last call, if there were any.
    pub(super) fn take_dropped(&self) -> Option<(&'static str, u64)> {
        let dropped = self.shared.unreported_drops.swap(0, Ordering::Relaxed);
        (dropped > 0).then(|| (self.shared.stats.output(), dropped))
    }

    fn push(&self, alert: &Arc<Alert>, lane: Lane) {
        if !self.shared.queue.push(alert, lane) {
            self.shared.count_dropped(alert, "queue_full");
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shared.queue.close();
    }
}

impl Shared {
    fn count_dropped(&self, alert: &Alert, reason: &'static str) {
        // A lost drop report doesn't trigger another report. Otherwise, an output that rejects
        // everything would generate reports forever.
        self.unreported_drops.fetch_add(
            u64::from(*alert.rule != *InternalRule::OutputDroppedAlerts.name()),
            Ordering::Relaxed,
        );
        self.stats.count_failed(reason);
    }
}

/// The worker thread's state, used to deliver queued alerts.
struct Delivery<W> {
    writer: W,
    stats: OutputStats,
    shared: Arc<Shared>,
}

impl<W: LineWriter> Delivery<W> {
    async fn run(mut self, format: impl Fn(&Alert) -> String) {
        let checks = ticker::every(CHECK_INTERVAL);
        loop {
            let next = tokio::select! {
                biased;
                next = self.shared.queue.pop() => next,
                () = checks.notified() => {
                    self.check();
                    continue;
                }
            };
            let Some(queued) = next else {
                return self.writer.finish().await;
            };

            let alert = &*queued.alert;
            let line = contain(format_args!("alert for rule {}", alert.rule), || {
                format(alert)
            })
            .unwrap_or_else(|_| format(&alert.minimal()));
            if self.deliver(&line, queued).await.is_break() {
                let output = self.stats.output();
                let alerts = self.shared.queue.len() + 1;
                return warn!(
                    output,
                    alerts, "dropped alerts that could not be written before shutdown"
                );
            }
        }
    }

    fn check(&mut self) {
        if let Err(error) = self.writer.check() {
            self.stats.log_failure(&error);
        }
    }

    /// Retries one line until it is delivered or must be dropped. If a higher-priority alert
    /// arrives between attempts, the current alert is requeued instead.
    ///
    /// Returns `Break` to stop the thread if a local destination fails during shutdown.
    async fn deliver(&mut self, line: &str, mut queued: QueuedAlert) -> ControlFlow<()> {
        let mut retry_delay = RETRY_DELAY_MIN;
        let reason = loop {
            let is_last_attempt = W::IS_LOCAL && self.shared.queue.is_closed();
            let delay = match self.attempt(line).await {
                Ok(()) => return ControlFlow::Continue(()),
                Err(Failure::Permanent(_)) if W::IS_LOCAL => break "write_failed",
                Err(Failure::Permanent(_)) => break "delivery_failed",
                Err(Failure::Retryable { .. }) if is_last_attempt => return ControlFlow::Break(()),
                Err(Failure::Retryable { delay, .. }) => delay.max(retry_delay),
            };

            let retried_for = queued
                .first_failed_at
                .get_or_insert_with(Instant::now)
                .elapsed();
            let drop_reason = drop_reason(self.shared.queue.is_full(queued.lane), retried_for);
            // Sleep even when dropping this alert, so the next line doesn't hit the failing
            // destination immediately.
            tokio::time::sleep(delay).await;
            if let Some(reason) = drop_reason {
                break reason;
            }

            if self.shared.queue.has_alerts_above(queued.lane) {
                self.shared.queue.requeue(queued);
                return ControlFlow::Continue(());
            }
            if !W::IS_LOCAL {
                retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
            }
        };

        self.shared.count_dropped(&queued.alert, reason);
        ControlFlow::Continue(())
    }

    async fn attempt(&mut self, line: &str) -> Result<(), Failure> {
        let result = self.writer.deliver(line).await;
        self.shared
            .is_failing
            .store(result.is_err(), Ordering::Relaxed);
        match &result {
            Ok(()) => self.stats.record_success(),
            Err(Failure::Permanent(error) | Failure::Retryable { error, .. }) => {
                let message = format!("{error:#}");
                debug!(error = message, "failed to deliver alert");

                // Viewers can read health problems, and an HTTP response may echo our secrets.
                let request_error = error.downcast_ref::<RequestError>();
                let summary = request_error.map_or(&message, |error| &error.summary);
                self.stats.log_failure_with_summary(&message, summary);
            }
        }
        result
    }
}

/// Returns the reason to drop a line after a failed attempt, or `None` to retry.
fn drop_reason(is_lane_full: bool, retried_for: Duration) -> Option<&'static str> {
    if is_lane_full {
        Some("queue_full")
    } else if retried_for >= RETRY_TIME_MAX {
        Some("delivery_failed")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc::{SyncSender, sync_channel};

    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::super::queue::LANE_ALERTS_MAX;
    use super::super::stats::OutputCounters;
    use super::super::tests::alert;
    use super::*;

    /// Blocks until the other end of the channel sends or is dropped.
    struct StalledWriter(std::sync::mpsc::Receiver<()>);

    impl LineWriter for StalledWriter {
        async fn deliver(&mut self, _: &str) -> Result<(), Failure> {
            _ = self.0.recv();
            Ok(())
        }
    }

    /// Always rejects the line `invalid` and reports each attempt to write it.
    struct RejectingWriter {
        attempts: SyncSender<()>,
        accepted: Arc<AtomicUsize>,
    }

    impl LineWriter for RejectingWriter {
        async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
            if line == "invalid" {
                self.attempts.send(()).unwrap();
                return Err(Failure::Retryable {
                    error: anyhow::anyhow!("rejected"),
                    delay: Duration::ZERO,
                });
            }
            self.accepted.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }

    #[test]
    fn alert_that_always_fails_is_retried_until_the_queue_is_full() {
        let (attempts_tx, attempts_rx) = sync_channel(0);
        let accepted = Arc::new(AtomicUsize::new(0));
        let counters = OutputCounters::for_regular_outputs();
        let stats = OutputStats::new(&counters, "test", "nowhere");
        let mut threads = Vec::new();
        let writer = RejectingWriter {
            attempts: attempts_tx,
            accepted: Arc::clone(&accepted),
        };
        let worker = Worker::start(
            writer,
            |alert| alert.output.to_string(),
            stats,
            &mut threads,
        )
        .unwrap();

        // Let two attempts fail. The rendezvous channel keeps the writer in lockstep with the test.
        worker.try_send(&Arc::new(alert("invalid")));
        (0..2).for_each(|_| attempts_rx.recv().unwrap());

        // Valid alerts fill the queue, so the invalid alert is dropped after its third attempt.
        (0..LANE_ALERTS_MAX).for_each(|_| worker.try_send(&Arc::new(alert("valid"))));
        attempts_rx.recv().unwrap();

        // All valid alerts are written. The dropped alert counts as completed too.
        drop(worker);
        threads.remove(0).join().unwrap();
        assert_eq!(accepted.load(Ordering::Relaxed), LANE_ALERTS_MAX);
        assert_eq!(counters.completed(), LANE_ALERTS_MAX as u64 + 1);
    }

    /// Rejects the line `invalid` until it has accepted a different line, and reports each attempt.
    struct RecoveringWriter(bool, SyncSender<String>);

    impl LineWriter for RecoveringWriter {
        async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
            self.0 |= line != "invalid";
            self.1
                .send(format!(
                    "{line} {}",
                    if self.0 { "accepted" } else { "rejected" }
                ))
                .unwrap();
            if self.0 {
                Ok(())
            } else {
                Err(io::Error::other("rejected").into())
            }
        }
    }

    #[test]
    fn failing_alert_does_not_block_a_more_urgent_one() {
        let (attempts_tx, attempts_rx) = sync_channel(0);
        let stats = OutputStats::new(&OutputCounters::for_regular_outputs(), "test", "nowhere");
        let writer = RecoveringWriter(false, attempts_tx);
        let worker = Worker::start(
            writer,
            |alert| alert.output.to_string(),
            stats,
            &mut Vec::new(),
        )
        .unwrap();
        worker.push(&Arc::new(alert("invalid")), Lane::Rest);
        assert_eq!(attempts_rx.recv().unwrap(), "invalid rejected");
        worker.push(&Arc::new(alert("urgent")), Lane::Critical);
        let accepted: Vec<_> = attempts_rx
            .iter()
            .take(5)
            .filter(|line| line.ends_with("accepted"))
            .take(2)
            .collect();
        assert_eq!(accepted, ["urgent accepted", "invalid accepted"]);
    }

    #[test]
    fn alert_is_retried_for_a_day() {
        assert_eq!(drop_reason(false, Duration::from_hours(23)), None);
        assert_eq!(
            drop_reason(false, Duration::from_hours(24)),
            Some("delivery_failed")
        );
        assert_eq!(drop_reason(true, Duration::ZERO), Some("queue_full"));
    }

    #[test]
    fn counts_alerts_dropped_on_overflow() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let (resume, stalled) = std::sync::mpsc::sync_channel(1);
        metrics::with_local_recorder(&recorder, || {
            let stats = OutputStats::new(&OutputCounters::for_regular_outputs(), "test", "nowhere");
            let mut threads = Vec::new();
            let worker = Worker::start(
                StalledWriter(stalled),
                |alert| alert.output.to_string(),
                stats,
                &mut threads,
            )
            .unwrap();
            // Overflow the queue by 11 alerts while the writer is stalled. One alert may already be
            // in flight, so either 10 or 11 are dropped.
            (0..LANE_ALERTS_MAX + 11).for_each(|_| worker.try_send(&Arc::new(alert("line"))));
            drop(resume);
            drop(worker);
            threads.remove(0).join().unwrap();
        });

        let metrics = recorder.handle().render();
        let line =
            "tiercel_agent_output_alerts_failed_total{reason=\"queue_full\",output=\"test\"} ";
        let failed = metrics
            .lines()
            .find_map(|sample| sample.strip_prefix(line))
            .unwrap()
            .parse::<usize>()
            .unwrap();
        assert!((10..=11).contains(&failed), "{failed} failed");
    }
}
