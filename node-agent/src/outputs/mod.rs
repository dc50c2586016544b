//! Local outputs: alerts as lines on stdout, in a file, in the system log, to a program or to an HTTP server, and Falco's
//! gRPC API.
//!
//! One thread writes to the first three, so that a slow disk never blocks detection. The others have a thread each, so that
//! they delay no other output.

mod grpc;
mod http;
mod line;
mod program;
mod sink;
mod stats;
mod syslog;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_detection::Alert;

pub use self::line::{Style, line};

use self::grpc::Grpc;
use self::http::Http;
use self::program::Program;
use self::sink::Sink;
use self::stats::{OutputCounters, OutputStats};
use self::syslog::Syslog;
use self::worker::Worker;
use crate::config::{Format, OutputsConfig};

/// Alerts in the queue: some seconds of an alert storm, about 8 MB. Further alerts are dropped here and counted; the uplink
/// still sends them.
const QUEUE_ALERTS_MAX: usize = 8_192;

/// How often lines that a full disk rejected are retried if no other alert arrives.
const FLUSH_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How often [`Outputs::finish`] checks whether the threads have finished.
const FINISH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A destination of alerts. It must not block; slow destinations use a [`Worker`].
trait Output: Send {
    fn write(&mut self, alert: &Alert);

    /// Flushes buffered lines. Returns false if some of them must be retried.
    fn flush(&mut self) -> bool {
        true
    }

    /// Reopens the file after log rotation.
    fn reopen(&mut self) {}
}

/// The local outputs of the agent.
#[derive(Debug)]
pub struct Outputs {
    queue: Option<SyncSender<Alert>>,
    /// The thread that reads the queue, then those of the workers, which finish after it.
    threads: Vec<JoinHandle<()>>,
    reopen: Arc<AtomicBool>,
    counters: OutputCounters,
}

impl Outputs {
    /// Opens the configured outputs.
    ///
    /// # Errors
    /// If a file or the system log cannot be opened, or a thread cannot be started.
    pub fn start(config: &OutputsConfig) -> anyhow::Result<Self> {
        Self::start_with(config, OutputCounters::of_all_alerts())
    }

    /// Opens the fallback output, which has its own counters.
    ///
    /// # Errors
    /// As [`Outputs::start`].
    pub fn start_fallback(config: &OutputsConfig) -> anyhow::Result<Self> {
        Self::start_with(config, OutputCounters::of_fallback())
    }

    fn start_with(config: &OutputsConfig, counters: OutputCounters) -> anyhow::Result<Self> {
        let mut workers = Vec::new();
        let mut outputs = open(config, &counters, &mut workers)?;
        let reopen = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        let queue = if outputs.is_empty() {
            None
        } else {
            let (sender, receiver) = sync_channel(QUEUE_ALERTS_MAX);
            let reopen = Arc::clone(&reopen);
            let body = move || write_all(&receiver, &mut outputs, &reopen);
            threads.push(std::thread::Builder::new().name("outputs".to_owned()).spawn(body)?);
            Some(sender)
        };
        threads.extend(workers);
        Ok(Self { queue, threads, reopen, counters })
    }

    /// Queues alerts without blocking. Alerts that find the queue full are dropped and counted.
    pub fn try_send(&self, alerts: &[Alert]) {
        let Some(queue) = &self.queue else { return };
        for alert in alerts {
            if queue.try_send(alert.clone()).is_err() {
                self.counters.count_queue_full();
            }
        }
    }

    /// Queues an alert and blocks while the queue is full, for sources that can wait.
    pub fn send(&self, alert: Alert) {
        if self.queue.as_ref().is_some_and(|queue| queue.send(alert).is_err()) {
            self.counters.count_queue_full();
        }
    }

    /// Counts alerts that could not be queued because they are no longer available.
    pub fn count_missing(&self, alerts: u64) {
        self.counters.count_failed("missing", alerts);
    }

    /// Returns the number of alerts that were written or have failed, summed over the outputs.
    pub fn completed(&self) -> u64 {
        self.counters.completed()
    }

    /// Returns a handle that reopens the output file, for log rotation.
    pub fn reopener(&self) -> Reopener {
        Reopener(Arc::clone(&self.reopen))
    }

    /// Writes the queued alerts and closes the outputs. Returns false if this was not finished by the deadline: a stopped
    /// reader of stdout can block the last line forever.
    pub fn finish(&mut self, deadline: Instant) -> bool {
        self.queue = None;
        while !self.threads.iter().all(JoinHandle::is_finished) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(FINISH_POLL_INTERVAL);
        }
        self.threads.drain(..).all(|thread| thread.join().is_ok())
    }
}

/// Reopens the output file.
#[derive(Debug, Clone)]
pub struct Reopener(Arc<AtomicBool>);

impl Reopener {
    /// Reopens the file before the next line is written.
    pub fn reopen(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Opens the configured outputs, and adds the threads of their workers.
fn open(
    config: &OutputsConfig,
    counters: &OutputCounters,
    threads: &mut Vec<JoinHandle<()>>,
) -> anyhow::Result<Vec<Box<dyn Output>>> {
    let style = |format: Format| Style { format, keys: config.json_keys };
    let mut outputs: Vec<Box<dyn Output>> = Vec::new();
    if let Some(format) = config.stdout {
        outputs.push(Box::new(Sink::stdout(style(format), counters)));
    }
    if let Some(file) = &config.file {
        let sink = Sink::file(&file.path, style(file.format), counters);
        outputs.push(Box::new(sink.with_context(|| format!("failed to open {}", file.path.display()))?));
    }
    if let Some(syslog) = &config.syslog {
        let output = Syslog::open(&syslog.socket, style(syslog.format), counters);
        outputs.push(Box::new(output.with_context(|| format!("failed to open {}", syslog.socket.display()))?));
    }
    if let Some(program) = &config.program {
        let stats = OutputStats::new(counters, "program", &program.command);
        outputs.push(Box::new(Worker::start(Program::new(program), style(program.format), stats, threads)?));
    }
    if let Some(http) = &config.http {
        let writer = Http::new(http)?;
        let stats = OutputStats::new(counters, "http", writer.target());
        outputs.push(Box::new(Worker::start(writer, style(http.format), stats, threads)?));
    }
    for grpc in &config.grpc {
        let stats = OutputStats::new(counters, "grpc", grpc.to_string());
        let output = Grpc::start(grpc, stats, threads);
        outputs.push(Box::new(output.with_context(|| format!("failed to serve gRPC clients on {grpc}"))?));
    }
    Ok(outputs)
}

fn write_all(queue: &Receiver<Alert>, outputs: &mut [Box<dyn Output>], reopen: &AtomicBool) {
    let mut is_all_written = true;
    loop {
        let first =
            if is_all_written { queue.recv().map_err(Into::into) } else { queue.recv_timeout(FLUSH_RETRY_INTERVAL) };
        if first == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        if reopen.swap(false, Ordering::AcqRel) {
            outputs.iter_mut().for_each(|output| output.reopen());
        }
        for alert in first.into_iter().chain(queue.try_iter().take(QUEUE_ALERTS_MAX)) {
            outputs.iter_mut().for_each(|output| output.write(&alert));
        }
        is_all_written = true;
        outputs.iter_mut().for_each(|output| is_all_written &= output.flush());
    }
}
