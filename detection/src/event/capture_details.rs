//! Event data that is only available in Falco capture files (`.scap`).

use std::sync::Arc;

use tiercel_alert::Text;

use super::fd::{Endpoint, FdKind};
use super::process::Process;

/// Additional event data from a Falco capture. Live events don't have it because the agent doesn't
/// maintain a file descriptor table.
#[derive(Debug, Clone, Default)]
pub struct CaptureDetails {
    /// Whether the event's thread is unknown, in which case the process fields are missing.
    pub unknown_thread: bool,
    /// Whether this is what Falco calls a generic event, for which it records only the syscall
    /// number.
    pub generic: bool,
    /// The session leader, the process group leader in the PID namespace, and the process group
    /// leader on the host, in that order.
    pub leaders: [Option<Arc<Process>>; 3],
    /// The type of an async event, which describes the capture or the host rather than a syscall
    /// (`evt.asynctype`).
    pub async_type: Option<Text>,
    /// Nanoseconds since the first event (`evt.reltime`).
    pub since_first_ns: u64,
    /// Nanoseconds since the previous event (`evt.deltatime`).
    pub since_previous_ns: u64,
    /// Number of threads (`proc.nthreads`).
    pub thread_count: u64,
    /// File descriptor limit (`proc.fdlimit`).
    pub fd_limit: i64,
    /// Number of open descriptors (`proc.fdopencount`).
    pub fd_count: u64,
    /// Distinct kinds of open descriptors (`fd.types`). Empty if there is no descriptor table.
    pub fd_kinds: Vec<FdKind>,
    /// Kind and name of descriptors 0, 1 and 2 (`proc.stdin.name`, ...).
    pub stdio: [Option<(FdKind, Text)>; 3],
    /// Virtual, resident and swapped memory (`proc.vmsize`, ...).
    pub memory_kib: [u64; 3],
    /// The thread's major and minor page faults (`thread.pfmajor`, ...).
    pub page_faults: [u64; 2],
    /// Descriptors in a `poll` call (`fdlist.*`).
    pub polled_fds: Vec<PolledFd>,
}

/// A descriptor in a `poll` call.
#[derive(Debug, Clone, Default)]
pub struct PolledFd {
    /// Descriptor number.
    pub number: i64,
    /// Name, if known.
    pub name: Option<Text>,
    /// The client and server endpoints, in that order.
    pub endpoints: Option<(Endpoint, Endpoint)>,
}
