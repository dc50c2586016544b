//! Plain data types for events. An event describes one operation by a process or one Kubernetes API
//! request, with everything that rules can match on.
//!
//! The agent's `enrich` module creates events, and the engine reads them. All strings are UTF-8:
//! invalid bytes are replaced with U+FFFD when the event is created, as in Falco 0.44.

mod audit_event;
mod capture_details;
pub mod cgroup;
mod context;
mod dns;
mod exec_session;
mod fd;
pub mod flags;
mod identity;
mod kind;
mod missing_parameters;
mod origin;
mod parameter;
pub mod path;
mod process;
mod real_name;
mod schema;
mod script;
mod source;
mod syscall_numbers;

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};

pub use audit_event::AuditEvent;
pub use capture_details::{CaptureDetails, PolledFd};
pub use context::{
    Download, DownloadChannel, Downloader, EventContext, FileChange, HashedFile, HostState,
    IndicatorMatch, Resources,
};
pub use dns::{DnsMessage, DnsPacket};
pub use exec_session::ExecSession;
pub use fd::{Endpoint, FdKind, FileDescriptor, L4Protocol, Role, Socket};
pub use identity::{NANOSECONDS_PER_TICK, ProcessKey, User};
pub use kind::{EventKind, KindSet, kinds};
pub use origin::{Launcher, Origin, Server, ServerRole, SshConnection, SshSocket};
pub use parameter::{FlagTable, Parameter, ParameterValue, Parameters};
pub use process::{
    Capabilities, Container, ContainerEntry, ContainerSpec, Descriptors, INIT_PID,
    KubernetesObject, LINEAGE_DEPTH_MAX, Mount, NODE_ROOT_LINK, Process, RuntimeCommand,
};
pub use schema::{ParameterType, Schema};
pub use script::{CodeSource, evaluated_commands, file_name};
pub use source::EventSource;
pub use syscall_numbers::kind_for_syscall;

/// The syscalls that create a process or thread.
pub(crate) const FORK_KINDS: [EventKind; 4] =
    [kinds::CLONE, kinds::CLONE3, kinds::FORK, kinds::VFORK];

/// The syscalls that give an existing file a new name.
pub const NEW_NAME_KINDS: [EventKind; 5] = [
    kinds::RENAME,
    kinds::RENAMEAT,
    kinds::RENAMEAT2,
    kinds::LINK,
    kinds::LINKAT,
];

/// The kernel interface that the process used (`evt.via`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SyscallInterface {
    /// The native system call table.
    #[default]
    Syscall,
    /// An io_uring request.
    IoUring,
    /// The 32-bit system call table on a 64-bit kernel.
    Compat,
}

/// Whether user space could have tampered with the event's values during the syscall (`evt.trust`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Trust {
    /// Every path and address that rules test was read from kernel objects.
    #[default]
    Kernel,
    /// At least one path or address was read from user memory.
    User,
}

/// An alternate form of a syscall's paths, either normalized or with symlinks resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathAlias {
    /// The path that the call removes or links to.
    pub old: Option<Text>,
    /// The path that the call creates or changes.
    pub new: Option<Text>,
}

/// A single operation performed by a process.
#[derive(Debug, Clone)]
pub struct Event {
    /// Per-agent sequence number, starting at 1 (`evt.num`).
    pub number: u64,
    /// Kernel timestamp (`evt.time`).
    pub time: Timestamp,
    /// The CPU that the event occurred on (`evt.cpu`).
    pub cpu: u16,
    /// The event type (`evt.type`).
    pub kind: EventKind,
    /// The kernel interface that was used.
    pub via: SyscallInterface,
    /// Whether user space could have tampered with the event's values.
    pub trust: Trust,
    /// Thread ID on the host (`thread.tid`).
    pub thread_id: i64,
    /// Thread ID in its PID namespace (`thread.vtid`).
    pub virtual_thread_id: i64,
    /// The process state after the event.
    pub process: Arc<Process>,
    /// Ancestors from the parent up to the host's init. `proc.aname[1]` is `lineage[0]`.
    pub lineage: Arc<[Arc<Process>]>,
    /// The syscall's return value, if any (`evt.rawres`).
    pub result: Option<i64>,
    /// Parameters with Falco's names and order (`evt.arg.*`, `evt.args`).
    pub parameters: Parameters,
    /// The descriptor that the event created or used (`fd.*`).
    pub fd: Option<FileDescriptor>,
    /// The parsed message, for `dns` and `dns_query` events (`dns.*`).
    pub dns: Option<Box<DnsMessage>>,
    /// Alternate paths for a syscall that modifies files by name. Rules are evaluated against each
    /// alias.
    pub path_aliases: Vec<PathAlias>,
    /// Timing information from the event stream, and a handle for looking up host data.
    pub context: EventContext,
    /// Additional data that is only available for events read from a Falco capture file.
    pub capture_details: Option<Box<CaptureDetails>>,
}

impl Event {
    /// Returns the first truncated path among the executable, the script, the files that the
    /// syscall used, a new program's standard streams and the working directory.
    pub fn truncated_path(&self) -> Option<&Text> {
        let fd_names = self
            .fd
            .iter()
            .flat_map(|fd| std::iter::once(&fd.name).chain(&fd.aliases));
        let arguments = self.parameters.iter().filter_map(|parameter| {
            let ParameterValue::Path { resolved, .. } = &parameter.value else {
                return None;
            };
            resolved.as_ref()
        });
        let descriptors = self.process.descriptors.as_deref();
        let streams = descriptors
            .filter(|_| self.kind == kinds::EXECVE)
            .into_iter()
            .flat_map(|descriptors| descriptors.stdio.iter().flatten().map(|(_, name)| name));
        std::iter::once(&self.process.exe_path)
            .chain(&self.process.script)
            .chain(fd_names)
            .chain(arguments)
            .chain(streams)
            .chain([&self.process.cwd])
            .find(|name| path::is_truncated(name))
    }

    /// Returns the root of the event's process tree. Falco captures don't record the root, so for
    /// their events it is derived from the current ancestors.
    pub fn tree(&self) -> ProcessKey {
        if self.capture_details.is_none() {
            return self.process.tree();
        }

        let mut root = &self.process;
        for (index, parent) in self.lineage.iter().enumerate() {
            let grandparent = self.lineage.get(index + 1).map(|process| process.key);
            if !root.inherits_tree_from(parent, grandparent) {
                break;
            }
            root = parent;
        }
        root.key
    }
}
