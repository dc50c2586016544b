//! Data that only Falco captures contain.

use std::sync::Arc;

use tiercel_alert::Text;

use super::fd::{Endpoint, FdKind};
use super::process::Process;

/// Further data of an event from a Falco capture. Live events do not have this data, because the
/// agent keeps no table of descriptors.
#[derive(Debug, Clone, Default)]
pub struct CaptureDetails {
    /// The thread of the event is unknown, so the process fields are missing.
    pub without_process: bool,
    /// Falco recorded only the number of the system call.
    pub generic: bool,
    /// Three leader processes, in this order: the session leader, the process group leader in the
    /// PID namespace, and the process group leader on the host.
    pub leaders: [Option<Arc<Process>>; 3],
    /// Type of an event that describes the capture or the host instead of a system call
    /// (`evt.asynctype`).
    pub notice: Option<Text>,
    /// Nanoseconds since the first event (`evt.reltime`).
    pub since_first_ns: u64,
    /// Nanoseconds since the previous event (`evt.deltatime`).
    pub since_previous_ns: u64,
    /// Number of threads (`proc.nthreads`).
    pub threads: u64,
    /// Maximum number of descriptors (`proc.fdlimit`).
    pub fd_limit: i64,
    /// Number of open descriptors (`proc.fdopencount`).
    pub fd_count: u64,
    /// Kinds of the open descriptors without duplicates (`fd.types`); empty if there is no
    /// descriptor table.
    pub fd_kinds: Vec<FdKind>,
    /// Kind and name of descriptors 0, 1 and 2 (`proc.stdin.name`, ...).
    pub standard: [Option<(FdKind, Text)>; 3],
    /// Memory of the process in KiB: size, resident, swapped (`proc.vmsize`, ...).
    pub memory_kib: [u64; 3],
    /// Page faults of the thread: major, minor (`thread.pfmajor`, ...).
    pub page_faults: [u64; 2],
    /// Descriptors in a `poll` call (`fdlist.*`).
    pub polled: Vec<Polled>,
}

/// A descriptor in a `poll` call.
#[derive(Debug, Clone, Default)]
pub struct Polled {
    /// Descriptor number.
    pub number: i64,
    /// Name, if known.
    pub name: Option<Text>,
    /// Both ends of the connection, client first.
    pub ends: Option<(Endpoint, Endpoint)>,
}
