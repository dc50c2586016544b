//! Nodes that are containers themselves, as in kind, k3d, minikube and LXC.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::namespaces::{PID_NAMESPACE, host_namespaces, namespaces};
use super::{INITIAL_PID_NAMESPACE, has_host_pids, host_proc, own_host_pid};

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
pub(crate) fn nested_pid_namespace() -> Option<u32> {
    Some(*PID_NAMESPACE_OF_NODE).filter(|inode| ![0, INITIAL_PID_NAMESPACE].contains(inode))
}

/// Returns whether the node is nested, and has no processes but the agent with its ancestors and
/// descendants. It is then probably only the agent's own container.
pub(crate) fn is_agent_alone() -> bool {
    if nested_pid_namespace().is_none() {
        return false;
    }

    let parents: BTreeMap<u32, u32> = parents().collect();
    let ancestry = |pid: u32| {
        let line = std::iter::successors(Some(pid), |pid| parents.get(pid).copied());
        line.take(parents.len()).collect::<Vec<u32>>()
    };

    let agent = own_host_pid();
    let ancestors = ancestry(agent);
    parents
        .keys()
        .all(|pid| ancestors.contains(pid) || ancestry(*pid).contains(&agent))
}

/// Returns (process, parent) for all readable processes of the node.
pub(crate) fn parents() -> impl Iterator<Item = (u32, u32)> {
    let processes = procfs::process::all_processes_with_root(host_proc())
        .into_iter()
        .flatten();
    processes.filter_map(Result::ok).filter_map(|process| {
        let stat = process.stat().ok()?;
        let pid = u32::try_from(stat.pid).ok()?;
        let parent = u32::try_from(stat.ppid).ok()?;
        Some((pid, parent))
    })
}
