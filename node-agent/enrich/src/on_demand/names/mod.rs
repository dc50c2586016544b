//! Resolves the host names in the rules periodically, as Falco does. This happens only with the
//! setting `dns.resolve_names_in_rules`, because a query tells the owner of a domain that it is in a
//! rule. Otherwise the names of addresses come from the answers that processes receive.
//!
//! There are no reverse lookups, because the owner of an address controls their result.

mod table;

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex, RwLock};
use tiercel_alert::Text;
use tracing::{debug, error};

use table::{NameTable, NamesByAddress, Next};

/// The host names in the rules and their addresses.
#[derive(Debug)]
pub(super) struct HostNames(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The names that rules read during evaluation. The lock is held only to look up one address or
    /// to replace the map.
    names: RwLock<NamesByAddress>,
    state: Mutex<State>,
    changed: Condvar,
    started: Instant,
}

#[derive(Debug, Default)]
struct State {
    table: NameTable,
    has_worker: bool,
    stopped: bool,
}

impl Default for HostNames {
    fn default() -> Self {
        Self(Arc::new(Shared {
            names: RwLock::default(),
            state: Mutex::default(),
            changed: Condvar::new(),
            started: Instant::now(),
        }))
    }
}

impl Drop for HostNames {
    fn drop(&mut self) {
        self.0.state.lock().stopped = true;
        self.0.changed.notify_all();
    }
}

impl HostNames {
    /// Sets the host names to resolve. The worker thread is started for the first one.
    pub(super) fn set(&self, names: impl IntoIterator<Item = Text>) {
        let mut state = self.0.state.lock();
        state.table.set(names, self.0.started.elapsed());
        self.0.publish(&state.table);

        if !state.table.is_empty() && !state.has_worker {
            let shared = self.0.clone();
            let worker = std::thread::Builder::new()
                .name("host-names".to_owned())
                .spawn(move || shared.work());
            state.has_worker = worker
                .inspect_err(|error| error!(%error, "failed to start resolving host names"))
                .is_ok();
        }

        drop(state);
        self.0.changed.notify_all();
    }

    /// Returns the host names that currently resolve to the address.
    pub(super) fn of(&self, address: IpAddr) -> Option<Arc<[Text]>> {
        let names = self.0.names.read().get(&address.to_canonical()).cloned();

        // Addresses expire unless they are used. If the lock is taken, a later event records a use.
        if let Some(mut state) = self.0.state.try_lock()
            && state.table.mark_used(self.0.started.elapsed())
        {
            self.0.changed.notify_all();
        }
        names
    }
}

impl Shared {
    fn publish(&self, table: &NameTable) {
        *self.names.write() = table.by_address();
    }

    /// Resolves each name when it is due. The lock is not held during the resolution.
    fn work(&self) {
        let mut state = self.state.lock();
        while !state.stopped {
            match state.table.next(self.started.elapsed()) {
                Next::Resolve(name) => {
                    drop(state);
                    let found = resolve(&name);
                    state = self.state.lock();

                    // `update` returns whether the addresses have changed.
                    if state.table.update(&name, found, self.started.elapsed()) {
                        self.publish(&state.table);
                    }
                }
                Next::Expired => self.publish(&state.table),
                Next::Wait(Some(time)) => {
                    self.changed.wait_for(&mut state, time);
                }
                Next::Wait(None) => self.changed.wait(&mut state),
            }
        }
    }
}

/// Resolves a host name with the resolver of the system: `/etc/hosts`, then the servers in
/// `/etc/resolv.conf`.
fn resolve(name: &str) -> Option<Vec<IpAddr>> {
    match (name, 0).to_socket_addrs() {
        Ok(found) => Some(found.map(|address| address.ip().to_canonical()).collect()),
        Err(error) => {
            debug!(%error, name, "failed to resolve host name");
            None
        }
    }
}
