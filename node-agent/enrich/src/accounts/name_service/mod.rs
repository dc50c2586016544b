//! Resolves host users and groups from non-file NSS sources, such as LDAP, SSSD and OS Login.
//!
//! A lookup can take seconds, so callers only read a cache. Cache misses are queued for a
//! background thread that runs `getent`. Overflow policy: IDs that don't fit in the queue are
//! counted and left unresolved.

pub(crate) mod getent;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::helper::{Role, Worker};
use tiercel_agent_host::metrics::counter_with;
use tiercel_detection::event::User;
use tracing::warn;

use super::files::AccountId;

/// Cache capacity, well above the number of people who use a single host. Each entry takes about
/// 200 bytes.
const ENTRIES_MAX: usize = 16_384;

/// Maximum number of queued lookups. Large enough to cover every process running at startup.
const REQUESTS_MAX: usize = 1_024;

/// How long a name is cached. Matches nscd.
const POSITIVE_TTL: Duration = Duration::from_mins(10);

/// How long an unresolved ID is cached.
const NEGATIVE_TTL: Duration = Duration::from_secs(20);

/// How often a failed lookup is retried, to detect when the name service recovers.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

static INSTANCE: OnceLock<NameService> = OnceLock::new();

/// A process-wide cache in front of the host's name service.
#[derive(Debug)]
pub struct NameService {
    entries: Mutex<FxHashMap<AccountId, CacheEntry>>,
    requests: SyncSender<AccountId>,
    /// The number of IDs whose first lookup hasn't finished.
    pending: AtomicUsize,
}

#[derive(Debug, Default)]
struct CacheEntry {
    user: Option<Arc<User>>,
    has_result: bool,
    /// `None` while a lookup is in flight.
    expires_at: Option<Instant>,
}

impl NameService {
    /// Starts the lookup thread. If that fails, a warning is logged and names are resolved only
    /// from the host's account files.
    pub fn start() {
        let (requests, receiver) = sync_channel(REQUESTS_MAX);
        let service = INSTANCE.get_or_init(|| Self {
            entries: Mutex::default(),
            requests,
            pending: 0.into(),
        });

        let thread = std::thread::Builder::new().name("name-service".to_owned());
        if let Err(error) = thread.spawn(move || service.run(&receiver)) {
            warn!(%error, "failed to start the name service; only users in /etc/passwd will be resolved");
        }
    }

    /// Returns the name service if it was started.
    pub fn get() -> Option<&'static Self> {
        INSTANCE.get()
    }

    /// Returns a cached account without blocking. Queues a lookup if the entry is missing or
    /// expired.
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
            entries.insert(id, CacheEntry::default());
            self.pending.fetch_add(1, Ordering::Relaxed);
        } else {
            count_lookups("dropped", 1);
        }
        None
    }

    /// Like [`Self::find`], but doesn't queue a lookup for an uncached ID.
    pub(super) fn find_cached(&self, id: AccountId) -> Option<Arc<User>> {
        let is_cached = self.entries.lock().contains_key(&id);
        if is_cached { self.find(id) } else { None }
    }

    /// Returns whether this ID's first lookup is still pending.
    pub(crate) fn is_pending(&self, id: AccountId) -> bool {
        self.entries
            .lock()
            .get(&id)
            .is_some_and(|entry| !entry.has_result)
    }

    /// Returns whether any ID's first lookup is still pending.
    pub(crate) fn has_pending(&self) -> bool {
        self.pending.load(Ordering::Relaxed) > 0
    }

    /// The lookup thread's main loop. Handles one request at a time.
    fn run(&self, receiver: &Receiver<AccountId>) {
        let mut worker = Worker::start(Role::Names);
        let mut failed_id = None;
        while let Some(id) = next_request(receiver, failed_id) {
            let response = getent::look_up(&mut worker, id);
            failed_id = response.is_err().then_some(id);

            let error = response.as_ref().err();
            let problem = error.map(|error| format!("user names may be missing: {error}"));
            report_problem(Check::NameService, problem);

            let result = match &response {
                Ok(Some(_)) => "found",
                Ok(None) => "unknown",
                Err(_) => "failed",
            };
            count_lookups(result, 1);

            self.store(id, response.ok().flatten());
        }
    }

    /// Caches a lookup result. An empty result keeps the previous name, because `getent` also
    /// returns nothing when its server is unreachable.
    fn store(&self, id: AccountId, user: Option<User>) {
        let mut entries = self.entries.lock();
        if entries.len() > ENTRIES_MAX {
            // Evict everything except in-flight lookups.
            let evicted = entries.extract_if(|_, entry| entry.expires_at.is_some());
            count_lookups("evicted", evicted.count());
        }

        let Some(entry) = entries.get_mut(&id) else {
            return;
        };
        if !entry.has_result {
            self.pending.fetch_sub(1, Ordering::Relaxed);
        }

        let ttl = if user.is_some() {
            POSITIVE_TTL
        } else {
            NEGATIVE_TTL
        };
        *entry = CacheEntry {
            user: user.map(Arc::new).or(entry.user.take()),
            has_result: true,
            expires_at: Some(Instant::now() + ttl),
        };
    }
}

/// Waits for the next ID to look up. Retries `failed_id` if no request arrives within
/// [`RETRY_INTERVAL`].
fn next_request(receiver: &Receiver<AccountId>, failed_id: Option<AccountId>) -> Option<AccountId> {
    match failed_id {
        Some(id) => Some(receiver.recv_timeout(RETRY_INTERVAL).unwrap_or(id)),
        None => receiver.recv().ok(),
    }
}

fn count_lookups(result: &'static str, lookups: usize) {
    let description = "User and group lookups in the host's name service, by result.";
    counter_with(
        "tiercel_agent_name_lookups_total",
        description,
        &[("result", result)],
    )
    .increment(lookups as u64);
}
