//! Events as plain data: one operation of a process or one request to an API server, with all data
//! that rules can use.
//!
//! Events are created by the `enrich` module of the agent and read by the engine. All text is
//! UTF-8; other bytes are replaced by U+FFFD when the event is created, as in Falco 0.44.

mod audit_event;
mod capture_details;
pub mod cgroup;
mod context;
mod dns;
mod fd;
pub mod flags;
mod kind;
mod kind_set;
mod origin;
mod parameter;
pub mod path;
mod process;
mod schema;
mod script;
mod source;
mod syscall_numbers;

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};

pub use audit_event::AuditEvent;
pub use capture_details::{CaptureDetails, Polled};
pub use context::{EventContext, HashedFile, HostState, IndicatorMatch, Resources};
pub use dns::{DnsMessage, DnsPacket};
pub use fd::{Endpoint, FdKind, FileDescriptor, L4Protocol, Role, Socket};
pub use kind::{EventKind, kinds};
pub use kind_set::KindSet;
pub use origin::{Launcher, Origin, SshConnection};
pub use parameter::{FlagTable, Parameter, ParameterValue, Parameters};
pub use process::{
    Capabilities, Container, Descriptors, INIT_PID, KubernetesObject, Mount, NANOSECONDS_PER_TICK,
    Process, ProcessKey, User,
};
pub use schema::{ParameterType, Schema};
pub use source::EventSource;
pub use syscall_numbers::kind_of;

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

/// Whether user space could have changed values of the event during the call (`evt.trust`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Trust {
    /// Every path and address that rules test was read from kernel objects.
    #[default]
    Kernel,
    /// At least one of them was read from user memory.
    User,
}

/// Another form of the paths of a call: normalised, or with symbolic links resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathAlias {
    /// The path that the call removes or links to.
    pub old: Option<Text>,
    /// The path that the call creates or changes.
    pub new: Option<Text>,
}

/// One operation of a process.
#[derive(Debug, Clone)]
pub struct Event {
    /// Sequence number of the event in this agent, starting at 1 (`evt.num`).
    pub number: u64,
    /// Kernel time of the event (`evt.time`).
    pub time: Timestamp,
    /// The CPU of the event (`evt.cpu`).
    pub cpu: u16,
    /// The event type (`evt.type`).
    pub kind: EventKind,
    /// The kernel interface that was used.
    pub via: SyscallInterface,
    /// Whether user space could have changed values of the event.
    pub trust: Trust,
    /// Thread ID on the host (`thread.tid`).
    pub thread_id: i64,
    /// Thread ID in its PID namespace (`thread.vtid`).
    pub virtual_thread_id: i64,
    /// The process, in its state after the event.
    pub process: Arc<Process>,
    /// The ancestors, parent first (`proc.aname[1]` is `lineage[0]`), up to the init of the host.
    pub lineage: Arc<[Arc<Process>]>,
    /// Result of the call (`evt.rawres`); `None` for events without a result.
    pub result: Option<i64>,
    /// Parameters with Falco's names and order (`evt.arg.*`, `evt.args`).
    pub parameters: Parameters,
    /// The descriptor that the event created or used (`fd.*`).
    pub fd: Option<FileDescriptor>,
    /// The message of an event of the type `dns` or `dns_query` (`dns.*`).
    pub dns: Option<Box<DnsMessage>>,
    /// Other forms of the paths of a call that changes files by name. Rules are evaluated for each.
    pub path_aliases: Vec<PathAlias>,
    /// Position in the event stream, and access to the host.
    pub context: EventContext,
    /// Further data, only from Falco captures.
    pub details: Option<Box<CaptureDetails>>,
}

impl Event {
    /// Returns the first process of the tree that the event's process belongs to. Falco's captures
    /// do not record the tree, so for them it is derived from the current ancestors.
    pub fn tree(&self) -> ProcessKey {
        if self.details.is_none() {
            return self.process.tree();
        }

        let mut first = &self.process;
        for (index, parent) in self.lineage.iter().enumerate() {
            let grandparent = self.lineage.get(index + 1).map(|process| process.key);
            if !first.continues_tree_of(parent, grandparent) {
                break;
            }
            first = parent;
        }
        first.key
    }
}
