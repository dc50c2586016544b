//! Names of users and groups, for the host and for each container.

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

/// Limit of containers whose users and groups are cached; the oldest is evicted first. Nodes run
/// fewer containers, and the memory is acceptable even if all of them reach the size limit.
const CONTAINERS_MAX: usize = 512;

/// Age at which the files of an active container are read again.
const RELOAD_NS: u64 = 1_000_000_000;

/// Falco's name for an ID without an entry.
const NO_NAME: &str = "<NA>";
static NOT_AVAILABLE: LazyLock<Text> = LazyLock::new(|| NO_NAME.into());

/// Selects the users and groups of the host or of a container.
#[derive(Debug, Clone)]
pub(super) enum AccountScope {
    Host,
    /// A container. Its files are read through one of its processes.
    Container {
        /// Full container ID.
        id: Text,
        /// A process in the root directory of the container; `None` if no such process is known
        /// yet.
        through_pid: Option<u32>,
    },
}

/// Users and groups of the host and of containers.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    host: Database,
    containers: FxHashMap<Text, ContainerAccounts>,
    insertion_order: VecDeque<Text>,
    name_service: Option<&'static NameService>,
    reloads: LookupBudget,
}

#[derive(Debug)]
struct ContainerAccounts {
    database: Database,
    /// When the container's files were last reloaded; 0 before the first reload.
    read_ns: u64,
    /// Whether a process has started or changed its credentials since the last reload.
    has_new_process: bool,
    /// Whether the files have not been read through a process yet. Only a process shows the files
    /// that are mounted into the container.
    is_provisional: bool,
}

#[derive(Debug, Default)]
struct Database {
    users: FxHashMap<u32, Arc<User>>,
    groups: FxHashMap<u32, Arc<User>>,
}

impl Accounts {
    /// Starts with the users and groups of the host.
    pub(super) fn new(host: &AccountTables, name_service: Option<&'static NameService>) -> Self {
        Self {
            host: Database::from(host),
            name_service,
            ..Self::default()
        }
    }

    /// Replaces the users and groups of the host.
    pub(super) fn replace_host(&mut self, tables: &AccountTables) {
        self.host = Database::from(tables);
    }

    /// Called when a process starts or changes its credentials. Reads the users and groups of its
    /// container if they are not cached and a process can provide the files. If they are cached,
    /// marks them for [`Self::take_reload`], because the user may have just been added.
    pub(super) fn load(&mut self, scope: &AccountScope, host: &mut dyn Host) {
        let AccountScope::Container { id, through_pid } = scope else {
            return;
        };

        if let Some(known) = self.containers.get_mut(id) {
            known.has_new_process = true;
            if !known.is_provisional {
                return;
            }
        }

        if let Some(tables) = through_pid.and_then(|pid| host.accounts_of(pid)) {
            self.insert(id, ContainerAccounts::new(&tables));
        }
    }

    /// Sets the users and groups that apply to a new container until one of its processes provides
    /// the files. They replace those of an earlier container with the same name.
    pub(super) fn start_container(&mut self, id: &Text, tables: &AccountTables) {
        let accounts = ContainerAccounts {
            is_provisional: true,
            ..ContainerAccounts::new(tables)
        };
        self.insert(id, accounts);
    }

    /// Returns whether the users and groups of a container are cached.
    pub(super) fn has_container(&self, id: &str) -> bool {
        self.containers.contains_key(id)
    }

    /// Returns whether the account files of a container should be read again now, and if so records
    /// the reload. `lacks_name` says that an event has a user or group ID without a name.
    pub(super) fn take_reload(&mut self, id: &str, lacks_name: bool, now_ns: u64) -> bool {
        let Some(known) = self.containers.get_mut(id) else {
            return false;
        };

        let is_old = now_ns.saturating_sub(known.read_ns) >= RELOAD_NS;
        let may_have_name_now = lacks_name && known.has_new_process;
        let is_due = (is_old || may_have_name_now) && self.reloads.try_take(now_ns);

        if is_due {
            known.read_ns = now_ns;
            known.has_new_process = false;
        }
        is_due
    }

    /// Replaces the users and groups of a container.
    pub(super) fn replace_container(&mut self, id: &str, tables: &AccountTables) {
        if let Some(known) = self.containers.get_mut(id) {
            known.database = Database::from(tables);
            known.is_provisional = false;
        }
    }

    pub(super) fn user(&self, scope: &AccountScope, id: u32) -> Arc<User> {
        self.find(scope, AccountId::User(id))
            .unwrap_or_else(|| Arc::new(without_entry(id, "/root")))
    }

    pub(super) fn group(&self, scope: &AccountScope, id: u32) -> Arc<User> {
        self.find(scope, AccountId::Group(id))
            .unwrap_or_else(|| Arc::new(without_entry(id, "")))
    }

    /// Returns the name of a user or group that is an argument of a system call. Requests no new ID
    /// from the name service, because any user can pass any ID.
    pub(super) fn known_name(&self, scope: &AccountScope, account: AccountId) -> Text {
        let found = match scope {
            AccountScope::Host => self
                .host
                .get(account)
                .or_else(|| self.name_service?.find_known(account)),
            AccountScope::Container { .. } => self.find(scope, account),
        };

        let (AccountId::User(id) | AccountId::Group(id)) = account;
        found.map_or_else(|| without_entry(id, "").name, |user| user.name.clone())
    }

    /// Returns a user or group. An ID that is missing in the files of the host is requested from
    /// the host's name service. An ID of a container is not, because it means something else there.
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
        if let Some(known) = self.containers.get_mut(id) {
            *known = accounts;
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
            read_ns: 0,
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
            users: by_id(&tables.users),
            groups: by_id(&tables.groups),
        }
    }
}

/// Indexes accounts by ID. The first entry for an ID applies, as with `getpwuid`.
fn by_id(accounts: &[Account]) -> FxHashMap<u32, Arc<User>> {
    let mut entries = FxHashMap::default();
    for account in accounts {
        entries
            .entry(account.id)
            .or_insert_with(|| Arc::new(account.clone().into()));
    }
    entries
}

/// Returns whether a valid ID has no name.
pub(super) fn is_unnamed(id: u32, name: &str) -> bool {
    id != u32::MAX && name == NO_NAME
}

/// Returns a placeholder for an ID that has no entry. ID 0 is `root` even without an entry.
fn without_entry(id: u32, root_home: &str) -> User {
    match id {
        0 => User {
            id,
            name: "root".into(),
            home: root_home.into(),
            shell: NOT_AVAILABLE.clone(),
        },
        _ => User {
            id,
            name: NOT_AVAILABLE.clone(),
            home: "".into(),
            shell: "".into(),
        },
    }
}
