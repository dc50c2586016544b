//! Picks the events that belong in the journal. This code runs for every event, so it only copies
//! pointers. All texts are built on the thread of the journal.

use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::tz::TimeZone;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxSeededState;
use tiercel_agent_enrich::Hashes;
use tiercel_alert::{Alert, Priority, Text, Timestamp, TokenBucket};
use tiercel_detection::OutputContext;
use tiercel_detection::event::{Endpoint, Event, HashedFile, KindSet, L4Protocol, Process, kinds};
use tiercel_detection::field::{EventView, FieldId, FieldRef, Fields as _, Value};
use tiercel_proto::journal::is_secret_file;
use tiercel_proto::v1::OriginFields;

/// Limit for the memory of the events that wait for the thread of the journal, which takes them ten
/// times a second. About 10,000 events fit. Once half of the limit is used, only execs are queued.
const WAITING_BYTES_MAX: usize = 12 << 20;

/// Estimates of memory: for a process without its texts, and for each of its arguments and
/// environment variables.
const PROCESS_BYTES: usize = 1_000;
const ARGUMENT_BYTES: usize = 48;

/// Limit for the triggers that wait for the thread of the journal.
const TRIGGERS_MAX: usize = 256;

/// How many connections and files are remembered, so that a process repeating them adds no entries.
const REMEMBERED: usize = 4_096;

/// How many files the journal has hashed per second at most, and in a row. Executables and scripts
/// have separate limits, because a script must be hashed again for each run.
const HASHES_PER_SECOND: f64 = 5.0;
const HASHES_BURST: f64 = 500.0;

/// Connections to this port over UDP are left out, because the DNS answers say more.
const DNS_PORT: u16 = 53;

/// What a process did.
#[derive(Debug)]
pub(super) enum Action {
    Exec,
    /// With the status as wait(2) reports it.
    Exit(i32),
    /// With the domain that the process has resolved to the address.
    Connect(Endpoint, Option<Text>),
    Listen(Endpoint),
    Resolve(Text, Vec<IpAddr>),
    Write(String),
    ReadSecret(Text),
}

/// An event on its way into the journal.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) time: Timestamp,
    pub(super) process: Arc<Process>,
    pub(super) action: Action,
}

/// An alert, as far as it decides which activity is sent.
#[derive(Debug, Clone, PartialEq)]
pub struct Trigger {
    pub(super) origin: OriginFields,
    pub(super) rule: Text,
    /// A warning begins an incident. Other alerts only prolong one.
    pub(super) is_warning: bool,
    /// The first process of the tree of the alert's process.
    pub(super) tree_pid: u32,
    /// The start of that process, or else of the alert's process.
    pub(super) tree_started_at: Timestamp,
}

/// What waits for the thread of the journal.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub(super) observations: Vec<Observation>,
    /// An estimate of the memory of the observations.
    bytes: usize,
    pub(super) triggers: Vec<Trigger>,
    /// Observations for which the queue had no room.
    pub(super) overflowed: u64,
    /// Whether the kernel has dropped events.
    pub(super) has_drops: bool,
    pub(super) is_closed: bool,
}

/// The queue between detection and the journal. Its lock is never held while a file is used.
#[derive(Debug, Default)]
pub(super) struct Queue(Mutex<Waiting>);

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock()
    }

    pub(super) fn take(&self) -> Waiting {
        std::mem::take(&mut *self.lock())
    }

    pub(super) fn close(&self) {
        self.lock().is_closed = true;
    }

    pub(super) fn push(&self, observation: Observation) {
        let limit = if matches!(observation.action, Action::Exec) {
            WAITING_BYTES_MAX
        } else {
            WAITING_BYTES_MAX / 2
        };
        let process = &observation.process;
        let arguments = process.arguments.len() + process.environment.len();
        let bytes = PROCESS_BYTES + 3 * process.command_line.len() + arguments * ARGUMENT_BYTES;

        let mut waiting = self.lock();
        if waiting.bytes < limit {
            waiting.bytes += bytes;
            waiting.observations.push(observation);
        } else {
            waiting.overflowed += 1;
        }
    }
}

