//! Host state that rules read during evaluation: process data from `/proc`, file hashes, threat
//! indicator lists and the addresses of hostnames used in rules.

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

use super::process::boot_ns_to_ticks;
use super::sockets::Listener;
use names::Hostnames;

pub use hashes::{Hashes, Sha256};

/// A PID and its start time in nanoseconds since boot.
type Instance = (u32, u64);

/// Reads resource usage for a process and one of its threads.
pub(super) const RESOURCES: Lookup<(Instance, i64), Option<Resources>> = Lookup {
    name: "resources",
    run: |(process, thread)| resources::read(&proc_directory(process)?, thread),
};
pub(super) const FD_COUNT: Lookup<Instance, Option<u64>> = Lookup {
    name: "descriptor_count",
    run: |process| descriptors::count(&proc_directory(process)?),
};
pub(super) const FD_KINDS: Lookup<Instance, Option<Vec<FdKind>>> = Lookup {
    name: "descriptor_types",
    run: |process| descriptors::kinds(&proc_directory(process)?),
};
pub(super) const DESCRIPTOR: Lookup<(Instance, u32), Option<(FdKind, Text)>> = Lookup {
    name: "descriptor",
    run: |(process, number)| descriptors::describe(&proc_directory(process)?, number),
};

/// Returns the remote address of a process's first IP socket.
pub(super) const REMOTE_ADDRESS: Lookup<u32, Option<IpAddr>> = Lookup {
    name: "remote_address",
    run: |pid| {
        descriptors::remote_address(
            &tiercel_agent_host::host_files::host_proc().join(pid.to_string()),
        )
    },
};

pub(super) const LISTENER: Lookup<u32, Option<Listener>> = Lookup {
    name: "listener",
    run: |pid| {
        descriptors::listener(&tiercel_agent_host::host_files::host_proc().join(pid.to_string()))
    },
};

thread_local! {
    /// The number of the last event whose lookup timed out. A thread-local is enough, because all
    /// rules for an event are evaluated on the same thread.
    static TIMED_OUT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Reads host state when a rule needs it. Resource usage is cached per event, because rules and
/// outputs often read several of its fields.
#[derive(Debug, Default)]
pub struct OnDemandState {
    pub hashes: Hashes,
    indicators: ArcSwap<Indicators>,
    hostnames: Hostnames,
    /// The resource usage that was read most recently, and the number of the event it was read for.
    cached_resources: Mutex<Option<(u64, Option<Resources>)>>,
}

impl OnDemandState {
    /// Sets the hostnames used in rules. No other names are resolved.
    pub(crate) fn set_hostnames(&self, names: impl IntoIterator<Item = Text>) {
        self.hostnames.set(names);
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
        let mut cached = self.cached_resources.lock();
        if let Some((number, resources)) = *cached
            && number == event.number
        {
            return resources;
        }

        let resources = look_up(&RESOURCES, event, (instance(event), event.thread_id));
        *cached = Some((event.number, resources));
        resources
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
            Sha256::Known(hash) => Some(hash),
            Sha256::Pending | Sha256::Missing => None,
        }
    }

    fn indicator(&self, event: &Event) -> Option<IndicatorMatch> {
        self.indicators()
            .find(event, |file| self.sha256(event, file))
    }

    fn hostnames_for(&self, address: IpAddr) -> Option<Arc<[Text]>> {
        self.hostnames.for_address(address)
    }

    fn has_timed_out(&self, event: &Event) -> bool {
        TIMED_OUT.get() == Some(event.number)
    }
}

/// Runs a lookup for an event's process, and flags the event if the lookup times out.
fn look_up<Req: Serialize, Resp: DeserializeOwned>(
    lookup: &Lookup<Req, Option<Resp>>,
    event: &Event,
    request: Req,
) -> Option<Resp> {
    let Some(response) = lookup.call(event.process.key.pid, request) else {
        TIMED_OUT.set(Some(event.number));
        return None;
    };
    response
}

fn instance(event: &Event) -> Instance {
    (event.process.key.pid, event.process.key.started_boot_ns)
}

/// Returns whether a process is still running. This reads `/proc` without a timeout, so it must not
/// be called from event pipeline threads.
pub fn is_running(process: ProcessKey) -> bool {
    let directory = proc_directory((process.pid, process.started_boot_ns));
    let stat = directory.and_then(|directory| resources::stat(&directory));

    // A process whose main thread has exited looks like a zombie, even though its other threads are
    // still running.
    stat.is_some_and(|stat| stat.state != 'Z' || stat.num_threads > 1)
}

/// Returns the names of a process's first few IP sockets. Like [`is_running`], this has no timeout.
pub fn ip_sockets(process: ProcessKey) -> Vec<String> {
    let directory = proc_directory((process.pid, process.started_boot_ns));
    directory.map_or_else(Vec::new, |directory| descriptors::ip_sockets(&directory))
}

/// Returns a process's `/proc` directory; `None` if it has exited.
fn proc_directory((pid, started_boot_ns): Instance) -> Option<PathBuf> {
    let directory = tiercel_agent_host::host_files::host_proc().join(pid.to_string());
    let start_ticks = resources::stat(&directory)?.starttime;
    (started_boot_ns == 0 || start_ticks == boot_ns_to_ticks(started_boot_ns)).then_some(directory)
}

#[cfg(test)]
mod tests;
