//! How the agent stops: on a signal, on a failure that a restart may fix, or immediately on a
//! panic.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tracing::{error, info};

/// Time for all stages together to process what they hold. Alerts in the spool are durable, so a
/// timeout loses only what has not reached it.
pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Why the agent stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// A signal, by name.
    Signal(&'static str),
    /// The configured time is over.
    TimeLimit,
    /// A stage failed, with the reason.
    Failure(String),
}

/// Reports that a stage failed and that the agent detects nothing any more. The process then exits,
/// and systemd or Kubernetes restarts it: an agent that looks healthy but sees nothing is the worst
/// failure.
#[derive(Debug, Clone)]
pub struct Failure(mpsc::Sender<String>);

impl Failure {
    /// Stops the agent. The first reported reason is the one that it exits with.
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
    /// Registers the signal handlers. The stages report failures through the second value.
    ///
    /// # Errors
    /// If a signal handler cannot be registered.
    pub fn new() -> std::io::Result<(Self, Failure)> {
        let (sender, failures) = mpsc::channel(1);
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;

        // Log rotation may send SIGUSR1, which must not kill the agent. Nothing needs to be done:
        // the file output finds a new file by itself. The handler stays when the stream is dropped.
        drop(signal(SignalKind::user_defined1())?);

        Ok((
            Self {
                failures,
                terminate,
                interrupt,
            },
            Failure(sender),
        ))
    }

    /// Returns when the agent must stop.
    pub async fn wait(&mut self, time_limit: Option<Duration>) -> Stop {
        tokio::select! {
            () = tokio::time::sleep(time_limit.unwrap_or_default()), if time_limit.is_some() => Stop::TimeLimit,
            _ = self.terminate.recv() => Stop::Signal("SIGTERM"),
            _ = self.interrupt.recv() => Stop::Signal("SIGINT"),
            reason = self.failures.recv() => Stop::Failure(reason.unwrap_or_else(|| "all stages have stopped".to_owned())),
        }
    }
}

/// Counts what the stages passed on. It is shared, so that the log can show what was lost even if a
/// stage hangs.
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

    /// Counts events that detection has finished.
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

    /// Logs what is lost when the process exits now. `spooled` is the number of alerts in the
    /// spool, or `None` without an uplink.
    pub fn log(&self, spooled: Option<u64>) {
        let events = self.unevaluated();
        let alerts = spooled.map_or(0, |spooled| self.unspooled(spooled));
        if events > 0 || alerts > 0 {
            error!(
                events,
                alerts,
                "shutdown lost events that were not evaluated or alerts that were not spooled"
            );
        }
    }
}

/// Runs one step of the shutdown until the deadline.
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

/// Makes every panic end the process, also in builds that unwind: without this, an actor that
/// panicked would be gone while the process looks healthy.
pub fn abort_on_panic() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        error!(%panic, "aborting after a panic");
        default(panic);
        std::process::abort();
    }));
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
