//! The position of an event in its stream, and data that is read from the host only when a rule
//! needs it.

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};

use super::{Event, FdKind};

/// The entry of a list of indicators that an event matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndicatorMatch {
    /// The name of the list.
    pub list: Text,
    /// The entry: an address, a network, a domain or a hash.
    pub value: String,
}

/// The position of an event in its stream, and access to the host.
#[derive(Debug, Clone, Default)]
pub struct EventContext {
    /// Whether a lookup for the event timed out (`evt.is_incomplete`).
    pub is_incomplete: bool,
    /// Time of the first event in the stream (`evt.reltime`).
    pub first: Timestamp,
    /// Time of the previous event (`evt.deltatime`); for the first event its own time.
    pub previous: Timestamp,
    /// The difference between the time of the event and its time since boot; 0 if unknown. Unlike
    /// the wall clock, the time since boot does not jump.
    pub boot_offset_ns: u64,
    /// Reads data that the event does not contain. This is `None` if no rule needs such data, or if
    /// the event was not captured live.
    pub host: Option<Arc<dyn HostState>>,
    /// The addresses of the open logins of the user, if the process is below tmux or a similar
    /// program (`origin.address`).
    pub open_logins: Option<Text>,
}

/// Resource usage of a process.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Resources {
    /// Number of threads (`proc.nthreads`).
    pub threads: u64,
    /// Memory in KiB: size, resident, swapped (`proc.vmsize`, ...); `None` for a process without
    /// memory.
    pub memory_kib: Option<[u64; 3]>,
    /// Page faults of the thread: major, minor (`thread.pfmajor`, ...).
    pub page_faults: [u64; 2],
    /// CPU time in user space and in the kernel, in percent of the lifetime of the thread
    /// (`thread.cpu.user`, ...).
    pub cpu_percent: [f64; 2],
    /// Maximum number of descriptors (`proc.fdlimit`).
    pub fd_limit: i64,
}

/// A file of a process that can be hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HashedFile {
    Executable,
    /// The file in `proc.script`.
    Script,
}

impl HashedFile {
    pub const ALL: [Self; 2] = [Self::Executable, Self::Script];
}

/// Current state of the host, read while an event is evaluated; it can be newer than the event. All
/// methods return `None` if the process has exited, even if its PID was reused.
pub trait HostState: std::fmt::Debug + Send + Sync {
    /// Returns the resource usage of the process.
    fn resources(&self, event: &Event) -> Option<Resources>;

    /// Returns the number of open descriptors (`proc.fdopencount`).
    fn fd_count(&self, event: &Event) -> Option<u64>;

    /// Returns the kinds of the open descriptors without duplicates (`fd.types`).
    fn fd_kinds(&self, event: &Event) -> Option<Vec<FdKind>>;

    /// Returns kind and name of a descriptor (`proc.stdin.name`, ...).
    fn descriptor(&self, event: &Event, number: u32) -> Option<(FdKind, Text)>;

    /// Returns the SHA-256 of a file of the process in hexadecimal digits, if it is known by now.
    /// Never blocks.
    fn sha256(&self, event: &Event, file: HashedFile) -> Option<Text>;

    /// Returns the entry in the lists of indicators that the event matches (`indicator.*`).
    fn indicator(&self, event: &Event) -> Option<IndicatorMatch>;

    /// Returns the host names in rules that resolve to the address (`fd.sip.name`, ...), if the
    /// agent resolves these names itself. Never blocks.
    fn names_of(&self, address: IpAddr) -> Option<Arc<[Text]>>;

    /// Returns whether a call of another method of this trait has timed out for the event, on the
    /// current thread.
    fn has_timed_out(&self, event: &Event) -> bool;
}
