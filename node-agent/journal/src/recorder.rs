//! Selects the events that belong in the journal. This is on the hot path, so it copies as little
//! as possible and leaves building the entries to the journal thread.

use std::borrow::Cow;
use std::hash::{BuildHasher as _, Hash};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use jiff::tz::TimeZone;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::{FxHashMap, FxSeededState};
use tiercel_agent_enrich::{Enricher, Hashes};
use tiercel_alert::{Alert, Priority, Text, Timestamp, TokenBucket};
use tiercel_detection::OutputContext;
use tiercel_detection::event::{
    Event, FdKind, HashedFile, KindSet, L4Protocol, LINEAGE_DEPTH_MAX, NEW_NAME_KINDS,
    ParameterValue, Process, ProcessKey, kinds,
};
use tiercel_detection::field::{EventView, FieldId, FieldRef, Fields as _, Value};
use tiercel_linux::Persistence;
use tiercel_proto::journal::is_secret_file;
use tiercel_proto::v1::lineage_facts::Event as LineageEvent;
use tiercel_proto::v1::{JournalEntry, OriginFields};

use super::facts::{is_hook, is_passive_socket, role};
use super::observation::{Action, Observation};
use super::root;
use super::temporary_files::TemporaryFiles;

/// The memory limit for the [`Queue`], enough for about 10,000 events. The journal thread drains it
/// ten times per second. Once the queue is half full, it accepts only execs and alerts.
const QUEUE_BYTES_MAX: usize = 12 << 20;

/// Estimated memory usage per process (excluding strings), per argument or environment
/// variable, and per file that [`TemporaryFiles`] held.
const PROCESS_BYTES: usize = 1_000;
const ARGUMENT_BYTES: usize = 48;
const HELD_FILE_BYTES: usize = 256;

/// How far entries can be out of order, which happens when events wait for container metadata.
pub(super) const REORDER_WINDOW_MICROS: u64 = 15_000_000;

/// The maximum number of queued [`Trigger`]s.
const TRIGGERS_MAX: usize = 256;

/// The size of the cache that deduplicates a process's repeated connections, DNS lookups and file
/// accesses.
const DEDUP_SLOTS: usize = 4_096;

/// The rate limit and burst for file hashing. Executables and scripts are limited separately
/// because scripts must be rehashed on every run.
const HASHES_PER_SECOND: f64 = 5.0;
const HASHES_BURST: f64 = 500.0;

/// UDP connections to this port are skipped, because the DNS responses are more informative.
const DNS_PORT: u16 = 53;

/// A process's connections to a Unix socket are recorded once per interval.
const REQUEST_INTERVAL_NS: u64 = 60_000_000_000;

const FORK_LOOP_INTERVAL_NS: u64 = 250_000_000;

/// The cache of each service's oldest process is cleared at this size.
const SERVICES_MAX: usize = 256;

/// The maximum number of readers waiting for unwritten entries.
const READERS_MAX: usize = 16;

/// The parts of an alert that determine which journal entries are sent to the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Trigger {
    pub(super) origin: OriginFields,
    pub(super) rule: Text,
    /// Alerts with priority Warning or higher open an incident. Other alerts only extend one.
    pub(super) is_warning_or_higher: bool,
    pub(super) time: Timestamp,
    pub(super) pid: u32,
    pub(super) started_at: Timestamp,
}

/// Pending work for the journal thread.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) observations: Vec<Observation>,
    /// The estimated memory usage of `observations`.
    bytes: usize,
    pub(super) triggers: Vec<Trigger>,
    /// The number of observations dropped because the queue was full.
    pub(super) overflowed: u64,
    pub(super) has_kernel_drops: bool,
    /// Readers that need the entries that aren't on disk after this batch.
    pub(super) readers: Vec<SyncSender<Vec<JournalEntry>>>,
    pub(super) is_closed: bool,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.observations.is_empty()
            && self.triggers.is_empty()
            && self.readers.is_empty()
            && !self.has_kernel_drops
            && !self.is_closed
    }
}

/// The queue between detection and the journal. Its lock is never held during file I/O.
#[derive(Debug, Default)]
pub(super) struct Queue {
    batch: Mutex<Batch>,
    /// Locked before `batch`.
    temporary_files: Mutex<TemporaryFiles>,
    /// Parks while it waits. A condition variable could hand the lock to a stalled thread, which
    /// would block detection.
    journal_thread: OnceLock<Thread>,
}

