//! Nodes that are containers themselves, as in kind, k3d, minikube and LXC.

use std::sync::LazyLock;

use procfs::ProcResult;
use procfs::process::Process;

use super::namespaces::{PID_NAMESPACE, host_namespaces, namespaces};
use super::{INITIAL_PID_NAMESPACE, has_host_pids, host_proc, own_host_pid};

const INIT: u32 = 1;

/// 0 if the agent may not read the namespace.
static PID_NAMESPACE_OF_NODE: LazyLock<u32> = LazyLock::new(|| {
    // The namespaces of init can be hidden from the agent, but its own never are.
    if has_host_pids() {
        namespaces(own_host_pid())[PID_NAMESPACE]
    } else {
        host_namespaces()[PID_NAMESPACE]
    }
});

/// Returns the inode number of the node's PID namespace, if that is not the initial one of the
/// kernel. The node consists of the processes that [`host_proc`] lists.
pub fn nested_pid_namespace() -> Option<u32> {
    Some(*PID_NAMESPACE_OF_NODE).filter(|inode| ![0, INITIAL_PID_NAMESPACE].contains(inode))
}

/// Returns whether the node is nested, but the agent may not read which PID namespace it has.
pub fn is_nested_namespace_hidden() -> bool {
    // Only the initial namespace contains the threads of the kernel.
    let is_nested = || {
        let name = std::fs::read_to_string(host_proc().join("2/comm"));
        !name.is_ok_and(|name| name == "kthreadd\n")
    };
    *PID_NAMESPACE_OF_NODE == 0 && is_nested()
}

/// Returns whether the node is nested, and its init has started nothing but the agent. The node is
/// then probably only the agent's own container or pod.
///
/// Processes that have entered from outside, as by `kubectl exec`, do not count. Neither do the
/// other processes of Tiercel, so that `doctor` agrees with a running agent.
pub fn is_agent_alone() -> bool {
    if nested_pid_namespace().is_none() {
        return false;
    }

    // `line` has the PIDs of the agent and of its ancestors. It does not include init if one of
    // these processes has entered the node from outside.
    let agent = own_host_pid();
    let line: Vec<u32> = std::iter::successors(Some(agent), |pid| parent_of(*pid)).collect();
    let starters = if line.contains(&INIT) {
        &line[1..]
    } else {
        &[INIT]
    };

    !processes().any(|process| {
        starters.contains(&process.parent)
            && !line.contains(&process.pid)
            && !process.name.starts_with("tiercel")
    })
}

/// A process of the node, as its file `stat` describes it.
struct Entry {
    pid: u32,
    parent: u32,
    name: String,
}

impl Entry {
    fn read(process: ProcResult<Process>) -> Option<Self> {
        let stat = process.ok()?.stat().ok()?;
        Some(Self {
            pid: stat.pid.try_into().ok()?,
            parent: stat.ppid.try_into().ok()?,
            name: stat.comm,
        })
    }
}

/// Returns `None` for a parent outside of the node, which /proc shows as 0.
fn parent_of(pid: u32) -> Option<u32> {
    let process = Process::new_with_root(host_proc().join(pid.to_string()));
    Entry::read(process)
        .map(|entry| entry.parent)
        .filter(|parent| *parent != 0)
}

fn processes() -> impl Iterator<Item = Entry> {
    let all = procfs::process::all_processes_with_root(host_proc());
    all.into_iter().flatten().filter_map(Entry::read)
}

/// Returns (process, parent) for all readable processes of the node.
pub fn parents() -> impl Iterator<Item = (u32, u32)> {
    processes().map(|process| (process.pid, process.parent))
}
