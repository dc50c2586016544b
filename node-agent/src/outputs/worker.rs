//! The thread of one output, so that it delays neither detection nor other outputs.
//!
//! A failed attempt is repeated until it succeeds, so that no alert is lost while a directory is
//! missing or a server restarts. Overflow policy: while a lane of the queue is full, new alerts of
//! that lane are dropped, and so is its oldest alert if it fails again. All dropped alerts are
//! counted.

use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tiercel_alert::Alert;
use tiercel_proto::Lane;
use tokio::runtime::Builder;
use tracing::{debug, warn};

use super::queue::{Queue, Queued};
use super::stats::OutputStats;

/// The rule name of the alert about dropped alerts.
pub(super) const DROPPED: &str = "Tiercel internal: output dropped alerts";

/// How often a destination is checked while there are no alerts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often [`Worker::send`] checks whether a full queue has room again.
const WAIT_INTERVAL: Duration = Duration::from_millis(5);

/// How long one line is retried. A line that a server never accepts must not block the following
/// ones forever.
const RETRY_TIME_MAX: Duration = Duration::from_hours(24);

/// Delay after the first failed attempt. It doubles with each further one.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

/// Longest delay between two attempts.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Delivers lines to one destination.
pub(super) trait LineWriter: Send + 'static {
    /// Whether the destination is a file or socket of this machine. A local destination is retried
    /// without a growing delay, and not at all during shutdown.
    const IS_LOCAL: bool = false;

    /// Checks the destination at the start and while there are no alerts.
    fn check(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Makes one attempt to deliver the line. The implementation must limit how long that takes.
    fn deliver(&mut self, line: &str) -> impl Future<Output = Result<(), Failure>>;

    /// Closes the destination after the last line.
    fn finish(&mut self) -> impl Future<Output = ()> {
        std::future::ready(())
    }
}

/// Why a line was not delivered.
#[derive(Debug)]
pub(super) enum Failure {
    /// Another attempt may succeed, not before the delay that the destination asked for.
    Retryable {
        error: anyhow::Error,
        delay: Duration,
    },
    /// Every further attempt would fail as well.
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

/// The sending end of the queue. When it is dropped, the thread delivers the queued alerts and
/// exits.
pub(super) struct Worker {
    shared: Arc<Shared>,
}

/// The state that the [`Worker`] and its thread share.
struct Shared {
    queue: Queue,
    stats: OutputStats,
    /// Whether the last attempt has failed.
    is_failing: AtomicBool,
    /// Dropped alerts that were not reported yet.
    dropped: AtomicU64,
}

impl Worker {
    /// Starts the thread and adds it to `threads`. `format` returns the line of an alert.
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
            dropped: 0.into(),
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

    /// Queues an alert by its priority, or drops it.
    pub(super) fn try_send(&self, alert: &Arc<Alert>) {
        // The report about a flood of alerts must not be dropped in that flood.
        let lane = if *alert.rule == *DROPPED {
            Lane::Critical
        } else {
            Lane::of(alert.priority)
        };
        self.push(alert, lane);
    }

    /// Queues an alert after all earlier ones. Waits for a slow destination, but not for one that
    /// fails.
    pub(super) fn send(&self, alert: &Arc<Alert>) {
        while self.shared.queue.is_full(Lane::Rest)
            && !self.shared.is_failing.load(Ordering::Relaxed)
        {
            std::thread::sleep(WAIT_INTERVAL);
        }
        self.push(alert, Lane::Rest);
    }

    /// Returns the name of the output and the number of alerts that it has dropped since the
    /// previous call, if any.
    pub(super) fn take_dropped(&self) -> Option<(&'static str, u64)> {
        let dropped = self.shared.dropped.swap(0, Ordering::Relaxed);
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
        // A dropped alert about dropped alerts is not reported again. Otherwise an output that
        // rejects everything would cause such alerts forever.
        self.dropped
            .fetch_add(u64::from(*alert.rule != *DROPPED), Ordering::Relaxed);
        self.stats.count_failed(reason);
    }
}

/// The receiving end of the queue.
struct Delivery<W> {
    writer: W,
    stats: OutputStats,
    shared: Arc<Shared>,
}

impl<W: LineWriter> Delivery<W> {
    async fn run(mut self, format: impl Fn(&Alert) -> String) {
        loop {
            match tokio::time::timeout(CHECK_INTERVAL, self.shared.queue.pop()).await {
                Ok(Some(queued)) => {
                    let line = format(&queued.alert);
                    if self.deliver(&line, queued).await.is_break() {
                        let output = self.stats.output();
                        let alerts = self.shared.queue.len() + 1;
                        return warn!(
                            output,
                            alerts, "dropped alerts that could not be written before shutdown"
                        );
                    }
                }
                Err(_) => self.check(),
                Ok(None) => return self.writer.finish().await,
            }
        }
    }

