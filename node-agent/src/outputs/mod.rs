//! Local alert outputs: stdout, file, syslog, program, HTTP and Falco's gRPC API.
//!
//! Each output has its own thread and queue. An unavailable output is retried and never blocks
//! detection.

mod grpc;
mod http;
mod line;
mod program;
mod queue;
mod sink;
mod stats;
mod syslog;
#[cfg(test)]
mod tests;
mod worker;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use jiff::tz::TimeZone;
use tiercel_agent_host::clock;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_agent_uplink::FallbackOutput;
use tiercel_alert::{Alert, InternalRule, Priority};
use tiercel_detection::OutputContext;

pub use self::line::{LineFormat, line};

use self::grpc::Grpc;
use self::http::Http;
use self::program::Program;
use self::sink::{Lines, LogFile};
use self::stats::{OutputCounters, OutputStats};
use self::syslog::{Syslog, datagram};
use self::worker::Worker;
use crate::config::{Format, OutputsConfig};

/// Minimum interval between reports of dropped alerts.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// How often [`Outputs::finish`] checks whether the threads have finished.
const FINISH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The agent's local outputs.
pub struct Outputs {
    workers: Vec<Worker>,
    grpc: Vec<Grpc>,
    threads: Vec<JoinHandle<()>>,
    counters: OutputCounters,
    removed_files: Receiver<PathBuf>,
    next_drop_report_at: Instant,
}

impl std::fmt::Debug for Outputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outputs")
            .field("threads", &self.threads)
            .finish_non_exhaustive()
    }
}

impl Outputs {
    /// Starts the configured outputs.
    ///
    /// # Errors
    /// Returns an error if a certificate is invalid or a thread can't be spawned.
    pub fn start(config: &OutputsConfig) -> anyhow::Result<Self> {
        Self::start_with(config, OutputCounters::for_regular_outputs())
    }

    /// Starts the fallback output, which receives critical alerts that the cluster didn't ack in
    /// time. It has separate counters from the regular outputs.
    ///
    /// # Errors
    /// Same as [`Outputs::start`].
    pub fn start_fallback(config: &OutputsConfig) -> anyhow::Result<Self> {
        Self::start_with(config, OutputCounters::for_fallback())
    }

    fn start_with(config: &OutputsConfig, counters: OutputCounters) -> anyhow::Result<Self> {
        let mut threads = Vec::new();
        let (removed_files_tx, removed_files) = sync_channel(1);
        let workers = start_workers(config, &counters, removed_files_tx, &mut threads)?;

        let mut grpc = Vec::new();
        for listener in &config.grpc {
            let stats = OutputStats::new(&counters, "grpc", format!("{listener}"));
            let server = Grpc::start(listener, stats, &mut threads)
                .with_context(|| format!("failed to serve gRPC clients on {listener}"))?;
            grpc.push(server);
        }

        Ok(Self {
            workers,
            grpc,
            threads,
            counters,
            removed_files,
            next_drop_report_at: Instant::now(),
        })
    }

    /// Queues alerts without blocking. Alerts that overflow a queue are dropped and counted.
    pub fn try_send(&self, alerts: &[Alert]) {
        for alert in alerts {
            self.grpc.iter().for_each(|grpc| grpc.write(alert));
            if !self.workers.is_empty() {
                let alert = Arc::new(alert.clone());
                self.workers
                    .iter()
                    .for_each(|worker| worker.try_send(&alert));
            }
        }
    }

    /// Queues an alert, blocking while a queue is full. Preserves alert order. Intended for sources
    /// that tolerate backpressure.
    pub fn send(&self, alert: Alert) {
        self.grpc.iter().for_each(|grpc| grpc.write(&alert));
        let alert = Arc::new(alert);
        self.workers.iter().for_each(|worker| worker.send(&alert));
    }

