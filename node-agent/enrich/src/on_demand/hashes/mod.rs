//! Hashes executables and scripts on demand.
//!
//! Hashing a file can take a second, so callers only read a cache. A miss queues a request, which a
//! small thread pool forwards to a worker process. Nothing is hashed until an alert, a rule or the
//! journal needs the hash.
//!
//! Overflow policy: a file is skipped if the queue is full, the CPU budget is exhausted or the file
//! is on a hung filesystem. Skipped files are counted.

pub(crate) mod file;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::health::{Check, components};
use tiercel_agent_host::helper::{self, Worker};
use tiercel_agent_host::metrics::counter_with;
use tiercel_agent_host::time_budget::TimeBudget;
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{HashedFile, Process, ProcessKey};

use self::file::{ExecutableId, FileHash, FileRequest, HASH_FILE, HashError};
use crate::parameters::pids_sharing_mounts;
use crate::recent::RecentMap;

/// Larger files aren't hashed. The largest common programs, such as browsers, are about this size.
const FILE_BYTES_MAX: u64 = 256 << 20;

const REQUESTS_MAX: usize = 1_024;

/// Each of the two caches has room for at least this many entries.
const CACHE_CAPACITY: usize = 2_048;

/// Multiple threads keep one large or hung file from blocking the rest.
const THREADS_MAX: usize = 3;

/// A worker that takes longer than this is considered stuck on a filesystem.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Hashing is suspended while this many workers are stuck.
const STUCK_WORKERS_MAX: usize = 8;

/// Workers exit after being idle this long, to free their memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait before retrying a file for the same process.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How long the health warning for a skipped file lasts. It's short enough that a single skipped
/// file doesn't raise an alert.
const HEALTH_WARNING_TTL: Duration = Duration::from_secs(10);

/// The time spent hashing a file is multiplied by this factor and charged to the CPU budget, which
/// limits sustained hashing to 25% of a core.
const COST_FACTOR: u32 = 4;

/// Limits journal hashing to 5% of a core.
const JOURNAL_COST_FACTOR: u32 = 20;

/// CPU budget limits. When usage exceeds the soft limit, only small files are hashed. When it
/// exceeds the hard limit, hashing stops.
const BUDGET_SOFT_LIMIT: Duration = Duration::from_secs(20);
const BUDGET_HARD_LIMIT: Duration = Duration::from_secs(40);
const SMALL_FILE_BYTES_MAX: u64 = 4 << 20;

/// The consumer of the hashes. The journal has its own caches, thread and budget so that routine
/// activity can't starve alerts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Purpose {
    #[default]
    Detection,
    Journal,
}

/// The result of a SHA-256 lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sha256 {
    /// The digest, in lowercase hex.
    Known(Text),
    Pending,
    /// The process has no such file, or the file could not be hashed.
    Missing,
}

/// Identifies a process's executable or script until the process's next exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ExecKey {
    process: ProcessKey,
    exec_count: u32,
    file: HashedFile,
}

/// Identifies one version of an executable, as reported by the kernel at exec time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ExecutableVersion {
    device: u64,
    inode: u64,
    generation: u32,
    changed_at: Timestamp,
}

#[derive(Debug)]
struct Request {
    exec_key: ExecKey,
    /// `None` for scripts and for processes that started before the agent.
    version: Option<ExecutableVersion>,
    /// Whether the executable is part of a container image and therefore immutable.
    is_in_image: bool,
    file: FileRequest,
}

/// The caches and the threads that fill them. The threads exit when this value is dropped.
#[derive(Debug)]
pub struct Hashes {
    state: Arc<Mutex<State>>,
    requests: Sender<Request>,
    receiver: Receiver<Request>,
}

#[derive(Debug, Default)]
struct State {
    purpose: Purpose,
    /// Each result and the time it was cached.
    by_exec: RecentMap<ExecKey, (Sha256, Instant), CACHE_CAPACITY>,
    /// Hashes shared by all processes that run the same executable.
    by_version: RecentMap<ExecutableVersion, Text, CACHE_CAPACITY>,
    threads: usize,
    /// The number of queued and in-flight requests.
    pending: usize,
    /// Workers that timed out, and the filesystems that they're stuck on.
    stuck_workers: Vec<(Worker, FilesystemId)>,
    budget: TimeBudget,
}

/// The best available identifier for a request's filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilesystemId {
    Device(u64),
    MountNamespace(u32),
}

impl Default for Hashes {
    fn default() -> Self {
        let (requests, receiver) = bounded(REQUESTS_MAX);
        Self {
            state: Arc::default(),
            requests,
            receiver,
        }
    }
}

