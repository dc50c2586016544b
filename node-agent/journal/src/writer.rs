//! The journal thread, which turns queued observations into entries and writes them to disk. It
//! also drives the [`Follower`], which selects the entries to send to the cluster as incident
//! activity.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tiercel_agent_enrich::{Hashes, Sha256};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, components};
use tiercel_agent_host::metrics::{counter, gauge};
use tiercel_agent_uplink::UplinkHandle;
use tiercel_detection::event::HashedFile;
use tiercel_disk::{Access, Durability, OUTPUT_FILE_MODE, open_or_create, write_atomically};
use tiercel_health::LOSS_WARNING_DURATION;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio_util::sync::CancellationToken;

use super::config::JournalConfig;
use super::entry::{EntryBuilder, gap, json_line, micros};
use super::follower::{Follower, Progress};
use super::observation::{Action, Observation};
use super::recorder::{Batch, Queue};
use super::replay::Snapshot;
use super::store::Store;
use super::{Dependencies, backlog, lost_entries};

/// The interval between write rounds. If an attacker kills the agent, roughly this much activity is
/// lost.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between rounds while there is nothing to write or send. These rounds maintain the
/// store and show that the thread isn't stalled.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// How often held temporary files are recorded. This must be well within the reorder window.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);

/// How long an exec entry waits for its executable and script to be hashed, which can take seconds
/// on an overloaded node. Later entries queue behind it, and the wait is cut short if more than
/// `HELD_MAX` are queued.
const HASH_TIMEOUT: Duration = Duration::from_secs(5);
const HELD_MAX: usize = 512;

/// Entries are built and written in chunks of this size, which bounds memory usage and segment
/// size.
const CHUNK_ENTRIES_MAX: usize = 64;

/// The minimum interval between gap entries with the same reason.
const GAP_INTERVAL: Duration = Duration::from_secs(10);

/// The timeout for rereading entries. The journal can't write new entries during the read.
const READ_TIMEOUT: Duration = Duration::from_millis(600);

/// Limits catch-ups to a twentieth of the time, however often an attacker raises alerts.
const CATCH_UP_COST_FACTOR: u32 = 20;

/// The minimum interval between saves of the follower's progress.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The follower's progress file, in the journal directory.
const PROGRESS_FILE: &str = "followed.json";

/// The thread's status, for health reporting.
#[derive(Debug)]
pub(super) struct Status {
    /// When the last round finished, and its write error, if any.
    last_round: Mutex<(Instant, Option<String>)>,
    stopped: CancellationToken,
}

impl Default for Status {
    fn default() -> Self {
        Self {
            last_round: Mutex::new((Instant::now(), None)),
            stopped: CancellationToken::new(),
        }
    }
}

impl Status {
    fn last_round(&self) -> impl std::ops::DerefMut<Target = (Instant, Option<String>)> {
        self.last_round.lock()
    }

    pub(super) fn time_since_last_round(&self) -> Duration {
        self.last_round().0.elapsed()
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.last_round().1.clone()
    }

    pub(super) async fn stopped(&self) {
        self.stopped.cancelled().await;
    }
}

#[derive(Debug)]
struct Metrics {
    written: Counter,
    sent: Counter,
    disk_bytes: Gauge,
}

#[derive(Debug)]
pub(super) struct Writer {
    config: JournalConfig,
    queue: Arc<Queue>,
    status: Arc<Status>,
    hashes: Arc<Hashes>,
    uplink: Option<UplinkHandle>,
    metrics: Metrics,

    /// Observations that are waiting for their own or an earlier observation's hashes. Each is
    /// paired with its deadline.
    held: VecDeque<(Observation, Instant)>,
    builder: EntryBuilder,
    store: Store,
    /// The error from the last write, if it failed.
    write_error: Option<io::Error>,
    /// The reasons for data loss that haven't been written as gap entries yet. They're written at
    /// `next_gap_at` or later.
    pending_gap_reasons: BTreeSet<&'static str>,
    next_gap_at: Instant,

    follower: Follower,
    catch_up_at: Instant,
    /// Receives the cluster's response to the message in flight.
    response: Option<oneshot::Receiver<Outcome>>,
    saved_progress: Vec<Progress>,
    saved_at: Instant,
}

impl Writer {
    pub(super) fn new(
        config: &JournalConfig,
        dependencies: Dependencies,
        queue: &Arc<Queue>,
        status: &Arc<Status>,
        hashes: &Arc<Hashes>,
    ) -> Self {
        let metrics = Metrics {
            written: counter(
                "tiercel_agent_journal_entries_total",
                "Entries written to the journal.",
            ),
            sent: counter(
                "tiercel_agent_journal_entries_sent_total",
                "Journal entries that the cluster stored as incident activity.",
            ),
            disk_bytes: gauge(
                "tiercel_agent_journal_disk_bytes",
                "Size of the journal on disk, updated at least once a minute.",
            ),
        };

        Self {
            config: config.clone(),
            queue: Arc::clone(queue),
            status: Arc::clone(status),
            hashes: Arc::clone(hashes),
            uplink: dependencies.uplink,
            metrics,
            held: VecDeque::new(),
            builder: EntryBuilder::new(dependencies.redactor),
            store: Store::new(config),
            write_error: None,
            pending_gap_reasons: BTreeSet::new(),
            next_gap_at: Instant::now(),
            follower: Follower::default(),
            catch_up_at: Instant::now(),
            response: None,
            saved_progress: Vec::new(),
            saved_at: Instant::now(),
        }
    }