    fn check(&mut self) {
        if let Err(error) = self.writer.check() {
            self.stats.log_failure(&error);
        }
    }

    /// Tries to deliver one line until that succeeds or the alert must be dropped. If a more urgent
    /// alert arrives between two attempts, puts the alert back into the queue instead.
    ///
    /// Returns `Break` if a local destination fails during shutdown, so that the thread must end.
    async fn deliver(&mut self, line: &str, mut queued: Queued) -> ControlFlow<()> {
        // The loop ends with the reason for dropping the alert. A local destination is a file or
        // socket of this machine, and the queue is closed during shutdown.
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

            let retried_for = queued.failed_at.get_or_insert_with(Instant::now).elapsed();
            let drop_reason = drop_reason(self.shared.queue.is_full(queued.lane), retried_for);
            // The thread sleeps even if this alert will be dropped, so that the failing destination
            // does not get the next line at once.
            tokio::time::sleep(delay).await;
            if let Some(reason) = drop_reason {
                break reason;
            }

            if self.shared.queue.has_alerts_above(queued.lane) {
                self.shared.queue.put_back(queued);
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
            Ok(()) => self.stats.written(),
            Err(Failure::Permanent(error) | Failure::Retryable { error, .. }) => {
                debug!(error = format!("{error:#}"), "failed to deliver alert");
                self.stats.log_failure(&format_args!("{error:#}"));
            }
        }
        result
    }
}

/// Returns why a line is dropped after a failed attempt; `None` if it is retried.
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
    struct Stalled(std::sync::mpsc::Receiver<()>);

    impl LineWriter for Stalled {
        async fn deliver(&mut self, _: &str) -> Result<(), Failure> {
            _ = self.0.recv();
            Ok(())
        }
    }

    /// Never accepts the line `invalid`, and reports each attempt.
    struct Picky {
        attempts: SyncSender<()>,
        accepted: Arc<AtomicUsize>,
    }

    impl LineWriter for Picky {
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
        let (attempts, attempted) = sync_channel(0);
        let accepted = Arc::new(AtomicUsize::new(0));
        let counters = OutputCounters::of_all_alerts();
        let stats = OutputStats::new(&counters, "test", "nowhere");
        let mut threads = Vec::new();
        let writer = Picky {
            attempts,
            accepted: Arc::clone(&accepted),
        };
        let worker = Worker::start(
            writer,
            |alert| alert.output.to_string(),
            stats,
            &mut threads,
        )
        .unwrap();

        // The writer `Picky` never accepts this alert, and reports each attempt through
        // `attempted`, where it waits for the test. The alert is tried twice.
        worker.try_send(&Arc::new(alert("invalid")));
        (0..2).for_each(|_| attempted.recv().unwrap());

        // Valid alerts fill the queue, so the invalid alert is dropped after its third attempt.
        (0..LANE_ALERTS_MAX).for_each(|_| worker.try_send(&Arc::new(alert("valid"))));
        attempted.recv().unwrap();

        // All valid alerts are written. The dropped alert counts as completed too.
        drop(worker);
        threads.remove(0).join().unwrap();
        assert_eq!(accepted.load(Ordering::Relaxed), LANE_ALERTS_MAX);
        assert_eq!(counters.completed(), LANE_ALERTS_MAX as u64 + 1);
    }

    /// Rejects the line `invalid` until it has accepted another one, and reports each attempt.
    struct Recovering(bool, SyncSender<String>);

    impl LineWriter for Recovering {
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
        let (attempts, attempted) = sync_channel(0);
        let stats = OutputStats::new(&OutputCounters::of_all_alerts(), "test", "nowhere");
        let writer = Recovering(false, attempts);
        let worker = Worker::start(
            writer,
            |alert| alert.output.to_string(),
            stats,
            &mut Vec::new(),
        )
        .unwrap();
        worker.push(&Arc::new(alert("invalid")), Lane::Rest);
        assert_eq!(attempted.recv().unwrap(), "invalid rejected");
        worker.push(&Arc::new(alert("urgent")), Lane::Critical);
        let accepted: Vec<_> = attempted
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
    fn alerts_above_the_queue_limit_are_counted() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let (resume, stalled) = std::sync::mpsc::sync_channel(1);
        metrics::with_local_recorder(&recorder, || {
            let stats = OutputStats::new(&OutputCounters::of_all_alerts(), "test", "nowhere");
            let mut threads = Vec::new();
            let worker = Worker::start(
                Stalled(stalled),
                |alert| alert.output.to_string(),
                stats,
                &mut threads,
            )
            .unwrap();
            // The writer is stalled until `resume` is dropped, and gets 11 alerts more than the
            // queue holds. It may have taken one alert out of the queue, so 10 or 11 are dropped.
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
            .find_map(|it| it.strip_prefix(line))
            .unwrap()
            .parse::<usize>()
            .unwrap();
        assert!((10..=11).contains(&failed), "{failed} failed");
    }
}