impl Hashes {
    /// Creates the journal's instance. Files that it skips don't degrade the agent's health;
    /// journal searches report the missing hashes instead.
    pub fn for_journal() -> Self {
        let hashes = Self::default();
        hashes.state.lock().purpose = Purpose::Journal;
        hashes
    }

    /// Returns the hash of a process's executable or script without blocking. Queues a request on a
    /// cache miss.
    pub fn get(
        &self,
        process: &Arc<Process>,
        lineage: &[Arc<Process>],
        file: HashedFile,
    ) -> Sha256 {
        let Some((path, exec_key, version)) = identify(process, file) else {
            return Sha256::Missing;
        };

        let mut state = self.state.lock();
        if let Some(cached) = state.cached(exec_key, version) {
            return cached;
        }

        let executable = ExecutableId {
            inode: process.exe_inode,
            changed_ns: process.exe_changed_at.0,
        };
        let request = Request {
            exec_key,
            version,
            is_in_image: process.exe_lower_layer,
            file: FileRequest {
                mount_namespace: process.mount_namespace,
                process: (process.key.pid, process.key.started_boot_ns),
                credentials: Credentials::of(process),
                relatives: pids_sharing_mounts(process, lineage),
                path: path.to_string(),
                executable: (file == HashedFile::Executable).then_some(executable),
                bytes_max: FILE_BYTES_MAX,
            },
        };
        let hash = self.enqueue(request, &mut state);
        state
            .by_exec
            .insert(exec_key, (hash.clone(), Instant::now()));
        hash
    }

    /// Like [`Self::get`], but returns `None` on a cache miss instead of queuing a request.
    pub fn cached(&self, process: &Process, file: HashedFile) -> Option<Sha256> {
        let Some((_, exec_key, version)) = identify(process, file) else {
            return Some(Sha256::Missing);
        };
        self.state.lock().cached(exec_key, version)
    }

    /// Queues a request, spawning another thread if all are busy.
    fn enqueue(&self, request: Request, state: &mut State) -> Sha256 {
        let threads_max = match state.purpose {
            Purpose::Detection => THREADS_MAX,
            Purpose::Journal => 1,
        };
        if state.pending >= state.threads && state.threads < threads_max {
            let shared = Arc::clone(&self.state);
            let receiver = self.receiver.clone();
            let thread = std::thread::Builder::new().name("hashes".to_owned());
            let started = thread.spawn(move || serve(&shared, &receiver));
            state.threads += usize::from(started.is_ok());
        }

        if state.threads == 0 || self.requests.try_send(request).is_err() {
            return record_skipped("overloaded", state.purpose);
        }
        state.pending += 1;
        Sha256::Pending
    }
}

/// Returns the file's path and both cache keys, or `None` if the process has no such file.
fn identify(
    process: &Process,
    file: HashedFile,
) -> Option<(&Text, ExecKey, Option<ExecutableVersion>)> {
    let (path, version) = match (file, &process.script) {
        (HashedFile::Executable, _) if process.exe_inode != 0 => {
            (&process.exe_path, ExecutableVersion::for_process(process))
        }
        (HashedFile::Script, Some(script)) => (script, None),
        (HashedFile::Executable | HashedFile::Script, _) => return None,
    };
    let exec_key = ExecKey {
        process: process.key,
        exec_count: process.exec_count,
        file,
    };
    Some((path, exec_key, version))
}

impl ExecutableVersion {
    fn for_process(process: &Process) -> Option<Self> {
        (process.exe_device != 0).then_some(Self {
            device: process.exe_device,
            inode: process.exe_inode,
            generation: process.exe_generation,
            changed_at: process.exe_changed_at,
        })
    }
}

impl Request {
    fn filesystem(&self) -> FilesystemId {
        match self.version {
            Some(version) => FilesystemId::Device(version.device),
            None => FilesystemId::MountNamespace(self.file.mount_namespace),
        }
    }
}

impl State {
    fn cached(&mut self, exec_key: ExecKey, version: Option<ExecutableVersion>) -> Option<Sha256> {
        if let Some(digest) = version.and_then(|version| self.by_version.get(&version)) {
            return Some(Sha256::Known(digest.clone()));
        }
        let (hash, stored_at) = self.by_exec.get(&exec_key)?;
        let should_retry = *hash == Sha256::Missing && stored_at.elapsed() > RETRY_DELAY;
        (!should_retry).then(|| hash.clone())
    }