impl Queue {
    /// Locks the queue to add work.
    fn lock_and_wake(&self) -> MutexGuard<'_, Batch> {
        let batch = self.batch.lock();
        if batch.is_empty()
            && let Some(thread) = self.journal_thread.get()
        {
            thread.unpark();
        }
        batch
    }

    /// Waits for up to `timeout`, and returns whether there is work.
    pub(super) fn wait_for_work(&self, timeout: Duration) -> bool {
        self.journal_thread.get_or_init(thread::current);
        if self.batch.lock().is_empty() {
            thread::park_timeout(timeout);
        }
        !self.batch.lock().is_empty()
    }

    pub(super) fn take(&self) -> Batch {
        std::mem::take(&mut *self.batch.lock())
    }

    pub(super) fn flush_temporary_files(&self) {
        let mut temporary_files = self.temporary_files.lock();
        let observations = temporary_files.flush();
        if observations.is_empty() {
            return;
        }

        // These share a few processes, so they are much smaller than `push` assumes.
        let mut batch = self.lock_and_wake();
        if batch.bytes < QUEUE_BYTES_MAX / 2 {
            batch.bytes += observations.len() * HELD_FILE_BYTES;
            batch.observations.extend(observations);
        } else {
            batch.overflowed += observations.len() as u64;
        }
    }

    pub(super) fn close(&self) {
        self.flush_temporary_files();
        self.lock_and_wake().is_closed = true;
    }

    pub(super) fn request_unwritten(&self) -> Receiver<Vec<JournalEntry>> {
        self.flush_temporary_files();
        let (sender, receiver) = mpsc::sync_channel(1);
        let mut batch = self.lock_and_wake();
        if batch.readers.len() < READERS_MAX {
            batch.readers.push(sender);
        }
        receiver
    }

    pub(super) fn push(&self, observation: Observation) {
        let limit = if matches!(
            observation.action,
            Action::Exec { .. } | Action::Alert { .. }
        ) {
            QUEUE_BYTES_MAX
        } else {
            QUEUE_BYTES_MAX / 2
        };
        let process = &observation.process;
        let arguments = process.arguments.len() + process.environment.len();
        let bytes = PROCESS_BYTES + 3 * process.command_line.len() + arguments * ARGUMENT_BYTES;

        let mut batch = self.lock_and_wake();
        if batch.bytes < limit {
            batch.bytes += bytes;
            batch.observations.push(observation);
        } else {
            batch.overflowed += 1;
        }
    }
}

/// Passes events and alerts to the journal. Never blocks on file I/O.
#[derive(Debug)]
pub struct Recorder {
    queue: Arc<Queue>,
    hashes: Arc<Hashes>,
    /// Required by `EventView`, but not used by any field that the recorder reads.
    context: OutputContext,
    /// A direct-mapped cache of recent action hashes.
    recent: Box<[u64]>,
    /// Randomized so that a program can't craft colliding paths.
    seed: usize,
    /// One rate limiter per element of [`HashedFile::ALL`].
    hash_limits: [TokenBucket; 2],
    dropped_events: u64,
    oldest_by_service: FxHashMap<Text, ProcessKey>,
}

impl Recorder {
    pub(super) fn new(queue: Arc<Queue>, hashes: Arc<Hashes>) -> Self {
        Self {
            queue,
            hashes,
            context: OutputContext::new("".into(), TimeZone::UTC),
            recent: vec![0; DEDUP_SLOTS].into(),
            seed: rand::random::<u32>() as usize,
            hash_limits: [(); 2].map(|()| TokenBucket::new(HASHES_PER_SECOND, HASHES_BURST)),
            dropped_events: 0,
            oldest_by_service: FxHashMap::default(),
        }
    }

    /// Returns the event types that the journal needs regardless of the rules. Reads are
    /// recorded only when the rules already capture them, because capturing every open is expensive.
    pub fn required_kinds() -> KindSet {
        [
            kinds::EXECVE,
            kinds::PROCEXIT,
            kinds::CONNECT,
            kinds::UPLOAD,
            kinds::LISTEN,
            kinds::DNS,
            kinds::OPEN,
            kinds::OPENAT,
            kinds::OPENAT2,
            kinds::CREAT,
            kinds::SYMLINK,
            kinds::SYMLINKAT,
            kinds::UNLINK,
            kinds::UNLINKAT,
            kinds::MMAP,
        ]
        .into_iter()
        .chain(NEW_NAME_KINDS)
        .collect()
    }

