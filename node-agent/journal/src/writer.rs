//! The thread of the journal: builds entries, writes them, and passes activity to the uplink.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tiercel_agent_enrich::{Hashes, Sha256};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::components;
use tiercel_agent_host::metrics::{counter, gauge};
use tiercel_agent_uplink::UplinkHandle;
use tiercel_detection::event::HashedFile;
use tiercel_disk::{Durability, PRIVATE_FILE_MODE, write_atomically};
use tiercel_health::LOSS_SHOWN;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::activity_ack::Outcome;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio_util::sync::CancellationToken;

use super::config::JournalConfig;
use super::entry::{EntryBuilder, gap, json_line, micros};
use super::follower::{Follower, Progress};
use super::recorder::{Action, Observation, Queue, Waiting};
use super::store::Store;
use super::{COMPONENT, Dependencies, backlog, lost_entries};

/// The pause between two rounds of writing. If an intruder kills the agent, the events of about
/// this period never reach the files.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// How long an exec waits for its hashes, which can take seconds on an overloaded node. Later entries
/// wait behind it, up to this many.
const HASH_WAIT: Duration = Duration::from_secs(5);
const HELD_MAX: usize = 512;

/// Entries are built and written in steps of this many, which bounds their memory and the size of a
/// segment.
const STEP_ENTRIES_MAX: usize = 64;

/// While events keep being lost, a gap entry is written at most this often for each reason.
const GAP_PAUSE: Duration = Duration::from_secs(10);

/// How often the progress of the followed origins is saved at most.
const SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The file with that progress, in the directory of the journal.
const FOLLOWED_FILE: &str = "followed.json";

/// How the thread is, for the health component.
#[derive(Debug)]
pub(super) struct Status {
    /// The end of the last round, and why the journal could not be written then.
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

    pub(super) fn progress_age(&self) -> Duration {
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
    recorded: Counter,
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

    /// Observations that wait for a hash or behind one that does, each with the end of its wait.
    held: VecDeque<(Observation, Instant)>,
    builder: EntryBuilder,
    store: Store,
    /// Why the last write has failed.
    write_error: Option<io::Error>,
    /// The reasons of the losses since the last gaps, and when the next gaps may be written.
    losses: BTreeSet<&'static str>,
    gaps_at: Instant,

    follower: Follower,
    /// Receives the cluster's answer to the activity that was last passed to the uplink.
    answer: Option<oneshot::Receiver<Outcome>>,
    saved: Vec<Progress>,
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
            recorded: counter(
                "tiercel_agent_journal_entries_total",
                "Entries written to the journal.",
            ),
            sent: counter(
                "tiercel_agent_journal_entries_sent_total",
                "Entries of the journal that the cluster has stored as the activity of an incident.",
            ),
            disk_bytes: gauge(
                "tiercel_agent_journal_disk_bytes",
                "Size of the journal on disk, up to a minute ago.",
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
            losses: BTreeSet::new(),
            gaps_at: Instant::now(),
            follower: Follower::default(),
            answer: None,
            saved: Vec::new(),
            saved_at: Instant::now(),
        }
    }

    /// Runs until the queue is closed.
    pub(super) fn run(mut self) {
        self.write(&[gap(micros(now()), "the agent was not running")]);

        // Without a readable file, an origin is followed again from its next warning.
        let saved = fs::read(self.followed_path()).unwrap_or_default();
        self.saved = serde_json::from_slice(&saved).unwrap_or_default();
        self.follower = Follower::resume(self.saved.clone());

        loop {
            std::thread::sleep(ROUND_PAUSE);
            let waiting = self.queue.take();
            let is_last = waiting.is_closed;
            self.run_round(waiting);
            if is_last {
                break;
            }
        }
        self.status.stopped.cancel();
    }

    fn run_round(&mut self, waiting: Waiting) {
        let round_at = Instant::now();
        let deadline = round_at + HASH_WAIT;
        self.held
            .extend(waiting.observations.into_iter().map(|it| (it, deadline)));
        self.write_held(round_at, waiting.is_closed);
        self.write_gaps(waiting.overflowed, waiting.has_drops, round_at);

        if self.uplink.is_some() {
            for trigger in waiting.triggers {
                self.follower.note_alert(trigger, micros(now()));
            }
            self.send_activity();
            if waiting.is_closed || round_at >= self.saved_at + SAVE_PAUSE {
                self.save_progress(round_at);
            }
        }

        self.maintain_store(round_at);

        let problem = self.write_error.as_ref().map(|error| self.describe(error));
        *self.status.last_round() = (Instant::now(), problem);
    }