    /// Returns the current file size limit for a filesystem, or `None` if hashing is suspended.
    fn bytes_max(&mut self, filesystem: FilesystemId) -> Option<u64> {
        self.stuck_workers.retain(|(worker, _)| worker.is_stuck());
        if self.stuck_workers.len() >= STUCK_WORKERS_MAX
            || self
                .stuck_workers
                .iter()
                .any(|(_, stuck)| *stuck == filesystem)
        {
            return None;
        }

        // Scale the usage so that the journal gets the same burst as detection, despite its higher
        // cost factor.
        let usage = self.budget.debt(Instant::now()) * COST_FACTOR / self.cost_factor();
        if usage <= BUDGET_SOFT_LIMIT {
            Some(FILE_BYTES_MAX)
        } else {
            (usage <= BUDGET_HARD_LIMIT).then_some(SMALL_FILE_BYTES_MAX)
        }
    }

    fn cost_factor(&self) -> u32 {
        match self.purpose {
            Purpose::Detection => COST_FACTOR,
            Purpose::Journal => JOURNAL_COST_FACTOR,
        }
    }

    fn charge(&mut self, elapsed: Duration) {
        self.budget
            .charge(elapsed * self.cost_factor(), Instant::now());
    }
}

/// The main loop for each hashing thread.
fn serve(state: &Mutex<State>, receiver: &Receiver<Request>) {
    let mut worker = None;
    loop {
        match receiver.recv_timeout(IDLE_TIMEOUT) {
            Ok(request) => {
                let exec_key = request.exec_key;
                let hash = handle_request(request, state, &mut worker);

                let mut state = state.lock();
                state.pending -= 1;
                state.by_exec.insert(exec_key, (hash, Instant::now()));
            }
            Err(RecvTimeoutError::Timeout) => worker = None,
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Hashes the requested file. `idle_worker` holds this thread's worker between requests.
fn handle_request(
    mut request: Request,
    state: &Mutex<State>,
    idle_worker: &mut Option<Worker>,
) -> Sha256 {
    let purpose = state.lock().purpose;
    let skipped = |result| record_skipped(result, purpose);
    let unavailable = |result| record_unavailable(result, purpose);
    {
        // The executable may have been hashed for another process while this request was queued.
        let mut state = state.lock();
        if let Some(known @ Sha256::Known(_)) = state.cached(request.exec_key, request.version) {
            return known;
        }
        match state.bytes_max(request.filesystem()) {
            Some(bytes_max) => request.file.bytes_max = bytes_max,
            None => return skipped("overloaded"),
        }
    }

    let Some(worker) = idle_worker.take().or_else(helper::new_worker) else {
        return skipped("failed");
    };
    let (result, elapsed) = match worker.call(&HASH_FILE, &request.file, TIMEOUT) {
        Ok(response) => response,
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            state
                .lock()
                .stuck_workers
                .push((worker, request.filesystem()));
            return skipped("timed_out");
        }
        Err(_) => return skipped("failed"),
    };
    *idle_worker = Some(worker);

    let mut state = state.lock();
    state.charge(elapsed);
    match result {
        Ok(FileHash {
            digest,
            has_reliable_ctime,
        }) => {
            count_result("hashed", purpose);
            let digest = Text::from(digest);
            if let Some(version) = request.version
                && (has_reliable_ctime || request.is_in_image)
            {
                state.by_version.insert(version, digest.clone());
            }
            Sha256::Known(digest)
        }
        Err(HashError::TooLarge) if request.file.bytes_max < FILE_BYTES_MAX => {
            skipped("overloaded")
        }
        Err(HashError::TooLarge) => unavailable("too_large"),
        Err(HashError::Gone) => unavailable("gone"),
    }
}

/// Counts a file that can't be hashed for an expected reason.
fn record_unavailable(result: &'static str, purpose: Purpose) -> Sha256 {
    count_result(result, purpose);
    Sha256::Missing
}

/// Counts a file that the agent failed to hash and, for detection, raises a health warning.
fn record_skipped(result: &'static str, purpose: Purpose) -> Sha256 {
    let reason = "some files were not hashed due to overload or a hung filesystem; alerts may be missing \
         hashes, and hash-based rules may miss programs";
    if purpose == Purpose::Detection {
        components().warn(Check::Hashes, reason, HEALTH_WARNING_TTL);
    }
    record_unavailable(result, purpose)
}

fn count_result(result: &'static str, purpose: Purpose) {
    let name = match purpose {
        Purpose::Detection => "tiercel_agent_hashes_total",
        Purpose::Journal => "tiercel_agent_journal_hashes_total",
    };
    let description = "Hash requests for executables and scripts, by result.";
    counter_with(name, description, &[("result", result)]).increment(1);
}
