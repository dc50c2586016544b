//! The SSH logins that are open. Any of them can be typing in a tmux of the same user.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tiercel_detection::event::{Origin, Process};

use crate::origin;
use crate::process::{ProcessInstance, ProcessTable};

/// The open logins. There are at most as many as the process table has processes.
#[derive(Debug, Default)]
pub(super) struct OpenLogins {
    /// The logins by the process of their SSH server.
    by_server: FxHashMap<ProcessInstance, OpenLogin>,
    /// The value of `origin.address` for each user ID. An entry is made when an event needs it,
    /// and removed when a login opens or closes.
    addresses: FxHashMap<u32, Option<Text>>,
}

#[derive(Debug)]
struct OpenLogin {
    uid: u32,
    address: Text,
}

impl OpenLogins {
    /// Adds the login to which a process belongs, if that login is new and still open.
    pub(super) fn add(&mut self, id: ProcessInstance, processes: &ProcessTable) {
        let Some(process) = processes.get(id) else {
            return;
        };
        let Some(Origin::RemoteLogin { user, connection }) = process.origin.as_deref() else {
            return;
        };

        let server = ProcessInstance::new(connection.server.pid, connection.server.started_boot_ns);

        // Before the login begins, the server can run a helper under another user.
        let known = self.by_server.get(&server);
        let is_known = known.is_some_and(|login| login.uid == user.id);
        if is_known || !processes.is_running(server) || process.container.is_some() {
            return;
        }

        // The table can lose a process without an exit event, for example when it is full.
        self.by_server
            .retain(|server, _| processes.is_running(*server));

        let login = OpenLogin {
            uid: user.id,
            address: connection.address.clone(),
        };
        self.by_server.insert(server, login);
        self.addresses.clear();
    }

    /// Removes the login of a process that has exited, if that process was an SSH server.
    pub(super) fn remove(&mut self, id: ProcessInstance) {
        if self.by_server.remove(&id).is_some() {
            self.addresses.clear();
        }
    }

    /// Returns the addresses of the logins that share the session of a process, sorted and joined
    /// by commas. Returns `None` if the process is in no shared session, or if no login is open.
    #[inline]
    pub(super) fn sharing(&mut self, process: &Process) -> Option<Text> {
        let Some(Origin::SharedSession { user, .. }) = process.origin.as_deref() else {
            return None;
        };

        self.addresses
            .entry(user.id)
            .or_insert_with(|| join_addresses(self.by_server.values(), user.id))
            .clone()
    }
}

fn join_addresses<'a>(logins: impl Iterator<Item = &'a OpenLogin>, uid: u32) -> Option<Text> {
    let addresses: BTreeSet<&str> = logins
        .filter(|login| login.uid == uid)
        .map(|login| &*login.address)
        .collect();
    if addresses.is_empty() {
        return None;
    }

    // Loopback addresses go last, because a long list is cut. Otherwise any user could push the
    // real addresses out of the list, by logging in from many loopback addresses.
    let mut addresses = Vec::from_iter(addresses);
    addresses.sort_by_key(|address| address.starts_with("127.") || *address == "::1");
    Some(origin::address_list(&addresses))
}
