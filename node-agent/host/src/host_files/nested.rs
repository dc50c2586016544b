//! Detects *nested* nodes: nodes that are themselves containers, as in kind, k3d, minikube and LXC.

use std::sync::LazyLock;

use procfs::ProcResult;
use procfs::process::Process;

use super::namespaces::{PID_NAMESPACE, host_namespaces, namespaces};
use super::{INITIAL_PID_NAMESPACE, host_proc, is_in_host_pid_namespace, own_host_pid};

const INIT_PID: u32 = 1;

/// The inode number of the node's PID namespace, or 0 if the agent isn't allowed to read it.
static NODE_PID_NAMESPACE: LazyLock<u32> = LazyLock::new(|| {
    // The agent can always read its own namespaces, but not necessarily init's.
    if is_in_host_pid_namespace() {
        namespaces(own_host_pid())[PID_NAMESPACE]
    } else {
        host_namespaces()[PID_NAMESPACE]
    }
});

/// Returns the inode number of the node's PID namespace, unless it's the kernel's initial
/// namespace. The node consists of the processes listed in [`host_proc`].
pub fn nested_pid_namespace() -> Option<u32> {
    Some(*NODE_PID_NAMESPACE).filter(|inode| ![0, INITIAL_PID_NAMESPACE].contains(inode))
}

/// Returns whether the node is nested but the agent isn't allowed to read the node's PID namespace.
pub fn is_nested_namespace_hidden() -> bool {
    // Kernel threads only appear in the initial namespace.
    let is_nested = || {
        let name = std::fs::read_to_string(host_proc().join("2/comm"));
        !name.is_ok_and(|name| name == "kthreadd\n")
    };
    *NODE_PID_NAMESPACE == 0 && is_nested()
}

/// Returns whether the node is nested and its init has started only the agent. If so, the node is
/// probably just the agent's own container or pod.
///
/// Ignores processes started from outside, such as by `kubectl exec`. Also ignores other Tiercel
/// processes, so that `tiercel-agent doctor` gets the same result as an agent running next to it.
pub fn is_agent_alone() -> bool {
    if nested_pid_namespace().is_none() {
        return false;
    }

    // The lineage doesn't include init if the agent or an ancestor was started from outside the
    // node.
    let agent = own_host_pid();
    let lineage: Vec<u32> = std::iter::successors(Some(agent), |pid| parent_pid(*pid)).collect();
    let ancestors = if lineage.contains(&INIT_PID) {
        &lineage[1..]
    } else {
        &[INIT_PID]
    };

    !processes().any(|process| {
        ancestors.contains(&process.parent)
            && !lineage.contains(&process.pid)
            && !process.name.starts_with("tiercel")
    })
}

/// The fields that we need from `/proc/<pid>/stat`.
struct ProcessStat {
    pid: u32,
    parent: u32,
    name: String,
}

impl ProcessStat {
    fn read(process: ProcResult<Process>) -> Option<Self> {
        let stat = process.ok()?.stat().ok()?;
        Some(Self {
            pid: stat.pid.try_into().ok()?,
            parent: stat.ppid.try_into().ok()?,
            name: stat.comm,
        })
    }
}

/// Returns a process's parent PID, or `None` if the parent is outside the node. `/proc` reports
/// such a parent as PID 0.
fn parent_pid(pid: u32) -> Option<u32> {
    let process = Process::new_with_root(host_proc().join(pid.to_string()));
    ProcessStat::read(process)
        .map(|stat| stat.parent)
        .filter(|parent| *parent != 0)
}

fn processes() -> impl Iterator<Item = ProcessStat> {
    let all = procfs::process::all_processes_with_root(host_proc());
    all.into_iter().flatten().filter_map(ProcessStat::read)
}

/// Returns `(pid, parent_pid)` for every readable process on the node.
pub fn parents() -> impl Iterator<Item = (u32, u32)> {
    processes().map(|process| (process.pid, process.parent))
}
