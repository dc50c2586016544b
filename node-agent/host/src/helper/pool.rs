//! The workers that read files, and the limits for waiting for them.
//!
//! Overflow policy: a lookup that times out or exceeds a limit has no answer, and is counted. A
//! worker that is stuck is set aside until it answers. Meanwhile only lookups with the same name
//! and subject are rejected; all others get a new worker.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::lookup::{AnyLookup, Lookup};
use super::serve::Role;
use super::worker::{Supervisor, Worker};
use crate::health::{components, report_problem};
use crate::metrics::counter_with;
use crate::time_debt::TimeDebt;

/// Time after which a worker counts as stuck: a thousand times what a normal lookup takes.
const TIMEOUT: Duration = Duration::from_millis(250);

/// When this many workers are stuck in one kind of lookup, all lookups of that kind are rejected.
const STUCK_MAX: usize = 16;

/// A lookup that takes longer counts against the time budget. Only the time in the worker is
/// measured, not the wait for a CPU, because otherwise a busy machine would use up the budget.
const SLOW: Duration = Duration::from_millis(20);

/// A slow lookup adds this multiple of its duration to the debt, so slow lookups take at most a
/// third of the time.
const SLOW_FACTOR: u32 = 3;

/// Lookups are rejected while the debt is larger than this. It allows about two timeouts in a row.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// How long a lookup without an answer stays in the agent's health report. A problem must last
/// longer than this to raise an alert, so a single timeout raises none.
const LOSS_SHOWN: Duration = Duration::from_secs(10);

/// Time after which a supervisor that failed to start a worker is asked again. The machine may only
/// have been busy.
const RETRY: Duration = Duration::from_secs(20);

static POOL: Mutex<Pool> = Mutex::new(Pool {
    idle: Vec::new(),
    stuck: Vec::new(),
    debt: TimeDebt::NONE,
    failed_at: None,
});

static LOOKUPS: OnceLock<&[&dyn AnyLookup]> = OnceLock::new();

struct Pool {
    /// Workers that are ready: at most one for each thread that makes lookups.
    idle: Vec<Worker>,
    stuck: Vec<StuckWorker>,
    debt: TimeDebt,
    /// Set if the supervisor failed to start the newest worker, so that a thread took its place.
    failed_at: Option<Instant>,
}

/// A worker that did not answer in time, with the name and the subject of its lookup.
struct StuckWorker {
    name: &'static str,
    subject: u32,
    worker: Worker,
}

/// Lets workers run these lookups from now on. Must be called before the agent drops its
/// privileges.
pub fn start(lookups: &'static [&dyn AnyLookup]) -> std::io::Result<()> {
    LOOKUPS.get_or_init(|| lookups);
    Supervisor::start()
}

/// Starts a worker process, or a thread if the supervisor fails to start a process.
pub fn new_worker() -> Option<Worker> {
    let process = Worker::start(Role::Files);

    let failed_at = process.is_err().then(Instant::now);
    let failed_before = std::mem::replace(&mut pool().failed_at, failed_at);
    if failed_before.is_some() && process.is_ok() {
        // The supervisor works again, so the threads that replaced its workers are not needed.
        pool().idle.clear();
    }

    process
        .ok()
        .or_else(|| Worker::start_thread(LOOKUPS.get()?).ok())
}

/// Locks the pool, and removes the stuck workers that have since answered or exited.
fn pool() -> MutexGuard<'static, Pool> {
    let mut pool = POOL.lock();
    pool.stuck.retain(|stuck| stuck.worker.is_stuck());
    pool
}

impl Pool {
    /// Returns an idle worker. If it is time to try a failed supervisor again, the idle worker is
    /// dropped instead, so that the caller starts a new one.
    fn take_idle(&mut self) -> Option<Worker> {
        self.idle.pop().filter(|_| {
            self.failed_at
                .is_none_or(|failed_at| failed_at.elapsed() < RETRY)
        })
    }

