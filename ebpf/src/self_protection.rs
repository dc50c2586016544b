//! Events written by the self-protection programs (`src/bpf/self_protection.h`), and keys for the
//! map of agent-owned objects.

use crate::abi::Layout;

structures! {
    /// The process that accessed the agent.
    Actor = "actor", 224 bytes {
        /// Start time of the thread group leader.
        started_boot_ns: u64,
        /// ID of the process's cgroup in the unified hierarchy.
        cgroup: u64,
        /// Thread group ID.
        pid: u32,
        /// Thread group ID of the real parent.
        parent_pid: u32,
        /// Effective user ID.
        uid: u32,
        /// Audit user ID.
        login_uid: u32,
        /// NUL-terminated command name.
        name: [u8; 16],
        /// NUL-terminated command name of the parent.
        parent_name: [u8; 16],
        /// NUL-terminated file name of the executable.
        program: [u8; 32],
        /// NUL-terminated arguments, truncated to fit.
        arguments: [u8; 128],
    }

    /// An operation that targets the agent.
    TamperEvent = "tamper_event", 272 bytes {
        /// Nanoseconds since boot.
        boot_ns: u64,
        /// Syscall return value, or 0 for signals.
        result: i64,
        /// One of `TAMPER_*`.
        action: u32,
        /// Depends on `action`: the signal number, the ptrace request, the bpf command, the rlimit
        /// resource, or a flag that is 1 for write access.
        detail: u32,
        /// The BPF object ID or file descriptor. For a signal, 1 if the kernel sent it.
        object: u32,
        /// One of `OWN_*` if `object` is an ID.
        kind: u32,
        /// File name under `/proc/<agent>`.
        file: [u8; 16],
        /// The process that performed the operation.
        actor: Actor,
    }

    /// A thread or BPF object owned by the agent.
    OwnObject = "own_object", 8 bytes {
        /// One of `OWN_*`.
        kind: u32,
        /// Thread ID, or ID of the program, map or link.
        id: u32,
    }
}

/// [`TamperEvent::action`]: a signal that terminates or stops the agent.
pub const TAMPER_SIGNAL: u32 = 1;
/// [`TamperEvent::action`]: a debugger was attached.
pub const TAMPER_PTRACE: u32 = 2;
/// [`TamperEvent::action`]: process_vm_readv or process_vm_writev.
pub const TAMPER_PROCESS_VM: u32 = 3;
/// [`TamperEvent::action`]: pidfd_getfd.
pub const TAMPER_PIDFD_GETFD: u32 = 4;
/// [`TamperEvent::action`]: a file under `/proc/<agent>` was opened.
pub const TAMPER_PROC_FILE: u32 = 5;
/// [`TamperEvent::action`]: bpf(2) on one of the agent's programs, maps or links.
pub const TAMPER_BPF: u32 = 6;
/// [`TamperEvent::action`]: a change to one of the agent's files was denied.
pub const TAMPER_FILE: u32 = 7;
/// [`TamperEvent::action`]: one of the agent's resource limits was set.
pub const TAMPER_PRLIMIT: u32 = 8;

/// [`OwnObject::kind`]: a thread.
pub const OWN_THREAD: u32 = 1;
/// [`OwnObject::kind`]: a BPF program.
pub const OWN_PROGRAM: u32 = 2;
/// [`OwnObject::kind`]: a map.
pub const OWN_MAP: u32 = 3;
/// [`OwnObject::kind`]: a link, which keeps a program attached.
pub const OWN_LINK: u32 = 4;
/// [`OwnObject::kind`]: the parent process, which is allowed to stop the agent.
pub const OWN_PARENT: u32 = 5;

/// Counter index for events dropped because the ring buffer was full.
pub const UNREPORTED_DROPPED: u32 = 0;
/// Counter index for events suppressed because a process repeated them too often.
pub const UNREPORTED_RATE_LIMITED: u32 = 1;
