//! The workers that read files, and the limits for waiting for them.
//!
//! Overflow policy: a lookup that times out or exceeds a limit has no answer, and is counted. A worker that is stuck is set
//! aside until it answers. Meanwhile only the lookups of its kind and subject are refused; all others get a new worker.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AnyLookup, Lookup, Role, Supervisor, Worker};
use crate::health::{components, report_problem};
use crate::metrics::counter_with;

/// A thousand times what a lookup takes.
const TIMEOUT: Duration = Duration::from_millis(250);

/// Stuck workers of one kind of lookup, at which all lookups of that kind are refused.
const STUCK_MAX: usize = 16;

/// Longer lookups count against the budget. The wait for a CPU before and after does not, or a busy machine would use it up.
const SLOW: Duration = Duration::from_millis(20);

/// The budget: slow lookups take at most a third of the time, and about two timeouts in a row.
const SLOW_FACTOR: u32 = 3;
const DEBT_MAX: Duration = Duration::from_secs(1);

/// Shorter than an outage that raises an alert, so that a single timeout does not.
const LOSS_SHOWN: Duration = Duration::from_secs(10);

/// After this time the supervisor gets another chance, because the machine may only have been busy.
const RETRY: Duration = Duration::from_secs(20);

static POOL: Mutex<Pool> = Mutex::new(Pool {
    idle: Vec::new(),
    stuck: Vec::new(),
    paid_at: None,
    failed_at: None,
});

static LOOKUPS: OnceLock<&[&dyn AnyLookup]> = OnceLock::new();

struct Pool {
    /// At most one for each thread that makes lookups.
    idle: Vec<Worker>,
    /// With the name and the subject of their lookups.
    stuck: Vec<(&'static str, u32, Worker)>,
    /// When the slow lookups so far are within the budget.
    paid_at: Option<Instant>,
    /// When the supervisor has failed to start the newest worker, which is a thread instead.
    failed_at: Option<Instant>,
}

/// Lets workers run these lookups from now on. Must be called before the agent drops its privileges.
pub(crate) fn start(lookups: &'static [&dyn AnyLookup]) -> std::io::Result<()> {
    LOOKUPS.get_or_init(|| lookups);
    Supervisor::start()
}

fn new_worker() -> Option<Worker> {
    let process = Worker::start(Role::Files);
    let failed_before =
        std::mem::replace(&mut pool().failed_at, process.is_err().then(Instant::now));
    if failed_before.is_some() && process.is_ok() {
        pool().idle.clear();
    }
    process
        .ok()
        .or_else(|| Worker::start_thread(LOOKUPS.get()?).ok())
}

/// Returns the pool, without the workers that have come back.
fn pool() -> MutexGuard<'static, Pool> {
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    pool.stuck.retain(|(.., worker)| worker.is_stuck());
    pool
}

impl Pool {
    fn take_idle(&mut self) -> Option<Worker> {
        self.idle.pop().filter(|_| {
            self.failed_at
                .is_none_or(|failed_at| failed_at.elapsed() < RETRY)
        })
    }

    fn admits(&self, name: &str, subject: u32) -> bool {
        let mut stuck = self.stuck.iter().filter(|(stuck, ..)| *stuck == name);
        stuck.clone().count() < STUCK_MAX
            && !stuck.any(|(_, stuck, _)| *stuck == subject)
            && self
                .paid_at
                .is_none_or(|paid_at| paid_at <= Instant::now() + DEBT_MAX)
    }
}

impl<Q: Serialize, A: DeserializeOwned> Lookup<Q, A> {
    /// Returns `None` if there is no answer in time. `subject` is equal for requests that would hang for the same reason, such
    /// as those about one process or one mount namespace.
    pub(crate) fn call(&self, subject: u32, request: Q) -> Option<A> {
        if LOOKUPS.get().is_none() {
            return Some((self.run)(request));
        }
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

    fn call_worker(&self, subject: u32, request: &Q) -> Option<A> {
        let idle = pool().take_idle();
        // An idle worker may have been killed.
        let workers = idle
            .into_iter()
            .chain(std::iter::once_with(new_worker).flatten());
        let mut results = workers.map(|worker| (worker.call(self, request, TIMEOUT), worker));
        let result = results.find(|(answer, _)| {
            answer
                .as_ref()
                .err()
                .is_none_or(|error| error.kind() == ErrorKind::WouldBlock)
        });
        let (mut pool, now) = (pool(), Instant::now());
        let (answer, worker) = result?;
        let took = answer.as_ref().map_or(TIMEOUT, |(_, took)| *took);
        if took > SLOW {
            pool.paid_at =
                Some(pool.paid_at.map_or(now, |paid_at| paid_at.max(now)) + took * SLOW_FACTOR);
        }
        match answer {
            Ok(_) => pool.idle.push(worker),
            Err(_) => pool.stuck.push((self.name, subject, worker)),
        }
        Some(answer.ok()?.0)
    }
}

/// For callers that no event waits for.
pub(crate) fn reset_budget() {
    pool().paid_at = None;
}

/// Updates the component `lookups`.
pub(crate) fn report_health() {
    let stuck = Vec::from_iter(
        pool()
            .stuck
            .iter()
            .map(|(name, ..)| *name)
            .collect::<BTreeSet<_>>(),
    )
    .join(", ");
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