    /// Returns whether a lookup may run, given the stuck workers and the time budget.
    fn admits(&self, name: &str, subject: u32) -> bool {
        let mut same_name = self.stuck.iter().filter(|stuck| stuck.name == name);
        same_name.clone().count() < STUCK_MAX
            && !same_name.any(|stuck| stuck.subject == subject)
            && self.debt.amount(Instant::now()) <= DEBT_MAX
    }

    /// Counts the duration of a lookup against the time budget, if the lookup was slow.
    fn charge(&mut self, took: Duration) {
        if took > SLOW {
            self.debt.add(took * SLOW_FACTOR, Instant::now());
        }
    }
}

/// The result of sending a request to a worker that is alive.
enum Attempt<A> {
    Answered {
        answer: A,
        took: Duration,
        worker: Worker,
    },
    TimedOut(Worker),
}

impl<Q: Serialize, A: DeserializeOwned> Lookup<Q, A> {
    /// Runs the lookup in a worker; returns `None` if there is no answer in time. `subject` must be
    /// equal for requests that would hang for the same reason, such as requests about one process
    /// or one mount namespace.
    pub fn call(&self, subject: u32, request: Q) -> Option<A> {
        // In a program that has not started the helper, the lookup runs on this thread.
        if LOOKUPS.get().is_none() {
            return Some((self.run)(request));
        }

        // A lookup is omitted if similar ones hang, or if slow lookups have used up the time
        // budget.
        let is_admitted = pool().admits(self.name, subject);
        let answer = is_admitted
            .then(|| self.call_worker(subject, &request))
            .flatten();

        if answer.is_none() {
            let description = "Lookups in /proc and in file systems that timed out or were omitted because others hang.";
            counter_with(
                "tiercel_agent_lookup_timeouts_total",
                description,
                &[("lookup", self.name)],
            )
            .increment(1);
            components().warn(
                "lookups",
                "lookups were too slow, so events can lack names",
                LOSS_SHOWN,
            );
        }
        answer
    }

    /// Sends the request to an idle or a new worker, and puts that worker back into the pool. A
    /// worker that has not answered in time is put among the stuck ones.
    fn call_worker(&self, subject: u32, request: &Q) -> Option<A> {
        // An idle worker may have been killed. Then a new worker gets the request.
        let idle = pool().take_idle();
        let attempt = idle
            .and_then(|worker| self.attempt(worker, request))
            .or_else(|| self.attempt(new_worker()?, request));

        // `charge` counts the time against the budget for slow lookups.
        let mut pool = pool();
        match attempt? {
            Attempt::Answered {
                answer,
                took,
                worker,
            } => {
                pool.charge(took);
                pool.idle.push(worker);
                Some(answer)
            }
            Attempt::TimedOut(worker) => {
                pool.charge(TIMEOUT);
                pool.stuck.push(StuckWorker {
                    name: self.name,
                    subject,
                    worker,
                });
                None
            }
        }
    }

    /// Sends the request to one worker; returns `None` if that worker is broken.
    fn attempt(&self, worker: Worker, request: &Q) -> Option<Attempt<A>> {
        match worker.call(self, request, TIMEOUT) {
            Ok((answer, took)) => Some(Attempt::Answered {
                answer,
                took,
                worker,
            }),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Some(Attempt::TimedOut(worker)),
            Err(_) => None,
        }
    }
}

/// Clears the debt of slow lookups. This is for callers whose lookups delay no event.
pub fn reset_budget() {
    pool().debt = TimeDebt::NONE;
}

/// Updates the component `lookups` in the agent's health report.
pub fn report_health() {
    let stuck_names: BTreeSet<_> = pool().stuck.iter().map(|stuck| stuck.name).collect();
    let stuck = Vec::from_iter(stuck_names).join(", ");
    let has_supervisor =
        Supervisor::get().is_some_and(Supervisor::is_running) && pool().failed_at.is_none();

    let problem = if stuck.is_empty() {
        (!has_supervisor).then(|| {
            "tiercel-helper does not answer, so getent cannot be used; restart the agent".to_owned()
        })
    } else {
        Some(format!(
            "a file system does not answer lookups ({stuck}), so events can lack names; check network and FUSE mounts"
        ))
    };
    report_problem("lookups", problem);
}
