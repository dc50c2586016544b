//! Host state that rules read during evaluation: processes in `/proc`, the hashes of their files,
//! lists of indicators, and the addresses of the host names in rules.

mod descriptors;
pub(super) mod hashes;
mod names;
mod resources;
mod sockets;

use std::cell::Cell;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_agent_host::helper::Lookup;
use tiercel_alert::Text;
use tiercel_detection::event::{
    Event, FdKind, HashedFile, HostState, IndicatorMatch, ProcessKey, Resources,
};
use tiercel_detection::indicators::Indicators;

use super::process::ticks_of;
use names::HostNames;

pub use hashes::{Hashes, Sha256};

/// The ID of a process, and its start in nanoseconds since boot.
type Instance = (u32, u64);

/// Given a process and the ID of one of its threads, returns their resource usage.
pub(super) const RESOURCES: Lookup<(Instance, i64), Option<Resources>> = Lookup {
    name: "resources",
    run: |(process, thread)| resources::read(&directory_of(process)?, thread),
};
pub(super) const FD_COUNT: Lookup<Instance, Option<u64>> = Lookup {
    name: "descriptor_count",
    run: |process| descriptors::count(&directory_of(process)?),
};
pub(super) const FD_KINDS: Lookup<Instance, Option<Vec<FdKind>>> = Lookup {
    name: "descriptor_types",
    run: |process| descriptors::kinds(&directory_of(process)?),
};
pub(super) const DESCRIPTOR: Lookup<(Instance, u32), Option<(FdKind, Text)>> = Lookup {
    name: "descriptor",
    run: |(process, number)| descriptors::one(&directory_of(process)?, number),
};

/// Given a process ID, returns the remote address of the first IP socket of that process.
pub(super) const REMOTE_ADDRESS: Lookup<u32, Option<IpAddr>> = Lookup {
    name: "remote_address",
    run: |pid| {
        descriptors::remote_address(
            &tiercel_agent_host::host_files::host_proc().join(pid.to_string()),
        )
    },
};

thread_local! {
    /// The number of the last event with a lookup that had no answer. One thread evaluates all
    /// rules for an event.
    static TIMED_OUT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Reads host state when a rule needs it. The resources of a process are cached until the next
/// event, because rules and outputs often read several of them.
#[derive(Debug, Default)]
pub struct OnDemandState {
    pub hashes: Hashes,
    indicators: ArcSwap<Indicators>,
    host_names: HostNames,
    /// The number of the latest event whose resources were read, and those resources.
    latest: Mutex<Option<(u64, Option<Resources>)>>,
}

impl OnDemandState {
    /// Sets the host names in the rules; only their addresses are resolved.
    pub(crate) fn set_host_names(&self, names: impl IntoIterator<Item = Text>) {
        self.host_names.set(names);
    }

    pub fn set_indicators(&self, indicators: Indicators) {
        self.indicators.store(Arc::new(indicators));
    }

    pub fn indicators(&self) -> impl std::ops::Deref<Target = Arc<Indicators>> {
        self.indicators.load()
    }
}

impl HostState for OnDemandState {
    fn resources(&self, event: &Event) -> Option<Resources> {
        let mut latest = self.latest.lock();
        if let Some((number, resources)) = *latest
            && number == event.number
        {
            return resources;
        }

        let found = look_up(&RESOURCES, event, (instance(event), event.thread_id));
        *latest = Some((event.number, found));
        found
    }

    fn fd_count(&self, event: &Event) -> Option<u64> {
        look_up(&FD_COUNT, event, instance(event))
    }

    fn fd_kinds(&self, event: &Event) -> Option<Vec<FdKind>> {
        look_up(&FD_KINDS, event, instance(event))
    }

    fn descriptor(&self, event: &Event, number: u32) -> Option<(FdKind, Text)> {
        look_up(&DESCRIPTOR, event, (instance(event), number))
    }

    fn sha256(&self, event: &Event, file: HashedFile) -> Option<Text> {
        match self.hashes.get(&event.process, &event.lineage, file) {
            Sha256::Known(digits) => Some(digits),
            Sha256::Pending | Sha256::Missing => None,
        }
    }

    fn indicator(&self, event: &Event) -> Option<IndicatorMatch> {
        self.indicators()
            .find(event, |file| self.sha256(event, file))
    }

    fn names_of(&self, address: IpAddr) -> Option<Arc<[Text]>> {
        self.host_names.of(address)
    }

    fn has_timed_out(&self, event: &Event) -> bool {
        TIMED_OUT.get() == Some(event.number)
    }
}

/// Runs a lookup for the process of an event. Marks the event if the lookup has no answer.
fn look_up<Q: Serialize, A: DeserializeOwned>(
    lookup: &Lookup<Q, Option<A>>,
    event: &Event,
    request: Q,
) -> Option<A> {
    let Some(answer) = lookup.call(event.process.key.pid, request) else {
        TIMED_OUT.set(Some(event.number));
        return None;
    };
    answer
}

fn instance(event: &Event) -> Instance {
    (event.process.key.pid, event.process.key.started_boot_ns)
}

/// Returns whether a process exists and has not exited. This reads `/proc` without a deadline, so the
/// threads that events pass must not call it.
pub fn is_running(process: ProcessKey) -> bool {
    let directory = directory_of((process.pid, process.started_boot_ns));
    let stat = directory.and_then(|directory| resources::stat(&directory));

    // A process whose first thread has exited looks like a zombie, although its other threads run.
    stat.is_some_and(|stat| stat.state != 'Z' || stat.num_threads > 1)
}

/// Returns the names of the first IP sockets of a process. Like [`is_running`], this has no deadline.
pub fn ip_sockets(process: ProcessKey) -> Vec<String> {
    let directory = directory_of((process.pid, process.started_boot_ns));
    directory.map_or_else(Vec::new, |directory| descriptors::ip_sockets(&directory))
}

/// Returns the directory of a process in `/proc`; `None` if it has exited.
fn directory_of((pid, started_boot_ns): Instance) -> Option<PathBuf> {
    let directory = tiercel_agent_host::host_files::host_proc().join(pid.to_string());
    let started = resources::stat(&directory)?.starttime;
    (started_boot_ns == 0 || started == ticks_of(started_boot_ns)).then_some(directory)
}

#[cfg(test)]
mod tests;
