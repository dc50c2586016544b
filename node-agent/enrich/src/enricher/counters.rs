//! Enrichment statistics.

use super::Corrections;
use crate::dns::DnsCounts;

/// A snapshot of the enricher's counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Kernel events handled.
    pub events: u64,
    /// Running processes.
    pub processes: u64,
    /// Containers with cached metadata.
    pub containers: u64,
    /// Processes evicted because the process table was full.
    pub processes_evicted: u64,
    /// Processes replaced by a new process with the same PID because their exit was not captured.
    pub processes_replaced: u64,
    /// Process table corrections made after dropped events.
    pub corrections: Corrections,
    /// Processes read from `/proc` because they were unknown.
    pub lookups: u64,
    /// Lookups of processes that had already exited.
    pub lookups_failed: u64,
    /// Lookups skipped because of the rate limit.
    pub lookups_rate_limited: u64,
    /// Events whose process was not in the process table.
    pub unknown_process_events: u64,
    /// Events for syscalls that have no event type.
    pub unknown_syscalls: u64,
    /// Events from outside the captured process tree.
    pub out_of_scope: u64,
    pub dns: DnsCounts,
}
