//! The hashes of executables and scripts.
//!
//! Hashing a file can take a second, so callers only read a cache. A miss starts a request, which
//! one of a few threads passes to a worker. Nothing is hashed until an alert, a rule or the
//! journal needs it.
//!
//! Overflow policy: a file stays without a hash if the queue is full, if hashing has taken too much
//! time recently, or if its file system hangs. Each such file is counted.

pub(crate) mod file;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use tiercel_agent_host::health::components;
use tiercel_agent_host::helper::{self, Worker};
use tiercel_agent_host::metrics::counter_with;
use tiercel_agent_host::time_debt::TimeDebt;
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{HashedFile, Process, ProcessKey};

use self::file::{Executable, FileHash, FileRequest, SHA256_OF, Unhashed};
use crate::parameters::with_same_mounts;
use crate::recent::RecentMap;

/// Larger files are not hashed. The largest usual programs, such as browsers, have about this size.
const FILE_BYTES_MAX: u64 = 256 << 20;

const REQUESTS_MAX: usize = 1_024;

/// The entries that each of the two caches keeps at least.
const HASHES_KEPT: usize = 2_048;

/// With several threads, a large or hanging file does not delay the others.
const THREADS_MAX: usize = 3;

/// Time after which a worker counts as stuck in a file system.
const TIMEOUT: Duration = Duration::from_secs(10);

/// While this many workers are stuck, nothing is hashed.
const STUCK_MAX: usize = 8;

/// Time without a request after which a worker exits, so that an idle agent needs no memory for it.
const IDLE: Duration = Duration::from_secs(60);

/// Time after which a file without a hash is tried again for the same process.
const RETRY: Duration = Duration::from_secs(10);

/// How long a file that was not hashed stays in the agent's health report. A problem must last
/// longer than this to raise an alert, so a single such file raises none.
const LOSS_SHOWN: Duration = Duration::from_secs(10);

/// Each hash adds this multiple of its duration to the debt, so hashing takes at most a quarter of a
/// core in the long run.
const DEBT_FACTOR: u32 = 4;

/// The journal gets a twentieth of a core.
const JOURNAL_DEBT_FACTOR: u32 = 20;

/// While the debt exceeds `DEBT_OF_LARGE_FILES_MAX`, only small files are hashed. While it exceeds
/// `DEBT_MAX`, no file is hashed.
const DEBT_OF_LARGE_FILES_MAX: Duration = Duration::from_secs(20);
const DEBT_MAX: Duration = Duration::from_secs(40);
const SMALL_FILE_BYTES_MAX: u64 = 4 << 20;

/// Who needs the hashes. The journal has caches, a thread and a budget of its own, so that programs
/// without an alert cannot use up those of the alerts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Purpose {
    #[default]
    Detection,
    Journal,
}

/// What is known about the SHA-256 of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sha256 {
    /// Hexadecimal digits in lower case.
    Known(Text),
    Pending,
    /// The process has no such file, or the file could not be hashed.
    Missing,
}

/// A file of one process, until its next exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Run {
    process: ProcessKey,
    exec_count: u32,
    file: HashedFile,
}

/// One version of an executable, as the kernel has described it at an exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Version {
    device: u64,
    inode: u64,
    generation: u32,
    changed_at: Timestamp,
}

#[derive(Debug)]
struct Request {
    run: Run,
    /// `None` for a script, and for a process that started before the agent.
    version: Option<Version>,
    /// Whether the executable is a part of the image of a container, which nobody can change.
    is_in_image: bool,
    file: FileRequest,
}

/// The caches and the threads that fill them. The threads exit when this value is dropped.
#[derive(Debug)]
pub struct Hashes {
    state: Arc<Mutex<State>>,
    requests: Sender<Request>,
    requested: Receiver<Request>,
}

#[derive(Debug, Default)]
struct State {
    purpose: Purpose,
    /// Each hash with the time at which it was stored.
    runs: RecentMap<Run, (Sha256, Instant), HASHES_KEPT>,
    /// The hashes that hold for every process with the same executable.
    versions: RecentMap<Version, Text, HASHES_KEPT>,
    threads: usize,
    /// Requests that are in the queue or in progress.
    unanswered: usize,
    /// The workers that did not answer in time, each with the place of its file.
    stuck: Vec<(Worker, Place)>,
    debt: TimeDebt,
}

/// The file system of a request, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Device(u64),
    MountNamespace(u32),
}

