//! User and group names for the host and each container.

pub(super) mod files;
pub(crate) mod name_service;

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tiercel_detection::event::User;

use self::files::AccountId;
use self::name_service::NameService;
use super::host::{Account, AccountTables, Host};
use super::lookup::LookupBudget;

/// Maximum number of containers with cached accounts; the oldest is evicted first. This is more
/// containers than a node runs, and memory use is acceptable even if every container's account
/// files are at their size limit.
const CONTAINERS_MAX: usize = 512;

/// How often an active container's account files are reloaded.
const RELOAD_INTERVAL_NS: u64 = 1_000_000_000;

/// Falco's placeholder name for an unknown ID.
const PLACEHOLDER_NAME: &str = "<NA>";
static PLACEHOLDER_TEXT: LazyLock<Text> = LazyLock::new(|| PLACEHOLDER_NAME.into());

/// The account database to use: the host's or a container's.
#[derive(Debug, Clone)]
pub(super) enum AccountScope {
    Host,
    /// A container. Its files are read through one of its processes.
    Container {
        /// Full container ID.
        id: Text,
        /// A process that is using the container's root directory, if one is known yet.
        through_pid: Option<u32>,
    },
}

/// The account databases for the host and its containers.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    host: Database,
    containers: FxHashMap<Text, ContainerAccounts>,
    insertion_order: VecDeque<Text>,
    name_service: Option<&'static NameService>,
    reload_budget: LookupBudget,
}

#[derive(Debug)]
struct ContainerAccounts {
    database: Database,
    /// When the container's files were last reloaded; 0 before the first reload.
    reloaded_ns: u64,
    /// Whether a process has started or changed its credentials since the last reload.
    has_new_process: bool,
    /// True until the account files are read through one of the container's processes. That is the
    /// only way to see files that are mounted into the container.
    is_provisional: bool,
}

#[derive(Debug, Default)]
struct Database {
    users: FxHashMap<u32, Arc<User>>,
    groups: FxHashMap<u32, Arc<User>>,
}

impl Accounts {
    pub(super) fn new(host: &AccountTables, name_service: Option<&'static NameService>) -> Self {
        Self {
            host: Database::from(host),
            name_service,
            ..Self::default()
        }
    }

    pub(super) fn replace_host(&mut self, tables: &AccountTables) {
        self.host = Database::from(tables);
    }

    /// Loads a container's accounts when one of its processes starts or changes credentials.
    ///
    /// If the accounts are already cached, they are reread only if they are provisional. Either
    /// way, the new process is noted for [`Self::claim_reload`], because its user may have just
    /// been added to the account files.
    pub(super) fn load(&mut self, scope: &AccountScope, host: &mut dyn Host) {
        let AccountScope::Container { id, through_pid } = scope else {
            return;
        };

        if let Some(cached) = self.containers.get_mut(id) {
            cached.has_new_process = true;
            if !cached.is_provisional {
                return;
            }
        }

        if let Some(tables) = through_pid.and_then(|pid| host.accounts_for_pid(pid)) {
            self.insert(id, ContainerAccounts::new(&tables));
        }
    }

    /// Sets provisional accounts for a new container, used until its files can be read through one
    /// of its processes. Replaces the accounts of any earlier container with the same ID.
    pub(super) fn start_container(&mut self, id: &Text, tables: &AccountTables) {
        let accounts = ContainerAccounts {
            is_provisional: true,
            ..ContainerAccounts::new(tables)
        };
        self.insert(id, accounts);
    }

    pub(super) fn has_container(&self, id: &str) -> bool {
        self.containers.contains_key(id)
    }

    /// Returns whether a container's account files are due for a reload, and if so, records the
    /// reload.
    pub(super) fn claim_reload(&mut self, id: &str, has_unnamed_id: bool, now_ns: u64) -> bool {
        let Some(cached) = self.containers.get_mut(id) else {
            return false;
        };

        let is_stale = now_ns.saturating_sub(cached.reloaded_ns) >= RELOAD_INTERVAL_NS;
        let may_have_name_now = has_unnamed_id && cached.has_new_process;
        let is_due = (is_stale || may_have_name_now) && self.reload_budget.try_take(now_ns);

        if is_due {
            cached.reloaded_ns = now_ns;
            cached.has_new_process = false;
        }
        is_due
    }

