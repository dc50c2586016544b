//! Tracks open SSH logins, to attribute activity in shared sessions. A command in a user's tmux
//! session could have come from any of that user's logins.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tiercel_detection::event::{Origin, Process};

use crate::origin;
use crate::process::{ProcessInstance, ProcessTable};

/// The set of open logins, bounded by the size of the process table.
#[derive(Debug, Default)]
pub(super) struct OpenLogins {
    by_server_process: FxHashMap<ProcessInstance, OpenLogin>,
    /// Cached values for the `origin.address` field. Populated lazily, and cleared whenever a login
    /// opens or closes.
    addresses_by_uid: FxHashMap<u32, Option<Text>>,
}

#[derive(Debug)]
struct OpenLogin {
    uid: u32,
    address: Text,
}

impl OpenLogins {
    /// Records the SSH login that a process belongs to, if the login is new and still open.
    pub(super) fn add(&mut self, id: ProcessInstance, processes: &ProcessTable) {
        let Some(process) = processes.get(id) else {
            return;
        };
        let Some(Origin::RemoteLogin { user, connection }) = process.origin.as_deref() else {
            return;
        };

        let server = ProcessInstance::new(connection.server.pid, connection.server.started_boot_ns);

        // Compare UIDs too, because the SSH server may run a helper as a different user before the
        // login starts.
        let known = self.by_server_process.get(&server);
        let is_known = known.is_some_and(|login| login.uid == user.id);
        if is_known || !processes.is_running(server) || process.container.is_some() {
            return;
        }

        // A process can leave the table without an exit event, for example by being evicted.
        self.by_server_process
            .retain(|server, _| processes.is_running(*server));

        let login = OpenLogin {
            uid: user.id,
            address: connection.address.clone(),
        };
        self.by_server_process.insert(server, login);
        self.addresses_by_uid.clear();
    }

    /// Closes the corresponding login if the exited process was an SSH server.
    pub(super) fn remove(&mut self, id: ProcessInstance) {
        if self.by_server_process.remove(&id).is_some() {
            self.addresses_by_uid.clear();
        }
    }

    /// Returns a sorted, comma-separated list of the addresses that a shared session's user is
    /// logged in from. Returns `None` if `process` isn't in a shared session or the user has no
    /// open logins.
    #[inline]
    pub(super) fn shared_session_addresses(&mut self, process: &Process) -> Option<Text> {
        let Some(Origin::SharedSession { user, .. }) = process.origin.as_deref() else {
            return None;
        };

        self.addresses_by_uid
            .entry(user.id)
            .or_insert_with(|| join_addresses(self.by_server_process.values(), user.id))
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

    // Sort loopback addresses last, because long lists are truncated. Otherwise, any user could
    // push the real addresses off the list by logging in from many loopback addresses.
    let mut addresses = Vec::from_iter(addresses);
    addresses.sort_by_key(|address| address.starts_with("127.") || *address == "::1");
    Some(origin::address_list(&addresses))
}