    /// Returns internal alerts for outputs that dropped alerts or whose file was removed. Must be
    /// called about once per second.
    pub fn tick(&mut self, now: Instant, context: &OutputContext) -> Vec<Alert> {
        let mut alerts = Vec::new();
        if now >= self.next_drop_report_at {
            let dropped = self.workers.iter().filter_map(Worker::take_dropped);
            alerts.extend(
                dropped.map(|(output, dropped)| drop_report_alert(output, dropped, context)),
            );
        }
        if !alerts.is_empty() {
            self.next_drop_report_at = now + DROP_REPORT_INTERVAL;
        }

        if let Ok(path) = self.removed_files.try_recv() {
            let rule = InternalRule::OutputFileRemoved;
            let message = format!(
                "{rule}. The alerts it contained are lost. New alerts will be written to \
                 a new file."
            );
            let fields = vec![text("fd.name", &path.to_string_lossy())];
            alerts.push(internal_alert::alert(
                context,
                rule,
                Priority::Warning,
                &message,
                fields,
                clock::now(),
            ));
        }
        alerts
    }

    /// Flushes and closes the outputs. Returns false if the deadline passes first. The deadline is
    /// necessary because a stalled stdout reader can block a write forever.
    pub fn finish(&mut self, deadline: Instant) -> bool {
        self.workers.clear();
        self.grpc.clear();

        while !self.threads.iter().all(JoinHandle::is_finished) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(FINISH_POLL_INTERVAL);
        }
        self.threads.drain(..).all(|thread| thread.join().is_ok())
    }
}

impl FallbackOutput for Outputs {
    fn try_send(&self, alerts: &[Alert]) {
        Outputs::try_send(self, alerts);
    }

    fn count_missing(&self, alerts: u64) {
        self.counters.count_failed("missing", alerts);
    }

    fn completed(&self) -> u64 {
        self.counters.completed()
    }

    fn finish(&mut self, deadline: Instant) -> bool {
        Outputs::finish(self, deadline)
    }
}

/// Starts a worker for each configured output except gRPC, and adds the worker threads to
/// `threads`.
fn start_workers(
    config: &OutputsConfig,
    counters: &OutputCounters,
    removed_files: SyncSender<PathBuf>,
    threads: &mut Vec<JoinHandle<()>>,
) -> anyhow::Result<Vec<Worker>> {
    let json_keys = config.json_keys;
    let formatter =
        |format: Format| move |alert: &Alert| LineFormat { format, json_keys }.line(alert);
    let mut workers = Vec::new();

    if let Some(format) = config.stdout {
        let stats = OutputStats::new(counters, "stdout", "stdout");
        workers.push(Worker::start(
            Lines::stdout()?,
            formatter(format),
            stats,
            threads,
        )?);
    }

    if let Some(file) = &config.file {
        let stats = OutputStats::new(counters, "file", file.path.display().to_string());
        workers.push(Worker::start(
            LogFile::new(&file.path, removed_files),
            formatter(file.format),
            stats,
            threads,
        )?);
    }

    if let Some(syslog) = &config.syslog {
        let stats = OutputStats::new(counters, "syslog", syslog.socket.display().to_string());
        let format_line = formatter(syslog.format);
        let format_datagram = move |alert: &Alert| {
            datagram(
                alert,
                &format_line(alert),
                std::process::id(),
                &TimeZone::system(),
            )
        };
        workers.push(Worker::start(
            Syslog::new(&syslog.socket)?,
            format_datagram,
            stats,
            threads,
        )?);
    }

    if let Some(program) = &config.program {
        let stats = OutputStats::new(counters, "program", &program.command);
        workers.push(Worker::start(
            Program::new(program),
            formatter(program.format),
            stats,
            threads,
        )?);
    }

    if let Some(http) = &config.http {
        let writer = Http::new(http)?;
        let stats = OutputStats::new(counters, "http", writer.target());
        workers.push(Worker::start(
            writer,
            formatter(http.format),
            stats,
            threads,
        )?);
    }

    Ok(workers)
}

fn drop_report_alert(output: &str, dropped: u64, context: &OutputContext) -> Alert {
    let rule = InternalRule::OutputDroppedAlerts;
    let message = format!(
        "{rule}. The `{output}` output is failing or too slow. Other outputs are not affected."
    );
    let fields = vec![text("output", output), number("n_drops", dropped)];
    internal_alert::alert(
        context,
        rule,
        Priority::Error,
        &message,
        fields,
        clock::now(),
    )
}
