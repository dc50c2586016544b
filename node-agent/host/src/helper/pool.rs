//! The pool of workers that run file lookups.
//!
//! A worker that times out is considered *stuck* until it responds. In the meantime, the pool
//! rejects lookups with the same name and *subject* (what is being looked up, such as a process or
//! mount namespace), and sends other lookups to a different worker. A time budget limits the total
//! time spent on slow lookups.
//!
//! Overflow policy: a lookup that times out or is rejected returns `None` and is counted in a
//! metric. On a saturated machine, a worker occasionally times out just waiting for a CPU, so only
//! lasting problems affect the `lookups` health check.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::thread::{CapabilitySet, capabilities};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::lookup::{AnyLookup, Lookup};
use super::serve::Role;
use super::worker::{Supervisor, Worker};
use crate::health::{Check, PROGRESS_TIMEOUT, components, report_problem};
use crate::metrics::counter_with;
use crate::time_budget::TimeBudget;

/// How long to wait before a worker is considered stuck. This is a thousand times longer than a
/// normal lookup.
const TIMEOUT: Duration = Duration::from_millis(250);

/// When this many workers are stuck in one kind of lookup, all lookups of that kind are rejected.
const STUCK_MAX: usize = 16;

/// Lookups slower than this count against the time budget. Only time spent in the worker is
/// measured, because scheduling delays would exhaust the budget on a busy machine.
const SLOW_THRESHOLD: Duration = Duration::from_millis(20);

/// Slow lookups are charged this multiple of their duration, which caps them at a third of
/// wall-clock time.
const SLOW_FACTOR: u32 = 3;

/// Lookups are rejected while the time budget is overdrawn by more than this. The limit allows
/// about two consecutive timeouts.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// Failed lookups belong to the same streak if they are at most this far apart.
const STREAK_GAP_MAX: Duration = Duration::from_secs(10);

/// A streak of failed lookups is reported once it has lasted this long, and for this long after it
/// ends.
const STREAK_REPORTED_AFTER: Duration = Duration::from_mins(1);

/// The delay before retrying a supervisor that failed to start a worker. A retry can succeed,
/// because the machine may just have been busy.
const RETRY_DELAY: Duration = Duration::from_secs(20);

static POOL: Mutex<Pool> = Mutex::new(Pool::EMPTY);

static LOOKUPS: OnceLock<&[&dyn AnyLookup]> = OnceLock::new();

struct Pool {
    /// Holds at most one worker per calling thread.
    idle: Vec<Worker>,
    stuck: Vec<StuckWorker>,
    budget: TimeBudget,
    /// The latest streak of lookups that timed out or were rejected.
    failures: Option<Streak>,
    /// Set if the supervisor failed to start the latest worker and the pool fell back to a thread.
    supervisor_failures: Option<Streak>,
    /// The latest worker, if it didn't start in time.
    late_worker: Option<Worker>,
    /// Workers keep the capabilities that the agent started with, so these are checked only once.
    capability_warning: Option<&'static str>,
}

/// A worker that timed out, with its lookup's name and subject.
struct StuckWorker {
    name: &'static str,
    subject: u32,
    worker: Worker,
    since: Instant,
}

/// When the first and the last of a series of failures happened.
#[derive(Debug, Clone, Copy)]
struct Streak {
    first: Instant,
    last: Instant,
}

impl Streak {
    fn extend_or_start(streak: Option<Self>, now: Instant) -> Self {
        let first = streak.map_or(now, |streak| streak.first);
        Self { first, last: now }
    }
}

/// Registers the lookups and starts the supervisor. Must be called before the agent drops
/// privileges.
pub fn start(lookups: &'static [&dyn AnyLookup]) -> std::io::Result<()> {
    pool().capability_warning = capability_warning();
    LOOKUPS.get_or_init(|| lookups);
    Supervisor::start()
}

/// Returns a warning if workers started by this process couldn't assume other users' credentials.
pub fn capability_warning() -> Option<&'static str> {
    let required = CapabilitySet::SETUID | CapabilitySet::SETGID;
    let is_granted = capabilities(None).is_ok_and(|sets| sets.permitted.contains(required));
    (!is_granted).then_some(
        "unprivileged users' scripts can't be hashed or collected; grant the SETUID and SETGID \
         capabilities",
    )
}