    fn maintain_store(&mut self, round_at: Instant) {
        if let Err(error) = self.store.maintain(round_at) {
            components().warn(COMPONENT, &self.describe(&error), LOSS_SHOWN);
        }
        self.metrics.disk_bytes.set(self.store.disk_bytes as f64);
    }

    fn describe(&self, error: &io::Error) -> String {
        let directory = self.config.directory.display();
        format!("failed to write the journal in {directory}: {error}; check its disk")
    }

    /// Writes the held observations in their order, up to the first one that still waits for a hash.
    fn write_held(&mut self, round_at: Instant, is_last: bool) {
        let mut entries = Vec::new();
        while let Some((observation, deadline)) = self.held.front() {
            let hashes = self.hashes_of(observation);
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

            if entries.len() >= STEP_ENTRIES_MAX {
                self.write(&std::mem::take(&mut entries));
                self.maintain_store(round_at);
            }
        }
        self.write(&entries);
        self.held.shrink_to(STEP_ENTRIES_MAX);
    }

    fn hashes_of(&self, observation: &Observation) -> [Sha256; 2] {
        let is_exec = matches!(observation.action, Action::Exec);
        HashedFile::ALL.map(|file| {
            let cached = is_exec.then(|| self.hashes.cached(&observation.process, file));
            cached.flatten().unwrap_or(Sha256::Missing)
        })
    }

    fn write_gaps(&mut self, overflowed: u64, has_drops: bool, round_at: Instant) {
        if overflowed > 0 {
            let reason = "the journal could not keep up with the events";
            lost_entries("overflow").increment(overflowed);
            components().warn(COMPONENT, reason, LOSS_SHOWN);
            self.losses.insert(reason);
        }
        if has_drops {
            self.losses.insert("the kernel has dropped events");
        }

        if !self.losses.is_empty() && round_at >= self.gaps_at {
            self.gaps_at = round_at + GAP_PAUSE;
            let reasons = std::mem::take(&mut self.losses).into_iter();
            self.write(&Vec::from_iter(reasons.map(|it| gap(micros(now()), it))));
        }
    }

    /// Passes entries to the files and to the followed origins.
    fn write(&mut self, entries: &[JournalEntry]) {
        if entries.is_empty() {
            return;
        }
        self.follower.offer(entries);

        // If the previous write has failed, the files get a gap entry. The follower does not,
        // because it has received all entries in memory.
        let gap_of_disk = self.gap_of_disk();
        let written = self.store.append(gap_of_disk.as_slice());
        self.write_error = written.and_then(|()| self.store.append(entries)).err();
        if self.write_error.is_some() {
            lost_entries("disk_failed").increment(entries.len() as u64);
        } else {
            self.metrics.recorded.increment(entries.len() as u64);
        }

        if let Err(error) = self.write_json(entries) {
            lost_entries("json_file_failed").increment(entries.len() as u64);
            let reason = format!("failed to write journal.json_file: {error}");
            components().warn(COMPONENT, &reason, LOSS_SHOWN);
        }
    }

    fn gap_of_disk(&self) -> Option<JournalEntry> {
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
            .map(|it| json_line(it, &self.config.hostname));

        let mut options = OpenOptions::new();
        let mut file = options
            .append(true)
            .create(true)
            .mode(PRIVATE_FILE_MODE)
            .open(path)?;
        file.write_all(String::from_iter(lines).as_bytes())
    }

    /// Reads one backlog if an origin needs it, and keeps one message on its way to the cluster.
    fn send_activity(&mut self) {
        let now_micros = micros(now());
        if let Some(wanted) = self.follower.advance(now_micros) {
            let mut entries = backlog::read(self.store.reader(), &wanted, now_micros);
            entries.extend(self.gap_of_disk());
            self.follower.start(&wanted.origin, entries);
        }

        if let Some(answer) = &mut self.answer {
            let outcome = match answer.try_recv() {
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
        self.answer = next.map(|(activity, uplink)| uplink.send_activity(activity));
    }

    fn save_progress(&mut self, round_at: Instant) {
        self.saved_at = round_at;
        let progress = self.follower.progress();
        if progress == self.saved {
            return;
        }

        // After a failure, the file is written again in a second.
        let json = serde_json::to_vec(&progress).expect("numbers and texts are valid JSON");
        match write_atomically(&self.followed_path(), &json, Durability::Cached) {
            Ok(()) => self.saved = progress,
            Err(error) => components().warn(COMPONENT, &self.describe(&error), LOSS_SHOWN),
        }
    }

    fn followed_path(&self) -> PathBuf {
        self.config.directory.join(FOLLOWED_FILE)
    }
}