    /// Runs until the queue is closed.
    pub(super) fn run(mut self) {
        self.write(&[gap(micros(now()), "the agent was not running")]);

        // If the progress file is unreadable, an origin's activity isn't sent until its next alert
        // with a priority of Warning or higher.
        let json = fs::read(self.progress_path()).unwrap_or_default();
        self.saved_progress = serde_json::from_slice(&json).unwrap_or_default();
        self.follower = Follower::resume(self.saved_progress.clone());

        let mut flushed_at = Instant::now();
        loop {
            if flushed_at.elapsed() >= FLUSH_INTERVAL {
                flushed_at = Instant::now();
                self.queue.flush_temporary_files();
            }

            let batch = self.queue.take();
            let is_last = batch.is_closed;
            self.run_round(batch);
            if is_last {
                break;
            }

            if self.has_unfinished_work() || self.queue.wait_for_work(IDLE_INTERVAL) {
                std::thread::sleep(ROUND_INTERVAL);
            }
        }
        self.status.stopped.cancel();
    }

    fn has_unfinished_work(&self) -> bool {
        let is_sending = self.uplink.is_some()
            && (self.follower.has_work() || self.follower.progress() != self.saved_progress);
        is_sending || !self.held.is_empty() || !self.pending_gap_reasons.is_empty()
    }

    fn run_round(&mut self, batch: Batch) {
        let round_at = Instant::now();
        let deadline = round_at + HASH_TIMEOUT;
        self.held.extend(
            batch
                .observations
                .into_iter()
                .map(|observation| (observation, deadline)),
        );
        self.write_held(round_at, batch.is_closed);
        self.write_gaps(batch.overflowed, batch.has_kernel_drops, round_at);
        for reader in batch.readers {
            // The reader may have timed out.
            drop(reader.try_send(self.unwritten()));
        }

        if self.uplink.is_some() {
            for trigger in batch.triggers {
                self.follower.handle_alert(trigger, micros(now()));
            }
            self.send_activity();
            if batch.is_closed || round_at >= self.saved_at + SAVE_INTERVAL {
                self.save_progress(round_at);
            }
        }

        self.maintain_store(round_at);

        let problem = self
            .write_error
            .as_ref()
            .map(|error| self.describe_error(error));
        *self.status.last_round() = (Instant::now(), problem);
    }

    fn unwritten(&mut self) -> Vec<JournalEntry> {
        let held = self.held.iter();
        let mut entries =
            Vec::from_iter(held.map(|(observation, _)| self.builder.build(observation)));
        let reasons = self.pending_gap_reasons.iter();
        entries.extend(reasons.map(|reason| gap(micros(now()), *reason)));
        entries.extend(self.gap_for_write_error());
        entries
    }

    fn maintain_store(&mut self, round_at: Instant) {
        if let Err(error) = self.store.maintain(round_at) {
            components().warn(
                Check::Journal,
                &self.describe_error(&error),
                LOSS_WARNING_DURATION,
            );
        }
        self.metrics.disk_bytes.set(self.store.disk_bytes as f64);
    }

    fn describe_error(&self, error: &io::Error) -> String {
        let directory = self.config.directory.display();
        format!("failed to write the journal in {directory}: {error}; check the disk")
    }

    /// Writes held observations in order, stopping at the first one that is still waiting for a
    /// hash.
    fn write_held(&mut self, round_at: Instant, is_last: bool) {
        let mut entries = Vec::new();
        while let Some((observation, deadline)) = self.held.front() {
            let hashes = self.cached_hashes(observation);
            let can_wait = round_at < *deadline && self.held.len() <= HELD_MAX && !is_last;
            if can_wait && hashes.contains(&Sha256::Pending) {
                break;
            }

            let mut entry = self.builder.build(observation);
            [entry.exe_sha256, entry.script_sha256] = hashes.map(|hash| match hash {
                Sha256::Known(digits) => digits.to_string(),
                Sha256::Pending | Sha256::Missing => String::new(),
            });
            entries.push(entry);
            self.held.pop_front();

            if entries.len() >= CHUNK_ENTRIES_MAX {
                self.write(&std::mem::take(&mut entries));
                self.maintain_store(round_at);
            }
        }
        self.write(&entries);
        self.held.shrink_to(CHUNK_ENTRIES_MAX);
    }

    fn cached_hashes(&self, observation: &Observation) -> [Sha256; 2] {
        let is_exec = matches!(observation.action, Action::Exec { .. });
        HashedFile::ALL.map(|file| {
            let cached = is_exec.then(|| self.hashes.cached(&observation.process, file));
            cached.flatten().unwrap_or(Sha256::Missing)
        })
    }

