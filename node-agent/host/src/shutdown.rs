//! Shutdown handling. The agent stops gracefully on a signal or on a failure that a restart may
//! fix.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tracing::{error, info};

/// How long the pipeline stages get, in total, to drain their queues. Spooled alerts are durable,
/// so a timeout only loses data that hasn't reached the spool.
pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The reason for a shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// A signal, by name.
    Signal(&'static str),
    /// The configured run time elapsed.
    TimeLimit,
    /// A stage failed with this error.
    Failure(String),
}

/// Reports a stage failure that stops detection. The process exits so that systemd or Kubernetes
/// can restart it, because the worst failure mode is an agent that looks healthy but sees nothing.
#[derive(Debug, Clone)]
pub struct FailureReporter(mpsc::Sender<String>);

impl FailureReporter {
    /// Stops the agent. If several stages fail, the first reason wins.
    pub fn report(&self, reason: &str) {
        if self.0.try_send(reason.to_owned()).is_err() {
            error!(reason, "another stage failed during shutdown");
        }
    }
}

/// Waits for a reason to stop.
#[derive(Debug)]
pub struct ShutdownSignal {
    failures: mpsc::Receiver<String>,
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignal {
    /// Registers the signal handlers. Also returns a handle for stages to report failures.
    ///
    /// # Errors
    /// Fails if a signal handler can't be registered.
    pub fn new() -> std::io::Result<(Self, FailureReporter)> {
        let (sender, failures) = mpsc::channel(1);
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;

        // Log rotation may send SIGUSR1, which must not kill the agent. We can ignore it because
        // the file output detects rotation automatically. Tokio leaves the handler installed after
        // the `Signal` is dropped.
        drop(signal(SignalKind::user_defined1())?);

        Ok((
            Self {
                failures,
                terminate,
                interrupt,
            },
            FailureReporter(sender),
        ))
    }

    /// Waits until the agent should stop.
    pub async fn wait(&mut self, time_limit: Option<Duration>) -> StopReason {
        tokio::select! {
            () = tokio::time::sleep(time_limit.unwrap_or_default()), if time_limit.is_some() => StopReason::TimeLimit,
            _ = self.terminate.recv() => StopReason::Signal("SIGTERM"),
            _ = self.interrupt.recv() => StopReason::Signal("SIGINT"),
            reason = self.failures.recv() => StopReason::Failure(reason.unwrap_or_else(|| "all stages have stopped".to_owned())),
        }
    }
}

/// Counts the items that each stage has processed. The counters are shared so that losses can be
/// logged even if a stage hangs.
#[derive(Debug, Default)]
pub struct ShutdownReport {
    received: AtomicU64,
    evaluated: AtomicU64,
    alerts: AtomicU64,
}

impl ShutdownReport {
    /// Counts events that capture read from its source.
    pub fn count_received(&self, events: usize) {
        self.received.fetch_add(events as u64, Ordering::Relaxed);
    }

    /// Counts events that detection has evaluated.
    pub fn count_evaluated(&self, events: usize) {
        self.evaluated.fetch_add(events as u64, Ordering::Relaxed);
    }

    /// Counts alerts that detection sends to the uplink.
    pub fn count_alerts(&self, alerts: usize) {
        self.alerts.fetch_add(alerts as u64, Ordering::Relaxed);
    }

    fn unevaluated(&self) -> u64 {
        self.received
            .load(Ordering::Relaxed)
            .saturating_sub(self.evaluated.load(Ordering::Relaxed))
    }

    fn unspooled(&self, spooled: u64) -> u64 {
        self.alerts.load(Ordering::Relaxed).saturating_sub(spooled)
    }

    /// Logs what would be lost if the process exited now. `spooled` is the number of spooled
    /// alerts, or `None` if there's no uplink.
    pub fn log(&self, spooled: Option<u64>) {
        let events = self.unevaluated();
        let alerts = spooled.map_or(0, |spooled| self.unspooled(spooled));
        if events > 0 || alerts > 0 {
            error!(
                events,
                alerts, "lost unevaluated events or unspooled alerts during shutdown"
            );
        }
    }
}

/// Runs one shutdown step with a deadline.
pub async fn step<T>(
    name: &'static str,
    deadline: tokio::time::Instant,
    work: impl Future<Output = T>,
) -> Option<T> {
    match tokio::time::timeout_at(deadline, work).await {
        Ok(result) => {
            info!(step = name, "shutdown step completed");
            Some(result)
        }
        Err(_) => {
            error!(step = name, "shutdown step timed out");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_events_and_alerts_are_counted() {
        let report = ShutdownReport::default();
        report.count_received(10);
        report.count_evaluated(7);
        report.count_alerts(5);
        assert_eq!((report.unevaluated(), report.unspooled(2)), (3, 3));
        report.count_evaluated(3);
        assert_eq!((report.unevaluated(), report.unspooled(5)), (0, 0));
    }
}
