//! Tracks the privileges that a process could have gained legitimately. Anything beyond that
//! indicates a kernel exploit.

use tiercel_agent_capture::kernel_event::TaskIdentity;
use tiercel_agent_host::host_files::{HOST_USER_NAMESPACE, USER_NAMESPACE};

/// From `linux/capability.h`. Allows a process to become root.
const CAP_SETUID: u64 = 1 << 7;

/// An upper bound on a process's privileges, updated on every exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Privileges {
    /// Capabilities that the process may hold, including dropped ones that it can regain.
    reachable_capabilities: u64,
    /// The user namespace that the capabilities apply to; 0 if unknown.
    user_namespace: u32,
}

impl Privileges {
    /// Allows everything. Used when no reliable bound is available, such as after dropped events.
    pub(crate) const UNKNOWN: Self = Self {
        reachable_capabilities: u64::MAX,
        user_namespace: 0,
    };

    /// Returns the bound for a process whose history is unknown, such as one that was already
    /// running when capture started. A root process is allowed every capability, because it may
    /// regain dropped ones on its next exec.
    pub(crate) fn for_running(uid: u32, permitted: u64, user_namespace: u32) -> Self {
        let reachable_capabilities = if uid == 0 {
            u64::MAX
        } else {
            reachable_from(permitted)
        };
        Self {
            reachable_capabilities,
            user_namespace,
        }
    }

    /// Returns the bound after an exec. At that point, root already holds every capability that it
    /// can get.
    pub(crate) fn after_exec(task: &TaskIdentity) -> Self {
        let [permitted, ..] = task.capabilities;
        let reachable_capabilities = if task.uid == 0 {
            permitted
        } else {
            reachable_from(permitted)
        };
        Self {
            reachable_capabilities,
            user_namespace: task.namespaces[USER_NAMESPACE],
        }
    }

    /// Returns the bound for a newly forked child.
    pub(crate) fn for_child(self, child: &TaskIdentity) -> Self {
        let [permitted, ..] = child.capabilities;
        let user_namespace = child.namespaces[USER_NAMESPACE];
        let cannot_become_root = child.uid != 0 && permitted & CAP_SETUID == 0;

        if self.user_namespace == 0 {
            Self::for_running(child.uid, permitted, user_namespace)
        } else if self.user_namespace != user_namespace || cannot_become_root {
            Self::after_exec(child)
        } else {
            self
        }
    }

    /// Returns the bound after a syscall changes one thread's privileges. The bound is unchanged
    /// within a user namespace, because other threads may still have the old privileges.
    pub(crate) fn after_change(self, task: &TaskIdentity) -> Self {
        if self.user_namespace == task.namespaces[USER_NAMESPACE] {
            self
        } else {
            self.for_child(task)
        }
    }

    /// Returns whether the task could have gained its capabilities legitimately.
    pub(crate) fn allows(self, task: &TaskIdentity) -> bool {
        let [permitted, ..] = task.capabilities;
        match (self.user_namespace, task.namespaces[USER_NAMESPACE]) {
            (0, _) | (_, 0) => true,
            (before, now) if before == now => permitted & !self.reachable_capabilities == 0,
            (_, now) => now != HOST_USER_NAMESPACE,
        }
    }
}

fn reachable_from(permitted: u64) -> u64 {
    if permitted & CAP_SETUID == 0 {
        permitted
    } else {
        u64::MAX
    }
}
