//! Remembers what an attack did, in order to recognize the untracked processes that may be its own.
//!
//! Everything here is a kernel fact, such as an address, an account or a time. Reaching a limit only
//! costs a process its place near the top of the list.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};

use rustc_hash::FxHashMap;
use tiercel_linux::is_private_address;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, OriginFields};

use crate::facts::{
    ProcessId, ancestor_started_micros, facts, is_hook, is_request, started_micros,
};
use crate::outline::Outline;

const ITEMS_MAX: usize = 4_096;

/// A process normally executes its program right after it's forked.
pub(super) const EXEC_DELAY_MICROS: u64 = 1_000_000;

/// How long a daemon may take to act on a request. It can also react before `connect` returns.
const REACTION_MICROS: u64 = 3_000_000;
const ANTICIPATION_MICROS: u64 = 200_000;

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The address of the attacker's login, and the public ones that the attack contacted.
    addresses: HashSet<IpAddr>,
    users: HashSet<String>,
    /// When the attack connected to a local service or changed a file that one may be watching.
    request_micros: BTreeSet<u64>,
    /// When processes that had been running for some time last executed a program.
    late_exec_micros: FxHashMap<ProcessId, u64>,
}

impl Evidence {
    pub(super) fn new(origins: &[OriginFields]) -> Self {
        let addresses = origins
            .iter()
            .filter_map(|origin| origin.fields.get("origin.address")?.parse().ok())
            .filter(|address: &IpAddr| !address.is_loopback());
        Self {
            addresses: addresses.collect(),
            ..Self::default()
        }
    }

    pub(super) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        let started_micros = entry.started_millis.saturating_mul(1_000);
        (entry.kind == Kind::Exec && entry.time_micros > started_micros + EXEC_DELAY_MICROS)
            || (entry.kind == Kind::Write
                && self.may_be_requested(started_micros, entry.time_micros))
            || (entry.kind == Kind::Connect
                && str::from_utf8(entry.target).is_ok_and(|target| self.has_address(target)))
    }

    /// Applies an entry from one of the attack's own processes.
    pub(super) fn note_attack(&mut self, entry: &JournalEntry, is_tracked: bool) {
        let contacted = ip_address(&entry.target).filter(|_| entry.kind() == Kind::Connect);
        let client = entry.server_client.parse().ok();
        for address in contacted.into_iter().chain(client) {
            if !is_private_address(address) && self.addresses.len() < ITEMS_MAX {
                self.addresses.insert(address);
            }
        }

        // Most of a host's processes belong to root.
        if is_tracked && !matches!(&*entry.user, "" | "root") && self.users.len() < ITEMS_MAX {
            self.users.insert(entry.user.clone());
        }
        let is_request =
            is_request(entry) || (entry.kind() == Kind::Write && is_hook(&entry.target));
        if is_request && self.request_micros.len() < ITEMS_MAX {
            self.request_micros.insert(entry.time_unix_micros);
        }
    }

    /// Applies anyone's entry.
    pub(super) fn note_exec(&mut self, entry: &JournalEntry) {
        let time = entry.time_unix_micros;
        if entry.kind() != Kind::Exec || time <= started_micros(entry) + EXEC_DELAY_MICROS {
            return;
        }
        // Start times are the high bits, so this keeps the oldest processes, which aren't new anyway.
        if self.late_exec_micros.len() >= ITEMS_MAX
            && let Some(newest) = self.late_exec_micros.keys().max().copied()
        {
            self.late_exec_micros.remove(&newest);
        }
        self.late_exec_micros.insert(facts(entry).process, time);
    }

    /// Returns when a process last executed a program, if that was long after it started.
    pub(super) fn late_exec_micros(&self, process: ProcessId) -> Option<u64> {
        self.late_exec_micros.get(&process).copied()
    }

    pub(super) fn is_contact(&self, entry: &JournalEntry) -> bool {
        entry.kind() == Kind::Connect && self.has_address(&entry.target)
    }

    fn has_address(&self, target: &str) -> bool {
        !self.addresses.is_empty()
            && ip_address(target).is_some_and(|address| self.addresses.contains(&address))
    }

    pub(super) fn shares_account(&self, entry: &JournalEntry) -> bool {
        self.users.contains(&entry.user)
    }

    /// Returns whether a process or one of its ancestors started right after one of the requests.
    pub(super) fn follows_request(&self, entry: &JournalEntry) -> bool {
        let facts = facts(entry);
        let mut chain = facts.ancestors.iter().chain([&facts.process]);
        chain.any(|id| self.is_after_request(ancestor_started_micros(entry, *id)))
    }

    /// Returns whether a daemon may have acted for the attack, either right away or in a worker that
    /// it started for the connection.
    pub(super) fn may_be_requested(&self, started_micros: u64, time_micros: u64) -> bool {
        self.is_after_request(started_micros) || self.is_after_request(time_micros)
    }

    fn is_after_request(&self, time_micros: u64) -> bool {
        let period = time_micros.saturating_sub(REACTION_MICROS)..time_micros + ANTICIPATION_MICROS;
        self.request_micros.range(period).next().is_some()
    }
}

pub(super) fn ip_address(target: &str) -> Option<IpAddr> {
    Some(target.parse::<SocketAddr>().ok()?.ip().to_canonical())
}

/// Where an attack can have had an effect: its own pods and containers, unless it got to the node.
#[derive(Debug, Default)]
pub(super) struct Reach {
    pods: HashSet<(String, String)>,
    includes_node: bool,
}

impl Reach {
    /// Applies an entry from a tracked process.
    pub(super) fn extend(&mut self, entry: &JournalEntry) {
        if entry.kind() == Kind::Exit || self.includes_node {
            return;
        }
        let is_confined = entry.node_path.is_empty() && !facts(entry).can_reach_node;
        match pod(entry).filter(|_| is_confined && self.pods.len() < ITEMS_MAX) {
            Some(pod) => drop(self.pods.insert(pod)),
            None => self.includes_node = true,
        }
    }

    /// Until there is a tracked process, the attack could be anywhere.
    pub(super) fn contains(&self, entry: &JournalEntry) -> bool {
        self.includes_node
            || self.pods.is_empty()
            || pod(entry).is_some_and(|pod| self.pods.contains(&pod))
    }
}

/// Identifies a pod by its namespace and name, and any other container by its ID.
fn pod(entry: &JournalEntry) -> Option<(String, String)> {
    let container = entry.container.as_ref()?;
    let name = match &*container.pod_name {
        "" => &container.id,
        name => name,
    };
    Some((container.pod_namespace.clone(), name.to_owned()))
}
