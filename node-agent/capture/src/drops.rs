//! Exact counts of captured and dropped events.

use super::Class;
use super::kernel_event::Text;

/// Event counts for one event class on one CPU.
///
/// `captured = delivered + dropped + rate_limited + malformed + still in the ring buffer`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClassDrops {
    pub class: Class,
    pub cpu: u16,
    /// All events, including dropped ones.
    pub captured: u64,
    /// Events dropped because the ring buffer was full.
    pub dropped: u64,
    /// Events dropped because their cgroup exceeded its rate limit while the bulk ring buffer was
    /// nearly full.
    pub rate_limited: u64,
}

/// Drop counts for one cgroup. They reset to 0 if the cgroup is evicted from the BPF map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupDrops {
    /// The cgroup ID, which is its directory's inode number in the unified hierarchy.
    pub id: u64,
    /// The cgroup's path in the unified hierarchy, if found.
    pub path: Option<Text>,
    /// Events dropped because a ring buffer was full.
    pub dropped: u64,
    /// Events dropped because the cgroup exceeded its rate limit.
    pub rate_limited: u64,
}

impl CgroupDrops {
    /// Returns the number of events dropped because of a full ring buffer or the rate limit.
    pub fn undelivered(&self) -> u64 {
        self.dropped + self.rate_limited
    }
}

/// Syscalls filtered in the kernel because no rule can match them, broken down by filter type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FilteredSyscalls {
    /// Syscalls excluded by their result or arguments, or because the process is not in a
    /// container.
    pub values: u64,
    /// Syscalls excluded by the path of the opened file.
    pub path: u64,
}

/// Counts of captured and dropped events since the source was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DropReport {
    /// One entry per class and CPU.
    pub classes: Vec<ClassDrops>,
    /// Records that could not be decoded.
    pub malformed: u64,
    /// BPF program runs that the kernel skipped and that no standby program made up for. A skipped
    /// run may have lost an event of any class, or nothing at all if its syscall isn't being
    /// captured.
    pub skipped: u64,
    /// Processes that were missed while capturing a single process tree, because the BPF map that
    /// tracks the tree was full.
    pub untracked: u64,
    /// Connections whose bytes aren't counted, because too many were open.
    pub unmeasured_connections: u64,
    /// Syscalls that were filtered in the kernel. They count as neither captured nor dropped.
    pub filtered: FilteredSyscalls,
    /// Drop counts for the cgroups that are still in the BPF map.
    pub cgroups: Vec<CgroupDrops>,
}

impl DropReport {
    /// Returns the number of captured events.
    pub fn captured(&self) -> u64 {
        self.classes.iter().map(|counts| counts.captured).sum()
    }

    /// Returns the number of events dropped because a ring buffer was full.
    pub fn dropped(&self) -> u64 {
        self.classes.iter().map(|counts| counts.dropped).sum()
    }

    /// Returns the number of events dropped because of a full ring buffer or a rate limit.
    pub fn undelivered(&self) -> u64 {
        self.dropped() + self.rate_limited()
    }

    /// Returns the number of events dropped by per-cgroup rate limits.
    pub fn rate_limited(&self) -> u64 {
        self.classes.iter().map(|counts| counts.rate_limited).sum()
    }
}
