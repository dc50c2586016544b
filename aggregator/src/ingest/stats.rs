//! Statistics of ingestion in this process.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters of this process. Unlike the replicated counters they start at 0.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) batches: AtomicU64,
    pub(super) proposals: AtomicU64,
    pub(super) proposed_items: AtomicU64,
    pub(super) acked: AtomicU64,
    pub(super) deferred: AtomicU64,
    pub(super) busy: AtomicU64,
    pub(super) unknown: AtomicU64,
    pub(super) unconfirmed: AtomicU64,
    pub(super) pending_bytes: AtomicU64,
}

/// Current values of the counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IngestStats {
    /// Connected agents.
    pub streams: u64,
    /// Received batches.
    pub batches: u64,
    /// Proposals with these batches, including those forwarded to the leader.
    pub proposals: u64,
    /// Items in these proposals.
    pub proposed_items: u64,
    /// Acked batches.
    pub acked: u64,
    /// Deferred batches, for any reason.
    pub deferred: u64,
    /// Batches deferred because too much was pending on this node.
    pub busy: u64,
    /// Batches deferred because it is unknown whether they were committed.
    pub unknown: u64,
    /// Batches of an earlier run that are sent again under new IDs, because the history could not
    /// tell whether their alerts are stored.
    pub unconfirmed: u64,
    /// Size of the alerts that wait for a proposal.
    pub pending_bytes: u64,
    /// Heartbeats dropped because too many waited for the leader.
    pub heartbeats_dropped: u64,
    /// Alerts whose host name was replaced by the name of their agent.
    pub replaced_hostnames: u64,
}

impl Counts {
    pub(super) fn stats(&self) -> IngestStats {
        let get = |count: &AtomicU64| count.load(Ordering::Relaxed);
        IngestStats {
            streams: 0,
            batches: get(&self.batches),
            proposals: get(&self.proposals),
            proposed_items: get(&self.proposed_items),
            acked: get(&self.acked),
            deferred: get(&self.deferred),
            busy: get(&self.busy),
            unknown: get(&self.unknown),
            unconfirmed: get(&self.unconfirmed),
            pending_bytes: get(&self.pending_bytes),
            heartbeats_dropped: 0,
            replaced_hostnames: 0,
        }
    }
}

pub(super) fn add(count: &AtomicU64, number: usize) {
    count.fetch_add(number as u64, Ordering::Relaxed);
}