    /// Records an event if it belongs in the journal.
    pub fn record(&mut self, event: &Event) {
        if let Some(action) = self.action_for(event) {
            self.push(event.time, &event.process, action);
        }
    }

    /// Records the held temporary files, because a process loaded a library that may be among them.
    pub fn record_library(&self) {
        self.queue.flush_temporary_files();
    }

    /// Records that a process existed, and its ancestry.
    pub fn record_process(&self, process: &Arc<Process>, time: Timestamp) {
        self.push(time, process, Action::Fork);
    }

    /// Records a process's ancestry, which would otherwise be lost.
    pub fn record_fork(&mut self, process: &Arc<Process>, time: Timestamp) {
        // A tracer recognizes a fork loop from a sample of its processes.
        let origin = process.origin.as_ref().map(Arc::as_ptr);
        let sample = (origin, process.user.id, time.0 / FORK_LOOP_INTERVAL_NS);
        if process.fork_chain.len() < LINEAGE_DEPTH_MAX
            || insert_key(&mut self.recent, self.seed, sample)
        {
            self.record_process(process, time);
        }
    }

    /// Records where an alerting process's lineage begins, while its ancestors are still known.
    pub fn record_alert(&mut self, alert: &Alert, process: &Arc<Process>, enricher: &Enricher) {
        // A long-running process can be part of several incidents, and each needs its own entry.
        let interval = alert.time.0 / (REORDER_WINDOW_MICROS * 1_000);
        if !insert_recent(
            &mut self.recent,
            self.seed,
            process,
            (&alert.rule, interval),
        ) {
            return;
        }

        self.queue.temporary_files.lock().exempt(process);
        self.queue.flush_temporary_files();

        let root = root::find(
            process,
            |key| enricher.process(key),
            |name| self.oldest_in_service(name, enricher),
        );
        let rule = alert.rule.clone();
        self.push(alert.time, process, Action::Alert { rule, root });
    }

    fn oldest_in_service(&mut self, name: &str, enricher: &Enricher) -> Option<ProcessKey> {
        let cached = self.oldest_by_service.get(name).copied();
        if cached.is_some_and(|key| enricher.is_running(key)) {
            return cached;
        }
        if self.oldest_by_service.len() >= SERVICES_MAX {
            self.oldest_by_service.clear();
        }

        let oldest = root::oldest_in_service(name, enricher.processes())?;
        self.oldest_by_service.insert(name.into(), oldest);
        Some(oldest)
    }

    fn push(&self, time: Timestamp, process: &Arc<Process>, action: Action) {
        self.queue.push(Observation {
            time,
            process: Arc::clone(process),
            action,
        });
    }

    /// Starts sending activity for the triggers' origins. The alerts must already have been passed
    /// to the uplink, because the cluster rejects activity that has no incident.
    pub fn follow(&self, triggers: Vec<Trigger>) {
        let queue = &mut self.queue.lock_and_wake().triggers;
        for trigger in triggers {
            let limit = if trigger.is_warning_or_higher {
                TRIGGERS_MAX
            } else {
                TRIGGERS_MAX / 2
            };
            if queue.len() < limit && !queue.iter().any(|queued| queued.is_duplicate_of(&trigger)) {
                queue.push(trigger);
            }
        }
    }

    /// Records a gap in the journal if the kernel has dropped events since the previous call.
    pub fn update_drops(&mut self, dropped_since_start: u64) {
        if dropped_since_start > self.dropped_events {
            self.dropped_events = dropped_since_start;
            self.queue.lock_and_wake().has_kernel_drops = true;
        }
    }

    fn action_for(&mut self, event: &Event) -> Option<Action> {
        let succeeded = event.result.is_none_or(|result| result >= 0);
        let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());