/// Starts a worker process, falling back to a thread if the supervisor fails.
pub fn new_worker() -> Option<Worker> {
    let late_worker = match Worker::request(Role::Files) {
        Ok(worker) => match worker.wait_until_ready() {
            Ok(()) => {
                pool().record_worker_start();
                return Some(worker);
            }
            Err(error) => (error.kind() == ErrorKind::WouldBlock).then_some(worker),
        },
        Err(_) => None,
    };

    pool().record_supervisor_failure(late_worker);
    Worker::start_thread(LOOKUPS.get()?).ok()
}

/// Locks the pool and removes stuck workers that have since responded or exited.
fn pool() -> MutexGuard<'static, Pool> {
    let mut pool = POOL.lock();
    pool.stuck.retain(|stuck| stuck.worker.is_stuck());
    pool
}

impl Pool {
    const EMPTY: Self = Self {
        idle: Vec::new(),
        stuck: Vec::new(),
        budget: TimeBudget::FULL,
        failures: None,
        supervisor_failures: None,
        late_worker: None,
        capability_warning: None,
    };

    /// Takes an idle worker. If a failed supervisor is due for a retry, drops the worker instead so
    /// that the caller starts a new one.
    fn take_idle(&mut self) -> Option<Worker> {
        self.idle.pop().filter(|_| {
            self.supervisor_failures
                .is_none_or(|failures| failures.last.elapsed() < RETRY_DELAY)
        })
    }

    fn record_worker_start(&mut self) {
        if self.supervisor_failures.take().is_some() {
            // The supervisor has recovered, so drop the fallback threads.
            self.idle.clear();
            self.late_worker = None;
        }
    }

    fn record_supervisor_failure(&mut self, late_worker: Option<Worker>) {
        let ongoing = self
            .supervisor_failures
            .filter(|_| !self.has_late_worker_started());
        self.supervisor_failures = Some(Streak::extend_or_start(ongoing, Instant::now()));
        self.late_worker = late_worker;
    }

    fn has_late_worker_started(&self) -> bool {
        self.late_worker
            .as_ref()
            .is_some_and(|worker| !worker.is_stuck())
    }

    /// Returns whether the supervisor is failing to start workers, as opposed to just being slow.
    fn is_supervisor_failing(&self) -> bool {
        let has_lasted = |failures: Streak| failures.first.elapsed() >= PROGRESS_TIMEOUT;
        self.supervisor_failures.is_some_and(has_lasted) && !self.has_late_worker_started()
    }

    /// Records a failed lookup, and returns whether its streak has lasted long enough to report.
    fn record_failure(&mut self, now: Instant) -> bool {
        let ongoing = self
            .failures
            .filter(|streak| now.saturating_duration_since(streak.last) <= STREAK_GAP_MAX);
        let streak = Streak::extend_or_start(ongoing, now);
        self.failures = Some(streak);
        now.saturating_duration_since(streak.first) >= STREAK_REPORTED_AFTER
    }

    /// Returns whether a lookup may run, given the stuck workers and the time budget.
    fn admits(&self, name: &str, subject: u32) -> bool {
        let mut same_name = self.stuck.iter().filter(|stuck| stuck.name == name);
        same_name.clone().count() < STUCK_MAX
            && !same_name.any(|stuck| stuck.subject == subject)
            && self.budget.debt(Instant::now()) <= DEBT_MAX
    }

    /// Charges a lookup to the time budget if it was slow.
    fn charge(&mut self, elapsed: Duration) {
        if elapsed > SLOW_THRESHOLD {
            self.budget.charge(elapsed * SLOW_FACTOR, Instant::now());
        }
    }
}

/// The result of sending a request to a live worker.
enum Attempt<Resp> {
    Completed {
        response: Resp,
        elapsed: Duration,
        worker: Worker,
    },
    TimedOut(Worker),
}

