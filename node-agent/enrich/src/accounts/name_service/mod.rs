//! Users and groups of the host that are not in its files: those of LDAP, SSSD, OS Login and other
//! sources of NSS.
//!
//! A lookup can take seconds, so callers only read a cache. A thread fills it with the answers of
//! `getent`. Overflow policy: IDs above the limits stay without a name and are counted.

pub(crate) mod getent;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tiercel_agent_host::health::report_problem;
use tiercel_agent_host::helper::{Role, Worker};
use tiercel_agent_host::metrics::counter_with;
use tiercel_detection::event::User;
use tracing::warn;

use super::files::AccountId;

/// Cached IDs: more than the people who use one host, at about 200 bytes each.
const ENTRIES_MAX: usize = 16_384;

/// Limit of IDs that wait for an answer. It is enough for all processes that run at the start.
const REQUESTS_MAX: usize = 1_024;

/// How long a name is used before it is requested again, as by nscd.
const FOUND_LIFETIME: Duration = Duration::from_mins(10);

/// How long an ID without a name stays cached before it is requested again.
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
    /// When the ID is requested again; `None` while a request is in progress.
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
    pub(crate) fn find(&self, id: AccountId) -> Option<Arc<User>> {
        if matches!(id, AccountId::User(u32::MAX) | AccountId::Group(u32::MAX)) {
            return None;
        }

        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get_mut(&id) {
            let is_expired = entry.expires_at.is_some_and(|at| at <= Instant::now());
            if is_expired && self.requests.try_send(id).is_ok() {
                entry.expires_at = None;
            }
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
        let is_known = self.entries.lock().contains_key(&id);
        if is_known { self.find(id) } else { None }
    }

    /// Returns whether the first answer for this ID is pending.
    pub(crate) fn is_pending(&self, id: AccountId) -> bool {
        self.entries
            .lock()
            .get(&id)
            .is_some_and(|entry| !entry.has_answer)
    }

    /// Returns whether the first answer for any ID is pending.
    pub(crate) fn has_pending(&self) -> bool {
        self.pending.load(Ordering::Relaxed) > 0
    }

    /// Answers requests, one at a time. This is the main function of the thread.
    fn run(&self, requested: &Receiver<AccountId>) {
        let mut worker = Worker::start(Role::Names);
        let mut failed = None;
        while let Some(id) = next_request(requested, failed) {
            let answer = getent::look_up(&mut worker, id);
            failed = answer.is_err().then_some(id);

            let error = answer.as_ref().err();
            let problem = error.map(|error| format!("users can lack their names: {error}"));
            report_problem("name_service", problem);

            let result = match &answer {
                Ok(Some(_)) => "found",
                Ok(None) => "unknown",
                Err(_) => "failed",
            };
            count(result, 1);

            self.store(id, answer.ok().flatten());
        }
    }

    /// Stores an answer. If it has no user, an earlier name is kept, because `getent` also finds no
    /// user when its server is unreachable.
    fn store(&self, id: AccountId, user: Option<User>) {
        let mut entries = self.entries.lock();
        if entries.len() > ENTRIES_MAX {
            // The full cache is emptied, except for the entries with a request in progress, which
            // have no expiry time.
            let evicted = entries.extract_if(|_, entry| entry.expires_at.is_some());
            count("evicted", evicted.count());
        }

        let Some(entry) = entries.get_mut(&id) else {
            return;
        };
        if !entry.has_answer {
            self.pending.fetch_sub(1, Ordering::Relaxed);
        }

        let lifetime = if user.is_some() {
            FOUND_LIFETIME
        } else {
            MISSING_LIFETIME
        };
        *entry = Entry {
            user: user.map(Arc::new).or(entry.user.take()),
            has_answer: true,
            expires_at: Some(Instant::now() + lifetime),
        };
    }
}

/// Waits for the next ID to look up. If the previous lookup has `failed` and no request arrives
/// within [`RETRY_INTERVAL`], returns the failed ID again.
fn next_request(requested: &Receiver<AccountId>, failed: Option<AccountId>) -> Option<AccountId> {
    match failed {
        Some(failed) => Some(requested.recv_timeout(RETRY_INTERVAL).unwrap_or(failed)),
        None => requested.recv().ok(),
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