/// Passes events and alerts to the journal. No method blocks.
#[derive(Debug)]
pub struct Recorder {
    queue: Arc<Queue>,
    hashes: Arc<Hashes>,
    /// `EventView` requires a context, although no field that the recorder reads depends on it.
    context: OutputContext,
    /// The hashes of recent actions, each in the slot that its value selects.
    remembered: Box<[u64]>,
    /// Random, so that no program can choose two paths with the same hash.
    seed: usize,
    /// The limits for the files in [`HashedFile::ALL`].
    hash_limits: [TokenBucket; 2],
    dropped_events: u64,
}

impl Recorder {
    pub(super) fn new(queue: Arc<Queue>, hashes: Arc<Hashes>) -> Self {
        Self {
            queue,
            hashes,
            context: OutputContext::new("".into(), TimeZone::UTC),
            remembered: vec![0; REMEMBERED].into(),
            seed: rand::random::<u32>() as usize,
            hash_limits: [(); 2].map(|()| TokenBucket::new(HASHES_PER_SECOND, HASHES_BURST)),
            dropped_events: 0,
        }
    }

    /// Returns the types of events that the journal needs, whatever the rules are. Files are recorded
    /// only as far as the rules need them, because capturing all opens is expensive.
    pub fn required_kinds() -> KindSet {
        [
            kinds::EXECVE,
            kinds::PROCEXIT,
            kinds::CONNECT,
            kinds::LISTEN,
            kinds::DNS,
        ]
        .into_iter()
        .collect()
    }

    /// Records an event if it belongs in the journal.
    pub fn record(&mut self, event: &Event) {
        let Some(action) = self.action_of(event) else {
            return;
        };
        self.queue.push(Observation {
            time: event.time,
            process: Arc::clone(&event.process),
            action,
        });
    }

    /// Makes the journal send the activity of the origins of alerts. The uplink must have these alerts
    /// already, because the cluster refuses activity without an incident.
    pub fn follow(&self, triggers: Vec<Trigger>) {
        let waiting = &mut self.queue.lock().triggers;
        for trigger in triggers {
            let limit = if trigger.is_warning {
                TRIGGERS_MAX
            } else {
                TRIGGERS_MAX / 2
            };
            if waiting.len() < limit && !waiting.iter().any(|known| known.repeats(&trigger)) {
                waiting.push(trigger);
            }
        }
    }

    /// Leaves a gap if the kernel has dropped events since the previous call.
    pub fn update_drops(&mut self, dropped_since_start: u64) {
        if dropped_since_start > self.dropped_events {
            self.dropped_events = dropped_since_start;
            self.queue.lock().has_drops = true;
        }
    }

    fn action_of(&mut self, event: &Event) -> Option<Action> {
        let has_succeeded = event.result.is_none_or(|result| result >= 0);
        let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());