    pub(super) fn replace_container(&mut self, id: &str, tables: &AccountTables) {
        if let Some(cached) = self.containers.get_mut(id) {
            cached.database = Database::from(tables);
            cached.is_provisional = false;
        }
    }

    pub(super) fn user(&self, scope: &AccountScope, id: u32) -> Arc<User> {
        self.find(scope, AccountId::User(id))
            .unwrap_or_else(|| Arc::new(placeholder(id, "/root")))
    }

    pub(super) fn group(&self, scope: &AccountScope, id: u32) -> Arc<User> {
        self.find(scope, AccountId::Group(id))
            .unwrap_or_else(|| Arc::new(placeholder(id, "")))
    }

    /// Resolves a user or group ID passed as a syscall argument. Never sends a new ID to the name
    /// service, because any user can pass arbitrary IDs.
    pub(super) fn cached_name(&self, scope: &AccountScope, account: AccountId) -> Text {
        let found = match scope {
            AccountScope::Host => self
                .host
                .get(account)
                .or_else(|| self.name_service?.find_cached(account)),
            AccountScope::Container { .. } => self.find(scope, account),
        };

        let (AccountId::User(id) | AccountId::Group(id)) = account;
        found.map_or_else(|| placeholder(id, "").name, |user| user.name.clone())
    }

    /// Looks up a user or group. Host IDs fall back to the host's name service. Container IDs
    /// don't, because the same ID means something different on the host.
    pub(super) fn find(&self, scope: &AccountScope, account: AccountId) -> Option<Arc<User>> {
        match scope {
            AccountScope::Host => self
                .host
                .get(account)
                .or_else(|| self.name_service?.find(account)),
            AccountScope::Container { id, .. } => self.containers.get(id)?.database.get(account),
        }
    }

    fn insert(&mut self, id: &Text, accounts: ContainerAccounts) {
        if let Some(cached) = self.containers.get_mut(id) {
            *cached = accounts;
            return;
        }

        if self.containers.len() >= CONTAINERS_MAX
            && let Some(oldest) = self.insertion_order.pop_front()
        {
            self.containers.remove(&oldest);
        }

        self.containers.insert(id.clone(), accounts);
        self.insertion_order.push_back(id.clone());
    }
}

impl ContainerAccounts {
    fn new(tables: &AccountTables) -> Self {
        Self {
            database: Database::from(tables),
            reloaded_ns: 0,
            has_new_process: false,
            is_provisional: false,
        }
    }
}

impl Database {
    fn get(&self, account: AccountId) -> Option<Arc<User>> {
        match account {
            AccountId::User(id) => self.users.get(&id).cloned(),
            AccountId::Group(id) => self.groups.get(&id).cloned(),
        }
    }
}

impl From<&AccountTables> for Database {
    fn from(tables: &AccountTables) -> Self {
        Self {
            users: index_by_id(&tables.users),
            groups: index_by_id(&tables.groups),
        }
    }
}

/// Indexes accounts by ID. The first entry wins, as with `getpwuid`.
fn index_by_id(accounts: &[Account]) -> FxHashMap<u32, Arc<User>> {
    let mut entries = FxHashMap::default();
    for account in accounts {
        entries
            .entry(account.id)
            .or_insert_with(|| Arc::new(account.clone().into()));
    }
    entries
}

/// Returns whether an ID is valid but has no name.
pub(super) fn is_unnamed(id: u32, name: &str) -> bool {
    id != u32::MAX && name == PLACEHOLDER_NAME
}

/// Returns a placeholder for an unknown ID. ID 0 is always `root`.
fn placeholder(id: u32, root_home: &str) -> User {
    match id {
        0 => User {
            id,
            name: "root".into(),
            home: root_home.into(),
            shell: PLACEHOLDER_TEXT.clone(),
        },
        _ => User {
            id,
            name: PLACEHOLDER_TEXT.clone(),
            home: "".into(),
            shell: "".into(),
        },
    }
}
