//! Exact counts of captured and dropped events.

use super::Class;
use super::kernel_event::Text;

/// Events of one class on one CPU. `captured = delivered + dropped + rate_limited + malformed +
/// still in the ring buffer`.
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

/// Dropped events of one cgroup. The counts restart from 0 if the BPF map has evicted the cgroup in
/// between.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupDrops {
    /// ID of the cgroup: the inode number of its directory in the unified hierarchy.
    pub id: u64,
    /// Path of the cgroup in the unified hierarchy; `None` if it was not found.
    pub path: Option<Text>,
    /// Events dropped because a ring buffer was full.
    pub dropped: u64,
    /// Events dropped because the cgroup exceeded its rate limit.
    pub rate_limited: u64,
}

impl CgroupDrops {
    /// Returns the number of events dropped by a full ring buffer or by the rate limit.
    pub fn undelivered(&self) -> u64 {
        self.dropped + self.rate_limited
    }
}

/// System calls that were filtered in the kernel because no rule can match them, by the deciding
/// criterion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FilteredSyscalls {
    /// Calls excluded by their result or arguments, or because the process is not in a container.
    pub values: u64,
    /// Calls excluded by the path of the opened file.
    pub path: u64,
}

/// Counts of captured and dropped events since the source was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DropReport {
    /// One row for each class and CPU.
    pub classes: Vec<ClassDrops>,
    /// Records that could not be decoded.
    pub malformed: u64,
    /// Runs of BPF programs that the kernel has skipped, and that no standby has made up for. Each
    /// may have been an event of any class, or a system call that is not captured anyway.
    pub skipped: u64,
    /// Processes of the captured process tree that are not captured, because the BPF map of the
    /// scope was full.
    pub untracked: u64,
    /// System calls that were filtered in the kernel; they are neither captured nor dropped.
    pub filtered: FilteredSyscalls,
    /// Dropped events by cgroup, for the cgroups that the BPF map still contains.
    pub cgroups: Vec<CgroupDrops>,
}

impl DropReport {
    /// Returns the number of captured events.
    pub fn captured(&self) -> u64 {
        self.classes.iter().map(|row| row.captured).sum()
    }

    /// Returns the number of events dropped because a ring buffer was full.
    pub fn dropped(&self) -> u64 {
        self.classes.iter().map(|row| row.dropped).sum()
    }

    /// Returns the number of events dropped by a full ring buffer or by a rate limit.
    pub fn undelivered(&self) -> u64 {
        self.dropped() + self.rate_limited()
    }

    /// Returns the number of events dropped by rate limits of cgroups.
    pub fn rate_limited(&self) -> u64 {
        self.classes.iter().map(|row| row.rate_limited).sum()
    }
}
