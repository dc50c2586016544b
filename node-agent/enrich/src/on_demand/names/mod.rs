//! Periodically resolves the hostnames used in rules, as Falco does. This is opt-in
//! (`dns.resolve_names_in_rules`), because the queries reveal to a domain's owner that the domain
//! appears in a rule. By default, hostnames are taken from the DNS responses that processes
//! receive.
//!
//! Reverse lookups are never used, because the owner of an address controls the result.

mod table;

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex, RwLock};
use tiercel_alert::Text;
use tracing::{debug, error};

use table::{NameTable, NamesByAddress, NextAction};

/// The hostnames used in rules, and their addresses.
#[derive(Debug)]
pub(super) struct Hostnames(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The names that rules read during evaluation. The lock is held only to look up one address or
    /// to replace the map.
    names_by_address: RwLock<NamesByAddress>,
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

impl Default for Hostnames {
    fn default() -> Self {
        Self(Arc::new(Shared {
            names_by_address: RwLock::default(),
            state: Mutex::default(),
            changed: Condvar::new(),
            started: Instant::now(),
        }))
    }
}

impl Drop for Hostnames {
    fn drop(&mut self) {
        self.0.state.lock().stopped = true;
        self.0.changed.notify_all();
    }
}

impl Hostnames {
    /// Sets the hostnames to resolve. The worker thread is started lazily.
    pub(super) fn set(&self, names: impl IntoIterator<Item = Text>) {
        let mut state = self.0.state.lock();
        state.table.set(names, self.0.started.elapsed());
        self.0.publish(&state.table);

        if !state.table.is_empty() && !state.has_worker {
            let shared = self.0.clone();
            let worker = std::thread::Builder::new()
                .name("host-names".to_owned())
                .spawn(move || shared.run());
            state.has_worker = worker
                .inspect_err(|error| error!(%error, "failed to start hostname resolver thread"))
                .is_ok();
        }

        drop(state);
        self.0.changed.notify_all();
    }

    /// Returns the hostnames that currently resolve to `address`.
    pub(super) fn for_address(&self, address: IpAddr) -> Option<Arc<[Text]>> {
        let names = self
            .0
            .names_by_address
            .read()
            .get(&address.to_canonical())
            .cloned();

        // Reset the idle timer so that the addresses don't expire. If the lock is contended, a
        // later event will reset the timer.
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
        *self.names_by_address.write() = table.by_address();
    }

    /// The worker loop. Resolves each name when it's due, releasing the lock while doing so.
    fn run(&self) {
        let mut state = self.state.lock();
        while !state.stopped {
            match state.table.next_action(self.started.elapsed()) {
                NextAction::Resolve(name) => {
                    drop(state);
                    let found = resolve(&name);
                    state = self.state.lock();

                    if state.table.update(&name, found, self.started.elapsed()) {
                        self.publish(&state.table);
                    }
                }
                NextAction::Expired => self.publish(&state.table),
                NextAction::Wait(Some(timeout)) => {
                    self.changed.wait_for(&mut state, timeout);
                }
                NextAction::Wait(None) => self.changed.wait(&mut state),
            }
        }
    }
}

/// Resolves a hostname with the system resolver: `/etc/hosts`, then the servers in
/// `/etc/resolv.conf`.
fn resolve(name: &str) -> Option<Vec<IpAddr>> {
    match (name, 0).to_socket_addrs() {
        Ok(found) => Some(found.map(|address| address.ip().to_canonical()).collect()),
        Err(error) => {
            debug!(%error, name, "failed to resolve hostname");
            None
        }
    }
}
