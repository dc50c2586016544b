//! An event's context: timing information from the event stream, and host data that is looked up on
//! demand.

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};

use super::{Event, FdKind};

/// A threat indicator that matches an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndicatorMatch {
    /// The name of the indicator list.
    pub list: Text,
    /// The matching address, network, domain or hash.
    pub value: String,
}

/// Timing information from the event stream, and a handle for looking up host data.
#[derive(Debug, Clone, Default)]
pub struct EventContext {
    /// Whether a lookup for the event timed out (`evt.is_incomplete`).
    pub is_incomplete: bool,
    /// Whether a ptrace call targets a fork of the caller (`evt.is_tracing_fork`).
    pub is_tracing_fork: bool,
    /// Time of the first event in the stream (`evt.reltime`).
    pub first_event_time: Timestamp,
    /// Time of the previous event (`evt.deltatime`). The first event uses its own timestamp.
    pub previous_event_time: Timestamp,
    /// Offset between the event's wall-clock time and its time since boot, or 0 if unknown. Unlike
    /// the wall clock, time since boot never jumps.
    pub boot_offset_ns: u64,
    /// Looks up data that isn't in the event. `None` if no rule needs host lookups or the event
    /// wasn't captured live.
    pub host: Option<Arc<dyn HostState>>,
    /// Source addresses of the user's open login sessions (`origin.address`). Only set if the
    /// process runs under tmux or a similar program.
    pub open_logins: Option<Text>,
    /// The download that the event causes to run (`proc.download.*`).
    pub download: Option<Box<Download>>,
    /// What the event did to an older file (`fs.change`).
    pub file_change: Option<FileChange>,
}

/// What happened to a file that the process's login, job, service or container didn't just create.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileChange {
    Removed,
    /// It has new contents, or its directory has gained an unrelated file for it.
    Rewritten,
    /// It's gone, and new contents have taken its place under another name.
    Replaced,
}

impl FileChange {
    pub fn name(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::Rewritten => "rewritten",
            Self::Replaced => "replaced",
        }
    }
}

/// A process that received content from the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Downloader {
    pub name: Text,
    pub command_line: Text,
    /// Whether the process had connected to a public address.
    pub is_public: bool,
}

/// Downloaded content that is being run as code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Download {
    pub downloader: Downloader,
    pub channel: DownloadChannel,
}

/// How downloaded content reached the process that runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DownloadChannel {
    File(Text),
    Pipe,
    /// A shell's command substitution, as in `sh -c "$(curl URL)"`.
    Substitution,
}

impl DownloadChannel {
    pub fn name(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Pipe => "pipe",
            Self::Substitution => "substitution",
        }
    }

    pub fn path(&self) -> Option<&Text> {
        match self {
            Self::File(path) => Some(path),
            Self::Pipe | Self::Substitution => None,
        }
    }
}

/// Resource usage of a process.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Resources {
    /// Number of threads (`proc.nthreads`).
    pub threads: u64,
    /// Virtual, resident and swapped memory (`proc.vmsize`, ...). `None` if the process has no
    /// address space.
    pub memory_kib: Option<[u64; 3]>,
    /// The thread's major and minor page faults (`thread.pfmajor`, ...).
    pub page_faults: [u64; 2],
    /// User and system CPU time as a percentage of the thread's lifetime (`thread.cpu.user`, ...).
    pub cpu_percent: [f64; 2],
    /// File descriptor limit (`proc.fdlimit`).
    pub fd_limit: i64,
}

/// Selects which of a process's files to hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HashedFile {
    Executable,
    /// The file in `proc.script`.
    Script,
}

impl HashedFile {
    pub const ALL: [Self; 2] = [Self::Executable, Self::Script];
}

/// Live host state. It is read during rule evaluation, so it can be newer than the event. Process
/// lookups return `None` if the process has exited, even if its PID was reused.
pub trait HostState: std::fmt::Debug + Send + Sync {
    /// Returns the process's resource usage.
    fn resources(&self, event: &Event) -> Option<Resources>;

    /// Returns the number of open descriptors (`proc.fdopencount`).
    fn fd_count(&self, event: &Event) -> Option<u64>;

    /// Returns the distinct kinds of open descriptors (`fd.types`).
    fn fd_kinds(&self, event: &Event) -> Option<Vec<FdKind>>;

    /// Returns a descriptor's kind and name (`proc.stdin.name`, ...).
    fn descriptor(&self, event: &Event, number: u32) -> Option<(FdKind, Text)>;

    /// Returns the file's hex-encoded SHA-256 hash, if it is already available. Never blocks.
    fn sha256(&self, event: &Event, file: HashedFile) -> Option<Text>;

    /// Returns the threat indicator that matches the event (`indicator.*`).
    fn indicator(&self, event: &Event) -> Option<IndicatorMatch>;

    /// Returns the hostnames that appear in rules and resolve to `address` (`fd.sip.name`, ...).
    /// Only available if the agent is configured to resolve these names itself. Never blocks.
    fn hostnames_for(&self, address: IpAddr) -> Option<Arc<[Text]>>;

    /// Returns whether any lookup for this event timed out on the current thread.
    fn has_timed_out(&self, event: &Event) -> bool;
}