        match event.kind {
            kinds::EXECVE if succeeded => {
                self.request_hashes(event);
                if self.may_run_temporary_file(&event.process) {
                    self.queue.flush_temporary_files();
                }
                let parent = event.lineage.first().map(|parent| role(parent));
                Some(Action::Exec {
                    parent: parent.unwrap_or_default(),
                })
            }
            kinds::PROCEXIT => {
                let is_program_exit =
                    event.thread_id == event.process.pid && event.process.exec_count > 0;
                let status = i32::try_from(event.result?).ok()?;
                is_program_exit.then_some(Action::Exit(status))
            }
            kinds::CONNECT | kinds::LISTEN if socket.is_none() && succeeded => {
                self.unix_action_for(event)
            }
            kinds::CONNECT => {
                let server = socket?.server()?;

                // Port 0 is skipped because libc connects to it only to find out which source
                // address would be used.
                let is_dns = server.port == DNS_PORT && socket?.protocol == L4Protocol::Udp;
                let should_record = server.port != 0
                    && !is_dns
                    && self.is_new(event, (server.address, server.port));
                should_record.then_some(Action::Connect {
                    client: socket?.local,
                    server,
                    domain: socket?.remote_name.clone(),
                })
            }
            kinds::UPLOAD => {
                let ParameterValue::Unsigned(bytes) = event.parameters.first()?.value else {
                    return None;
                };
                Some(Action::Upload(socket?.server()?, bytes))
            }
            kinds::LISTEN if succeeded => {
                let local = socket?.local?;
                self.is_new(event, (local.address, local.port))
                    .then_some(Action::Listen(local))
            }
            kinds::DNS => {
                let response = event.dns.as_deref()?;
                self.is_new(event, (&response.name, &response.addresses))
                    .then(|| Action::Resolve(response.name.clone(), response.addresses.clone()))
            }
            _ if succeeded => self.file_action_for(event),
            _ => None,
        }
    }

    /// A script's path may be relative or lead through a link, so any script counts.
    fn may_run_temporary_file(&self, process: &Process) -> bool {
        let temporary_files = self.queue.temporary_files.lock();
        !process.is_installed
            || process.script.is_some()
            || temporary_files.is_held(process, &process.exe_path)
    }

    fn unix_action_for(&mut self, event: &Event) -> Option<Action> {
        // The name has the form `POINTER->POINTER PATH`. An alias has the path that the server bound.
        let fd = event
            .fd
            .as_ref()
            .filter(|fd| fd.kind == Some(FdKind::Unix))?;
        let (_, path) = fd.aliases.last().unwrap_or(&fd.name).split_once(' ')?;
        let usage = if event.kind == kinds::LISTEN {
            LineageEvent::Serve
        } else {
            LineageEvent::Request
        };

        let interval = event.time.0 / REQUEST_INTERVAL_NS;
        let should_record = !is_passive_socket(path) && self.is_new(event, (usage, path, interval));
        should_record.then(|| Action::UseUnixSocket(usage, path.to_owned()))
    }

    fn file_action_for(&mut self, event: &Event) -> Option<Action> {
        // The path that the program passed could hide the file behind a link or `/proc/self/root`.
        // The resolved path is the first alias for an opened file, and the last alias otherwise.
        let raw = EventView::new(event, &self.context);
        let resolved = if event.fd.is_some() {
            raw.aliases().next()
        } else {
            raw.aliases().last()
        };
        let view = resolved.unwrap_or(raw);

        if matches!(event.kind, kinds::UNLINK | kinds::UNLINKAT)
            && let Some(Value::Text(path)) = view.value(&FieldRef::plain(FieldId::FsPathRemoved))
        {
            let mut temporary_files = self.queue.temporary_files.lock();
            temporary_files.mark_unlinked(&event.process, &path);
        }

        if is_exchange(event)
            && let Some(Value::Text(path)) = view.value(&FieldRef::plain(FieldId::FsPathRemoved))
        {
            let action = Action::Write {
                path: path.into_owned(),
                created_inode: 0,
            };
            self.push(event.time, &event.process, action);
        }

        if let Some(Value::Text(path)) = view.value(&FieldRef::plain(FieldId::FsPathWritten)) {
            if is_pseudo_file(&path) {
                return None;
            }

            // A new directory is empty, unlike one that was moved into place.
            let is_mkdir = matches!(event.kind, kinds::MKDIR | kinds::MKDIRAT);
            if is_mkdir && Persistence::from_path(&path) == Some(Persistence::Directory) {
                return None;
            }

            let path = name_on_node(event).map_or(path, |name| Cow::Borrowed(&**name));

            let is_created = raw.value(&FieldRef::plain(FieldId::EvtIsOpenCreate));
            let created = event
                .fd
                .as_ref()
                .filter(|_| is_created == Some(Value::Bool(true)));
            let is_hook = is_hook(&path);
            if created.is_some() && !is_hook && self.hold(event, &path) {
                return None;
            }

            // A server may have last written a hook long before it was taken over.
            let is_new = is_hook
                || insert_recent(&mut self.recent, self.seed, &event.process, (true, &*path));
            return is_new.then(|| Action::Write {
                path: path.into_owned(),
                created_inode: created.map_or(0, |fd| fd.inode),
            });
        }

        let is_open = matches!(event.kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2);
        let fd = event.fd.as_ref().filter(|_| is_open)?;

        // Check the aliases too, in case the file was opened through a link.
        let mut names = std::iter::once(&fd.name).chain(&fd.aliases);
        let secret = names.find(|name| is_secret_file(name))?;
        self.is_new(event, (false, &**secret))
            .then(|| Action::ReadSecret(name_on_node(event).unwrap_or(secret).clone()))
    }

    fn hold(&self, event: &Event, path: &str) -> bool {
        if self.queue.temporary_files.lock().is_full() {
            self.queue.flush_temporary_files();
        }
        self.queue.temporary_files.lock().hold(event, path)
    }

    fn is_new(&mut self, event: &Event, object: impl Hash) -> bool {
        insert_recent(&mut self.recent, self.seed, &event.process, object)
    }

    /// Starts hashing a new program's executable and script immediately, before an attacker can
    /// delete them.
    fn request_hashes(&mut self, event: &Event) {
        for (file, limit) in HashedFile::ALL.into_iter().zip(&mut self.hash_limits) {
            if self.hashes.cached(&event.process, file).is_none() && limit.take(event.time) {
                self.hashes.get(&event.process, &event.lineage, file);
            }
        }
    }
}