impl Default for Hashes {
    fn default() -> Self {
        let (requests, requested) = bounded(REQUESTS_MAX);
        Self {
            state: Arc::default(),
            requests,
            requested,
        }
    }
}

impl Hashes {
    /// Creates the instance that hashes files for the journal. A file that this instance skips does
    /// not degrade the agent's health. Instead, a search of the journal reports that hashes are
    /// missing.
    pub fn for_journal() -> Self {
        let hashes = Self::default();
        hashes.state.lock().purpose = Purpose::Journal;
        hashes
    }

    /// Returns the hash of a file of a process without blocking, and requests it if it is unknown.
    /// `lineage` are the ancestors of the process.
    pub fn get(
        &self,
        process: &Arc<Process>,
        lineage: &[Arc<Process>],
        file: HashedFile,
    ) -> Sha256 {
        let Some((path, run, version)) = identify(process, file) else {
            return Sha256::Missing;
        };

        let mut state = self.state.lock();
        if let Some(cached) = state.cached(run, version) {
            return cached;
        }

        let executable = Executable {
            inode: process.exe_inode,
            changed_ns: process.exe_changed_at.0,
        };
        let request = Request {
            run,
            version,
            is_in_image: process.exe_lower_layer,
            file: FileRequest {
                mount_namespace: process.mount_namespace,
                process: (process.key.pid, process.key.started_boot_ns),
                relatives: with_same_mounts(process, lineage),
                path: path.to_string(),
                executable: (file == HashedFile::Executable).then_some(executable),
                bytes_max: FILE_BYTES_MAX,
            },
        };
        let hash = self.enqueue(request, &mut state);
        state.runs.insert(run, (hash.clone(), Instant::now()));
        hash
    }

    /// Like [`Self::get`], but returns `None` where that would request the hash.
    pub fn cached(&self, process: &Process, file: HashedFile) -> Option<Sha256> {
        let Some((_, run, version)) = identify(process, file) else {
            return Some(Sha256::Missing);
        };
        self.state.lock().cached(run, version)
    }

    /// Queues a request, and starts a further thread if all are busy.
    fn enqueue(&self, request: Request, state: &mut State) -> Sha256 {
        let threads_max = match state.purpose {
            Purpose::Detection => THREADS_MAX,
            Purpose::Journal => 1,
        };
        if state.unanswered >= state.threads && state.threads < threads_max {
            let shared = Arc::clone(&self.state);
            let requested = self.requested.clone();
            let thread = std::thread::Builder::new().name("hashes".to_owned());
            let started = thread.spawn(move || serve(&shared, &requested));
            state.threads += usize::from(started.is_ok());
        }

        if state.threads == 0 || self.requests.try_send(request).is_err() {
            return skipped("overloaded", state.purpose);
        }
        state.unanswered += 1;
        Sha256::Pending
    }
}

/// Returns the path of a file of a process and its keys in the two caches, if the process has the file.
fn identify(process: &Process, file: HashedFile) -> Option<(&Text, Run, Option<Version>)> {
    let (path, version) = match (file, &process.script) {
        (HashedFile::Executable, _) if process.exe_inode != 0 => {
            (&process.exe_path, Version::of(process))
        }
        (HashedFile::Script, Some(script)) => (script, None),
        (HashedFile::Executable | HashedFile::Script, _) => return None,
    };
    let run = Run {
        process: process.key,
        exec_count: process.exec_count,
        file,
    };
    Some((path, run, version))
}

impl Version {
    fn of(process: &Process) -> Option<Self> {
        (process.exe_device != 0).then_some(Self {
            device: process.exe_device,
            inode: process.exe_inode,
            generation: process.exe_generation,
            changed_at: process.exe_changed_at,
        })
    }
}

impl Request {
    fn place(&self) -> Place {
        match self.version {
            Some(version) => Place::Device(version.device),
            None => Place::MountNamespace(self.file.mount_namespace),
        }
    }
}

impl State {
    fn cached(&mut self, run: Run, version: Option<Version>) -> Option<Sha256> {
        if let Some(digits) = version.and_then(|version| self.versions.get(&version)) {
            return Some(Sha256::Known(digits.clone()));
        }
        let (hash, stored_at) = self.runs.get(&run)?;
        let is_due_again = *hash == Sha256::Missing && stored_at.elapsed() > RETRY;
        (!is_due_again).then(|| hash.clone())
    }