    fn write_gaps(&mut self, overflowed: u64, has_drops: bool, round_at: Instant) {
        if overflowed > 0 {
            let reason = "the journal could not keep up with the event rate";
            lost_entries("overflow").increment(overflowed);
            components().warn(Check::Journal, reason, LOSS_WARNING_DURATION);
            self.pending_gap_reasons.insert(reason);
        }
        if has_drops {
            self.pending_gap_reasons.insert("the kernel dropped events");
        }

        if !self.pending_gap_reasons.is_empty() && round_at >= self.next_gap_at {
            self.next_gap_at = round_at + GAP_INTERVAL;
            let reasons = std::mem::take(&mut self.pending_gap_reasons).into_iter();
            self.write(&Vec::from_iter(
                reasons.map(|reason| gap(micros(now()), reason)),
            ));
        }

        // An idle host writes nothing else that would show that the disk has recovered.
        if self.write_error.is_some() && round_at >= self.next_gap_at {
            self.next_gap_at = round_at + GAP_INTERVAL;
            let gap = self.gap_for_write_error();
            self.write_error = self.store.append(gap.as_slice()).err();
        }
    }

    /// Writes entries to disk and offers them to the follower.
    fn write(&mut self, entries: &[JournalEntry]) {
        if entries.is_empty() {
            return;
        }
        self.follower.offer(entries);

        // If the previous write failed, record a gap on disk. The follower doesn't need one,
        // because it received every entry in memory.
        let write_error_gap = self.gap_for_write_error();
        let result = self.store.append(write_error_gap.as_slice());
        self.write_error = result.and_then(|()| self.store.append(entries)).err();
        if self.write_error.is_some() {
            lost_entries("disk_failed").increment(entries.len() as u64);
        } else {
            self.metrics.written.increment(entries.len() as u64);
        }

        if let Err(error) = self.write_json(entries) {
            lost_entries("json_file_failed").increment(entries.len() as u64);
            let reason = format!("failed to write journal.json_file: {error}");
            components().warn(Check::Journal, &reason, LOSS_WARNING_DURATION);
        }
    }

    fn gap_for_write_error(&self) -> Option<JournalEntry> {
        let error = self.write_error.as_ref()?;
        let reason = format!("the journal could not be written: {error}");
        Some(gap(micros(now()), reason))
    }

    /// The file is opened for each write, so that logrotate can move it without a signal.
    fn write_json(&self, entries: &[JournalEntry]) -> io::Result<()> {
        let Some(path) = &self.config.json_file else {
            return Ok(());
        };
        let lines = entries
            .iter()
            .filter(|entry| entry.kind() != Kind::Lineage)
            .map(|entry| json_line(entry, &self.config.hostname));

        let mut file = open_or_create(path, Access::Append, OUTPUT_FILE_MODE)?;
        file.write_all(String::from_iter(lines).as_bytes())
    }

    /// Reads at most one backlog, and keeps one message in flight to the cluster.
    fn send_activity(&mut self) {
        let now_micros = micros(now());
        let journal = Snapshot {
            reader: self.store.reader().clone(),
            unwritten: Vec::from_iter(self.gap_for_write_error()),
        };
        let started = Instant::now();
        let deadline = started + READ_TIMEOUT;
        if let Some(query) = self.follower.advance(now_micros) {
            self.follower
                .start(&query.origin, backlog::read(&journal, &query, deadline));
        } else if started >= self.catch_up_at {
            self.follower.catch_up(|start, visit| {
                journal.replay(start, deadline, |entry| visit(&entry.decode()))
            });
            self.catch_up_at = started + started.elapsed() * CATCH_UP_COST_FACTOR;
        }

        if let Some(response) = &mut self.response {
            let outcome = match response.try_recv() {
                Ok(outcome) => outcome,
                Err(TryRecvError::Closed) => Outcome::Deferred,
                Err(TryRecvError::Empty) => return,
            };
            let stored = self.follower.complete(outcome, now_micros);
            self.metrics.sent.increment(stored as u64);
        }

        let next = self
            .follower
            .next_activity(&self.config.hostname, now_micros)
            .zip(self.uplink.as_ref());
        self.response = next.map(|(activity, uplink)| uplink.send_activity(activity));
    }

    fn save_progress(&mut self, round_at: Instant) {
        self.saved_at = round_at;
        let progress = self.follower.progress();
        if progress == self.saved_progress {
            return;
        }

        // A failed save loses nothing, and its retry a second later renews the warning.
        let json = serde_json::to_vec(&progress).expect("progress should serialize to JSON");
        let save = |()| write_atomically(&self.progress_path(), &json, Durability::Cached);
        match self.store.reader().check_format().and_then(save) {
            Ok(()) => self.saved_progress = progress,
            Err(error) => {
                components().warn(Check::Journal, &self.describe_error(&error), GAP_INTERVAL);
            }
        }
    }

    fn progress_path(&self) -> PathBuf {
        self.config.directory.join(PROGRESS_FILE)
    }
}