/// Returns whether a rename swapped two files, and so changed both paths.
fn is_exchange(event: &Event) -> bool {
    const RENAME_EXCHANGE: u64 = 2;

    let mut values = event.parameters.iter().map(|parameter| &parameter.value);
    event.kind == kinds::RENAMEAT2
        && values.any(|value| matches!(value, ParameterValue::Flags(flags, _) if flags & RENAME_EXCHANGE != 0))
}

/// If a container opened one of the node's files, returns the name from which its location follows.
fn name_on_node(event: &Event) -> Option<&Text> {
    let name = event.fd.as_ref()?.resolved_name.as_ref();
    name.filter(|name| event.process.node_path(name).is_some())
}

/// Records that a process's program accessed `object`. Returns `false` if the access was already
/// recorded.
fn insert_recent(slots: &mut [u64], seed: usize, process: &Process, object: impl Hash) -> bool {
    insert_key(slots, seed, (process.key, process.exec_count, object))
}

fn insert_key(slots: &mut [u64], seed: usize, key: impl Hash) -> bool {
    let hash = FxSeededState::with_seed(seed).hash_one(key);

    let slot = usize::try_from(hash % DEDUP_SLOTS as u64).expect("slot index should fit in usize");
    std::mem::replace(&mut slots[slot], hash) != hash
}

/// Returns whether a path names something other than a stored file, such as a pipe, a device or an
/// entry in `/proc/self`. Paths in `/proc/sys` are treated as stored files.
fn is_pseudo_file(path: &str) -> bool {
    let is_device = path.starts_with("/dev/") && !path.starts_with("/dev/shm/");
    let is_process_file = path.starts_with("/proc/") && !path.starts_with("/proc/sys/");
    is_device || is_process_file || !path.starts_with('/') || path.starts_with("/sys/fs/cgroup/")
}

impl Trigger {
    /// Returns triggers for the alerts that have a process. Secrets in the alerts must already be
    /// masked, because the cluster derives origins from the masked fields.
    pub fn from_alerts(alerts: &[Alert]) -> Vec<Self> {
        let mut alerts = Vec::from_iter(alerts.iter().filter(|alert| !alert.processes.is_empty()));

        // Consecutive alerts from the same rule and process tree need only one trigger. This
        // eliminates most of an alert flood.
        alerts.dedup_by(|a, b| a.rule == b.rule && a.processes[0].tree == b.processes[0].tree);
        alerts.into_iter().map(Self::from_alert).collect()
    }

    fn from_alert(alert: &Alert) -> Self {
        let process = &alert.processes[0];
        Self {
            origin: OriginFields::from_alert(alert),
            rule: alert.rule.clone(),
            is_warning_or_higher: alert.priority.is_at_least(Priority::Warning),
            time: alert.time,
            pid: process.pid,
            started_at: process.started_at,
        }
    }

    /// Triggers are deduplicated by origin and rule so that one origin can't fill the queue.
    fn is_duplicate_of(&self, other: &Self) -> bool {
        self.rule == other.rule && self.origin == other.origin
    }
}
