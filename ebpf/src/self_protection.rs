//! Events that the self-protection programs write (`src/bpf/self_protection.h`), and the keys of
//! the map with the agent's own objects.

use crate::abi::Layout;

structures! {
    /// The process that accessed the agent.
    Actor = "actor", 224 bytes {
        /// Start of the thread group leader.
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
        /// Command name, terminated by a zero byte.
        name: [u8; 16],
        /// Command name of the parent, terminated by a zero byte.
        parent_name: [u8; 16],
        /// File name of the executable, terminated by a zero byte.
        program: [u8; 32],
        /// Arguments, each terminated by a zero byte; cut if they are longer.
        arguments: [u8; 128],
    }

    /// An operation on the agent.
    TamperEvent = "tamper_event", 272 bytes {
        /// Nanoseconds since boot.
        boot_ns: u64,
        /// Result of the call; 0 for signals.
        result: i64,
        /// One of `TAMPER_*`.
        action: u32,
        /// Depends on `action`: the signal number, the ptrace request, the bpf command, the number
        /// of the resource limit, or 1 if the access was a write.
        detail: u32,
        /// The ID of the BPF object, or the file descriptor. For a signal: 1 if the kernel sent it.
        object: u32,
        /// One of `OWN_*` if `object` is an ID.
        kind: u32,
        /// Name of the file below /proc/<agent>.
        file: [u8; 16],
        /// The process that performed the operation.
        actor: Actor,
    }

    /// A thread or BPF object of the agent.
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
pub const TAMPER_TRACE: u32 = 2;
/// [`TamperEvent::action`]: process_vm_readv or process_vm_writev.
pub const TAMPER_MEMORY: u32 = 3;
/// [`TamperEvent::action`]: pidfd_getfd.
pub const TAMPER_DESCRIPTOR: u32 = 4;
/// [`TamperEvent::action`]: a file of /proc/<agent> was opened.
pub const TAMPER_PROC_FILE: u32 = 5;
/// [`TamperEvent::action`]: bpf(2) on a program, map or link of the agent.
pub const TAMPER_BPF: u32 = 6;
/// [`TamperEvent::action`]: a change of a file of the agent was denied.
pub const TAMPER_FILE: u32 = 7;
/// [`TamperEvent::action`]: a resource limit of the agent was set.
pub const TAMPER_LIMIT: u32 = 8;

/// [`OwnObject::kind`]: a thread.
pub const OWN_THREAD: u32 = 1;
/// [`OwnObject::kind`]: a BPF program.
pub const OWN_PROGRAM: u32 = 2;
/// [`OwnObject::kind`]: a map.
pub const OWN_MAP: u32 = 3;
/// [`OwnObject::kind`]: a link, which keeps a program attached.
pub const OWN_LINK: u32 = 4;
/// [`OwnObject::kind`]: the parent process, which may stop the agent.
pub const OWN_PARENT: u32 = 5;

/// Index of the counter of events for which the ring buffer had no space.
pub const UNREPORTED_DROPPED: u32 = 0;
/// Index of the counter of events that a process has repeated too often.
pub const UNREPORTED_REPEATED: u32 = 1;
