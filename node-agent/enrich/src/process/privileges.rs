//! Privileges that a process can have acquired legitimately. If it has more, it has exploited the
//! kernel.

use tiercel_agent_capture::kernel_event::TaskIdentity;
use tiercel_agent_host::host_files::USER_NAMESPACE;

/// `CAP_SETUID` of `linux/capability.h`; with it, a process can become root.
const CAP_SETUID: u64 = 1 << 7;

/// `PROC_USER_INIT_INO` of `linux/proc_ns.h`. A process can leave the user namespace of the host,
/// but not return to it.
const USER_NAMESPACE_OF_HOST: u32 = 0xEFFF_FFFD;

/// Upper limit of the privileges of a process, updated at each exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Privileges {
    /// Capabilities that the process can have, including those that it has dropped and can regain.
    reachable: u64,
    /// User namespace to which the capabilities apply; 0 if unknown.
    user_namespace: u32,
}

impl Privileges {
    /// The limit for a process whose history is unknown, which allows everything.
    pub(crate) const UNKNOWN: Self = Self {
        reachable: u64::MAX,
        user_namespace: 0,
    };

    /// Returns the limit for a process that already ran at the start of the capture. Root may
    /// regain dropped capabilities at its next exec.
    pub(crate) fn of_running(uid: u32, permitted: u64, user_namespace: u32) -> Self {
        let reachable = if uid == 0 {
            u64::MAX
        } else {
            reachable_by(permitted)
        };
        Self {
            reachable,
            user_namespace,
        }
    }

    /// Returns the limit for a process after an exec. Root then has all capabilities that it can
    /// ever have.
    pub(crate) fn after_exec(task: &TaskIdentity) -> Self {
        let [permitted, ..] = task.capabilities;
        let reachable = if task.uid == 0 {
            permitted
        } else {
            reachable_by(permitted)
        };
        Self {
            reachable,
            user_namespace: task.namespaces[USER_NAMESPACE],
        }
    }

    /// Returns the limit for a new child of a process with this limit.
    pub(crate) fn of_child(self, child: &TaskIdentity) -> Self {
        let [permitted, ..] = child.capabilities;
        let user_namespace = child.namespaces[USER_NAMESPACE];
        let cannot_become_root = child.uid != 0 && permitted & CAP_SETUID == 0;

        if self.user_namespace == 0 {
            Self::of_running(child.uid, permitted, user_namespace)
        } else if self.user_namespace != user_namespace || cannot_become_root {
            Self::after_exec(child)
        } else {
            self
        }
    }

    /// Returns the limit after a system call has changed the privileges of one thread. Within a
    /// user namespace the limit stays, because other threads may still have their old privileges.
    pub(crate) fn after_change(self, task: &TaskIdentity) -> Self {
        if self.user_namespace == task.namespaces[USER_NAMESPACE] {
            self
        } else {
            self.of_child(task)
        }
    }

    /// Returns whether the task can have acquired its capabilities legitimately.
    pub(crate) fn allows(self, task: &TaskIdentity) -> bool {
        let [permitted, ..] = task.capabilities;
        match (self.user_namespace, task.namespaces[USER_NAMESPACE]) {
            (0, _) | (_, 0) => true,
            (before, now) if before == now => permitted & !self.reachable == 0,
            (_, now) => now != USER_NAMESPACE_OF_HOST,
        }
    }
}

fn reachable_by(permitted: u64) -> u64 {
    if permitted & CAP_SETUID == 0 {
        permitted
    } else {
        u64::MAX
    }
}