    /// Returns the size up to which a file in this place may be hashed now; `None` if none may.
    fn bytes_max(&mut self, place: Place) -> Option<u64> {
        self.stuck.retain(|(worker, _)| worker.is_stuck());
        if self.stuck.len() >= STUCK_MAX || self.stuck.iter().any(|(_, stuck)| *stuck == place) {
            return None;
        }

        // The journal pays its debt more slowly, but may hash as much in a row as detection.
        let debt = self.debt.amount(Instant::now()) * DEBT_FACTOR / self.debt_factor();
        if debt <= DEBT_OF_LARGE_FILES_MAX {
            Some(FILE_BYTES_MAX)
        } else {
            (debt <= DEBT_MAX).then_some(SMALL_FILE_BYTES_MAX)
        }
    }

    fn debt_factor(&self) -> u32 {
        match self.purpose {
            Purpose::Detection => DEBT_FACTOR,
            Purpose::Journal => JOURNAL_DEBT_FACTOR,
        }
    }

    fn charge(&mut self, took: Duration) {
        self.debt.add(took * self.debt_factor(), Instant::now());
    }
}

/// Answers one request after the other. This is the main function of each thread.
fn serve(state: &Mutex<State>, requested: &Receiver<Request>) {
    let mut worker = None;
    loop {
        match requested.recv_timeout(IDLE) {
            Ok(request) => {
                let run = request.run;
                let hash = answer(request, state, &mut worker);

                let mut state = state.lock();
                state.unanswered -= 1;
                state.runs.insert(run, (hash, Instant::now()));
            }
            Err(RecvTimeoutError::Timeout) => worker = None,
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Hashes the file of a request. `idle_worker` keeps the worker of this thread between requests.
fn answer(mut request: Request, state: &Mutex<State>, idle_worker: &mut Option<Worker>) -> Sha256 {
    let purpose = state.lock().purpose;
    let skipped = |result| skipped(result, purpose);
    let unavailable = |result| unavailable(result, purpose);
    {
        // Another process may have asked for the same executable while this request was waiting.
        let mut state = state.lock();
        if let Some(known @ Sha256::Known(_)) = state.cached(request.run, request.version) {
            return known;
        }
        match state.bytes_max(request.place()) {
            Some(bytes_max) => request.file.bytes_max = bytes_max,
            None => return skipped("overloaded"),
        }
    }

    let Some(worker) = idle_worker.take().or_else(helper::new_worker) else {
        return skipped("failed");
    };
    let (result, took) = match worker.call(&SHA256_OF, &request.file, TIMEOUT) {
        Ok(answered) => answered,
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            state.lock().stuck.push((worker, request.place()));
            return skipped("timed_out");
        }
        Err(_) => return skipped("failed"),
    };
    *idle_worker = Some(worker);

    let mut state = state.lock();
    state.charge(took);
    match result {
        Ok(FileHash {
            digits,
            keeps_change_time,
        }) => {
            count("hashed", purpose);
            let digits = Text::from(digits);
            if let Some(version) = request.version
                && (keeps_change_time || request.is_in_image)
            {
                state.versions.insert(version, digits.clone());
            }
            Sha256::Known(digits)
        }
        Err(Unhashed::TooLarge) if request.file.bytes_max < FILE_BYTES_MAX => skipped("overloaded"),
        Err(Unhashed::TooLarge) => unavailable("too_large"),
        Err(Unhashed::Gone) => unavailable("gone"),
    }
}

/// Counts a file that cannot be hashed, which is normal.
fn unavailable(result: &'static str, purpose: Purpose) -> Sha256 {
    count(result, purpose);
    Sha256::Missing
}

/// Counts a file that the agent has failed to hash, which shows in its health.
fn skipped(result: &'static str, purpose: Purpose) -> Sha256 {
    let reason = "files were not hashed, because there were too many or a file system hangs; alerts can \
        lack hashes, and rules about hashes can miss programs";
    if purpose == Purpose::Detection {
        components().warn("hashes", reason, LOSS_SHOWN);
    }
    unavailable(result, purpose)
}

fn count(result: &'static str, purpose: Purpose) {
    let name = match purpose {
        Purpose::Detection => "tiercel_agent_hashes_total",
        Purpose::Journal => "tiercel_agent_journal_hashes_total",
    };
    let description = "Executables and scripts that were to be hashed, by result.";
    counter_with(name, description, &[("result", result)]).increment(1);
}
