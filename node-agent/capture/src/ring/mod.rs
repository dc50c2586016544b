//! Reads the three ring buffers as one stream.

mod merge;
mod poll_interval;

use std::os::fd::{AsFd, BorrowedFd};

use aya::maps::{MapData, RingBuf};
use tiercel_agent_host::clock::boot_ns;

pub(super) use poll_interval::PollInterval;

use self::merge::Merge;
use super::{KernelEvent, Progress, ReadResult, decode};

/// Limit of records per ring buffer in one read; it takes about 4 ms at 1 µs per record.
const RECORDS_PER_BUFFER_MAX: usize = 4096;

/// Limit of events that wait in memory while detection is busy. The value is half the number of
/// critical events that the mailbox of detection can hold.
const BUFFERED_MAX: usize = 32_768;

/// How long events are held back in [`Merge`], because older events may still be on their way. A
/// BPF program takes the timestamp at its start and submits the record at its end, some
/// microseconds later, with preemption disabled.
pub(super) const SETTLE_NS: u64 = 200_000;

/// Reads the ring buffers of all classes.
pub(super) struct RingBuffers {
    /// The ring buffers in the order of reading: bulk, normal, critical. Because the critical one
    /// is read last, an exec is never in a later batch than an open that followed it.
    buffers: [RingBuf<MapData>; 3],
    merge: Merge,
    malformed: u64,
}

impl std::fmt::Debug for RingBuffers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RingBuffers")
            .field("malformed", &self.malformed)
            .finish_non_exhaustive()
    }
}

impl RingBuffers {
    pub(super) fn new(
        critical: RingBuf<MapData>,
        normal: RingBuf<MapData>,
        bulk: RingBuf<MapData>,
    ) -> Self {
        Self {
            buffers: [bulk, normal, critical],
            merge: Merge::default(),
            malformed: 0,
        }
    }

    /// Appends the events that are ready in the order of their timestamps, up to the limit of each
    /// ring buffer.
    pub(super) fn drain(&mut self, batch: &mut Vec<KernelEvent>) -> ReadResult {
        let mut horizon_ns = boot_ns().saturating_sub(SETTLE_NS);
        let mut progress = Progress::CaughtUp;

        for ring in 0..self.buffers.len() {
            if let Some(last_ns) = self.read(ring, RECORDS_PER_BUFFER_MAX) {
                // This ring buffer has unread records, so newer events of the others must wait.
                progress = Progress::More;
                horizon_ns = horizon_ns.min(last_ns.saturating_sub(SETTLE_NS));
            }
        }

        ReadResult {
            events: self.merge.release(horizon_ns, batch),
            progress,
        }
    }

    pub(super) fn buffer_critical_events(&mut self) {
        let critical = self.buffers.len() - 1;
        let space = BUFFERED_MAX.saturating_sub(self.merge.len());
        self.read(critical, space);
    }

    /// Reads up to `limit` records of one ring buffer. Returns `None` if the ring buffer ran empty,
    /// otherwise the timestamp of the last record that was read.
    fn read(&mut self, ring: usize, limit: usize) -> Option<u64> {
        let mut last_ns = 0;
        for _ in 0..limit {
            match decode::kernel_event(&self.buffers[ring].next()?) {
                Ok(event) => {
                    last_ns = event.boot_ns;
                    self.merge.push(event);
                }
                Err(_) => self.malformed += 1,
            }
        }
        Some(last_ns)
    }

    pub(super) fn has_unsettled_events(&self) -> bool {
        self.merge.len() > 0
    }

    pub(super) fn malformed(&self) -> u64 {
        self.malformed
    }

    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.buffers.iter().map(AsFd::as_fd).collect()
    }
}
