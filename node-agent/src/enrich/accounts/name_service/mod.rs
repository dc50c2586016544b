//! Users and groups of the host that are not in its files: those of LDAP, SSSD, OS Login and other sources of NSS.
//!
//! A lookup can take seconds, so callers only read a cache. A thread fills it with the answers of `getent`.
//! Overflow policy: IDs above the limits stay without a name and are counted.

pub(in crate::enrich) mod getent;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use tiercel_detection::event::User;
use tracing::warn;

use super::files::AccountId;
use crate::health::report_problem;
use crate::helper::{Role, Worker};
use crate::metrics::counter_with;

/// Cached IDs: more than the people who use one host, at about 200 bytes each.
const ENTRIES_MAX: usize = 16_384;

/// IDs that wait for an answer: those of all processes at the start.
const REQUESTS_MAX: usize = 1_024;

/// How long a name is used before it is requested again, as by nscd.
const FOUND_LIFETIME: Duration = Duration::from_mins(10);

/// The same for an ID without a name.
const MISSING_LIFETIME: Duration = Duration::from_secs(20);

/// How often a failed lookup is repeated, to notice that the name service works again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

static INSTANCE: OnceLock<NameService> = OnceLock::new();

/// The name service of the host. There is one per process.
#[derive(Debug)]
pub struct NameService {
    entries: Mutex<FxHashMap<AccountId, Entry>>,
    requests: SyncSender<AccountId>,
    /// The number of IDs without a first answer.
    pending: AtomicUsize,
}

#[derive(Debug, Default)]
struct Entry {
    user: Option<Arc<User>>,
    has_answer: bool,
    /// `None` during a request.
    expires_at: Option<Instant>,
}

impl NameService {
    /// Starts the thread. A failure is logged: the agent then knows only the files of the host.
    pub fn start() {
        let (requests, requested) = sync_channel(REQUESTS_MAX);
        let service = INSTANCE.get_or_init(|| Self {
            entries: Mutex::default(),
            requests,
            pending: 0.into(),
        });
        let thread = std::thread::Builder::new().name("name-service".to_owned());
        if let Err(error) = thread.spawn(move || service.run(&requested)) {
            warn!(%error, "failed to start the name service: users that are not in /etc/passwd have no name");
        }
    }

    /// Returns the name service if it was started.
    pub fn get() -> Option<&'static Self> {
        INSTANCE.get()
    }

    /// Returns a cached account without blocking. Requests it if it is new or has expired.
    pub(in crate::enrich) fn find(&self, id: AccountId) -> Option<Arc<User>> {
        if matches!(id, AccountId::User(u32::MAX) | AccountId::Group(u32::MAX)) {
            return None;
        }
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(&id) {
            entry
                .expires_at
                .take_if(|at| *at <= Instant::now() && self.requests.try_send(id).is_ok());
            return entry.user.clone();
        }
        if self.requests.try_send(id).is_ok() {
            entries.insert(id, Entry::default());
            self.pending.fetch_add(1, Ordering::Relaxed);
        } else {
            count("dropped", 1);
        }
        None
    }

    /// Returns an account as [`Self::find`] does, but requests no new ID.
    pub(super) fn find_known(&self, id: AccountId) -> Option<Arc<User>> {
        let is_known = self.entries().contains_key(&id);
        is_known.then(|| self.find(id))?
    }

    /// Returns whether the first answer for this ID is pending.
    pub(in crate::enrich) fn is_pending(&self, id: AccountId) -> bool {
        self.entries()
            .get(&id)
            .is_some_and(|entry| !entry.has_answer)
    }

    /// Returns whether the first answer for any ID is pending.
    pub(in crate::enrich) fn has_pending(&self) -> bool {
        self.pending.load(Ordering::Relaxed) > 0
    }

    fn run(&self, requested: &Receiver<AccountId>) {
        let mut worker = Worker::start(Role::Names);
        let mut failed = None;
        while let Some(id) = match failed {
            Some(failed) => requested.recv_timeout(RETRY_INTERVAL).ok().or(Some(failed)),
            None => requested.recv().ok(),
        } {
            let answer = getent::look_up(&mut worker, id);
            failed = answer.is_err().then_some(id);
            report_problem(
                "name_service",
                answer
                    .as_ref()
                    .err()
                    .map(|error| format!("users can lack their names: {error}")),
            );
            count(
                answer.as_ref().map_or(
                    "failed",
                    |user| if user.is_some() { "found" } else { "unknown" },
                ),
                1,
            );
            self.store(id, answer.ok().flatten());
        }
    }

    /// Stores an answer. An earlier name stays if there is none, because `getent` reports an unreachable server that way.
    fn store(&self, id: AccountId, user: Option<User>) {
        let mut entries = self.entries();
        if entries.len() > ENTRIES_MAX {
            count(
                "evicted",
                entries
                    .extract_if(|_, entry| entry.expires_at.is_some())
                    .count(),
            );
        }
        let Some(entry) = entries.get_mut(&id) else {
            return;
        };
        self.pending
            .fetch_sub(usize::from(!entry.has_answer), Ordering::Relaxed);
        let expires_at = Some(
            Instant::now()
                + if user.is_some() {
                    FOUND_LIFETIME
                } else {
                    MISSING_LIFETIME
                },
        );
        *entry = Entry {
            user: user.map(Arc::new).or(entry.user.take()),
            has_answer: true,
            expires_at,
        };
    }

    fn entries(&self) -> MutexGuard<'_, FxHashMap<AccountId, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(result: &'static str, lookups: usize) {
    let description = "Lookups of users and groups in the name service of the host, by result.";
    counter_with(
        "tiercel_agent_name_lookups_total",
        description,
        &[("result", result)],
    )
    .increment(lookups as u64);
}