impl<Req: Serialize, Resp: DeserializeOwned> Lookup<Req, Resp> {
    /// Runs the lookup in a worker. Returns `None` if it times out or is rejected. Requests that
    /// would hang for the same reason, such as requests for the same process or mount namespace,
    /// must use the same `subject`.
    pub fn call(&self, subject: u32, request: Req) -> Option<Resp> {
        // Run on the calling thread if `start` was never called.
        if LOOKUPS.get().is_none() {
            return Some((self.run)(request));
        }

        // Skip the lookup if similar ones are stuck or the time budget is exhausted.
        let is_admitted = pool().admits(self.name, subject);
        let response = is_admitted
            .then(|| self.call_worker(subject, &request))
            .flatten();

        if response.is_none() {
            let description = "Filesystem and /proc lookups that timed out or were skipped because other \
                 lookups were stuck.";
            counter_with(
                "tiercel_agent_lookup_timeouts_total",
                description,
                &[("lookup", self.name)],
            )
            .increment(1);
            if pool().record_failure(Instant::now()) {
                let reason = "lookups keep timing out, so events may be missing names";
                components().warn(Check::Lookups, reason, STREAK_REPORTED_AFTER);
            }
        }
        response
    }

    /// Sends the request to an idle or new worker, then returns the worker to the pool. A worker
    /// that times out is marked as stuck.
    fn call_worker(&self, subject: u32, request: &Req) -> Option<Resp> {
        // The idle worker may have been killed, in which case we retry with a new one.
        let idle = pool().take_idle();
        let attempt = idle
            .and_then(|worker| self.attempt(worker, request))
            .or_else(|| self.attempt(new_worker()?, request));

        let mut pool = pool();
        match attempt? {
            Attempt::Completed {
                response,
                elapsed,
                worker,
            } => {
                pool.charge(elapsed);
                pool.idle.push(worker);
                Some(response)
            }
            Attempt::TimedOut(worker) => {
                pool.charge(TIMEOUT);
                pool.stuck.push(StuckWorker {
                    name: self.name,
                    subject,
                    worker,
                    since: Instant::now(),
                });
                None
            }
        }
    }

    /// Sends the request to one worker; returns `None` if that worker is broken.
    fn attempt(&self, worker: Worker, request: &Req) -> Option<Attempt<Resp>> {
        match worker.call(self, request, TIMEOUT) {
            Ok((response, elapsed)) => Some(Attempt::Completed {
                response,
                elapsed,
                worker,
            }),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Some(Attempt::TimedOut(worker)),
            Err(_) => None,
        }
    }
}

/// Resets the time budget. Use this for lookups that don't delay events, such as the initial
/// `/proc` scan.
pub fn reset_budget() {
    pool().budget = TimeBudget::FULL;
}

/// Updates the `lookups` health check.
pub fn report_health() {
    let hung_names: BTreeSet<_> = pool()
        .stuck
        .iter()
        .filter(|stuck| stuck.since.elapsed() >= PROGRESS_TIMEOUT)
        .map(|stuck| stuck.name)
        .collect();
    let hung = Vec::from_iter(hung_names).join(", ");

    let has_supervisor =
        Supervisor::get().is_some_and(Supervisor::is_running) && !pool().is_supervisor_failing();

    let problem = if !hung.is_empty() {
        Some(format!(
            "a filesystem is not responding to lookups ({hung}), so events may be missing names; \
             check network and FUSE mounts"
        ))
    } else if !has_supervisor {
        Some("tiercel-helper is not responding, so getent is unavailable; restart the agent".into())
    } else {
        pool().capability_warning.map(str::to_owned)
    };
    report_problem(Check::Lookups, problem);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails a lookup at each of the given seconds, and returns the first one that is reported.
    fn first_reported(seconds: impl IntoIterator<Item = u64>) -> Option<u64> {
        let start = Instant::now();
        let mut pool = Pool::EMPTY;
        seconds
            .into_iter()
            .find(|&second| pool.record_failure(start + Duration::from_secs(second)))
    }

    #[test]
    fn only_lasting_failures_are_reported() {
        assert_eq!(first_reported((0..3600).step_by(11)), None);
        assert_eq!(first_reported((0..50).chain(70..120)), None);
        assert_eq!(first_reported((0..3600).step_by(10)), Some(60));
    }
}