        match event.kind {
            kinds::EXECVE if has_succeeded => {
                self.request_hashes(event);
                Some(Action::Exec)
            }
            kinds::PROCEXIT => {
                let is_end_of_program =
                    event.thread_id == event.process.pid && event.process.exec_count > 0;
                let status = i32::try_from(event.result?).ok()?;
                is_end_of_program.then_some(Action::Exit(status))
            }
            kinds::CONNECT => {
                let server = socket?.server()?;

                // The C library connects to port 0 to find out which address it would use.
                let is_dns = server.port == DNS_PORT && socket?.protocol == L4Protocol::Udp;
                let is_news = server.port != 0
                    && !is_dns
                    && self.is_new(event, (server.address, server.port));
                is_news.then_some(Action::Connect(server, socket?.remote_name.clone()))
            }
            kinds::LISTEN if has_succeeded => {
                let local = socket?.local?;
                self.is_new(event, (local.address, local.port))
                    .then_some(Action::Listen(local))
            }
            kinds::DNS => {
                let answer = event.dns.as_deref()?;
                self.is_new(event, (&answer.name, &answer.addresses))
                    .then(|| Action::Resolve(answer.name.clone(), answer.addresses.clone()))
            }
            _ if has_succeeded => self.file_action_of(event),
            _ => None,
        }
    }

    fn file_action_of(&mut self, event: &Event) -> Option<Action> {
        // The path as the program has written it could hide the file behind a link or `/proc/self/root`.
        // The resolved path is the first alias of an opened file, and the last one of any other path.
        let given = EventView::new(event, &self.context);
        let resolved = if event.fd.is_some() {
            given.aliases().next()
        } else {
            given.aliases().last()
        };
        let view = resolved.unwrap_or(given);

        if let Some(Value::Text(path)) = view.value(&FieldRef::plain(FieldId::FsPathWritten)) {
            let is_news = !is_pseudo_file(&path)
                && remember(&mut self.remembered, self.seed, event, (true, &*path));
            return is_news.then(|| Action::Write(path.into_owned()));
        }

        let is_open = matches!(event.kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2);
        let fd = event.fd.as_ref().filter(|_| is_open)?;

        // The aliases name the file behind a link.
        let mut names = std::iter::once(&fd.name).chain(&fd.aliases);
        let secret = names.find(|name| is_secret_file(name))?;
        self.is_new(event, (false, &**secret))
            .then(|| Action::ReadSecret(secret.clone()))
    }

    fn is_new(&mut self, event: &Event, object: impl Hash) -> bool {
        remember(&mut self.remembered, self.seed, event, object)
    }

    /// Starts to hash the files of a new program at once, because an intruder may soon delete them.
    fn request_hashes(&mut self, event: &Event) {
        for (file, limit) in HashedFile::ALL.into_iter().zip(&mut self.hash_limits) {
            if self.hashes.cached(&event.process, file).is_none() && limit.take(event.time) {
                self.hashes.get(&event.process, &event.lineage, file);
            }
        }
    }
}

/// Remembers that the program of an event has used an object. Returns false if that is known already.
fn remember(slots: &mut [u64], seed: usize, event: &Event, object: impl Hash) -> bool {
    let run = (event.process.key, event.process.exec_count);
    let hash = FxSeededState::with_seed(seed).hash_one((run, object));

    let slot = usize::try_from(hash % REMEMBERED as u64).expect("a slot is a small number");
    std::mem::replace(&mut slots[slot], hash) != hash
}

/// Returns whether writing to a path leaves nothing behind, as with a pipe, a terminal or `/proc/self`.
fn is_pseudo_file(path: &str) -> bool {
    let is_device = path.starts_with("/dev/") && !path.starts_with("/dev/shm/");
    let is_of_process = path.starts_with("/proc/") && !path.starts_with("/proc/sys/");
    is_device || is_of_process || !path.starts_with('/') || path.starts_with("/sys/fs/cgroup/")
}

impl Trigger {
    /// Returns the triggers of the alerts about processes. The alerts must be masked already, because
    /// the cluster derives their origins from the masked fields.
    pub fn of_all(alerts: &[Alert]) -> Vec<Self> {
        let mut alerts = Vec::from_iter(alerts.iter().filter(|it| !it.processes.is_empty()));

        // Consecutive alerts of the same rule and process tree need only one trigger. This removes
        // most alerts of a flood.
        alerts.dedup_by(|one, other| {
            one.rule == other.rule && one.processes[0].tree == other.processes[0].tree
        });
        alerts.into_iter().map(Self::of).collect()
    }

    fn of(alert: &Alert) -> Self {
        let process = &alert.processes[0];

        // The tree is written as `PID:START`.
        let tree = process
            .tree
            .as_deref()
            .and_then(|tree| tree.split_once(':'));
        let tree_pid = tree.and_then(|(pid, _)| pid.parse().ok());
        let first = alert.processes.iter().find(|it| Some(it.pid) == tree_pid);

        Self {
            origin: OriginFields::of(alert),
            rule: alert.rule.clone(),
            is_warning: alert.priority.is_at_least(Priority::Warning),
            tree_pid: tree_pid.unwrap_or(process.pid),
            tree_started_at: first.unwrap_or(process).started_at,
        }
    }

    /// Returns whether both have the same origin and rule, so that one origin cannot fill the queue.
    fn repeats(&self, other: &Self) -> bool {
        self.rule == other.rule && self.origin == other.origin
    }
}
