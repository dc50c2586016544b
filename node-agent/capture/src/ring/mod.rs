//! Reads the three ring buffers as one stream.

mod merge;
mod poll_interval;
mod wakeups;

use std::os::fd::{AsFd, BorrowedFd};

use aya::maps::{Map, MapData, MapError, RingBuf};
use tiercel_agent_host::clock::boot_ns;

pub(super) use poll_interval::PollInterval;

use self::merge::Merge;
use self::wakeups::Wakeups;
use super::{KernelEvent, Progress, ReadResult, decode};

/// Maximum number of records to read from each ring buffer per pass. Reading this many takes about
/// 4ms at 1µs per record.
const RECORDS_PER_BUFFER_MAX: usize = 4096;

/// Maximum number of events to buffer in memory while the detection thread is busy. This is half
/// the number of critical events that the detection queue can hold.
const BUFFERED_EVENTS_MAX: usize = 32_768;

/// How long [`Merge`] holds events back in case older ones are still in flight. A BPF program takes
/// its timestamp on entry and submits the record a few microseconds later, with preemption
/// disabled.
pub(super) const SETTLE_NS: u64 = 200_000;

/// One memory-mapped ring buffer.
pub(super) struct Ring {
    records: RingBuf<MapData>,
    wakeups: Wakeups,
}

impl Ring {
    pub(super) fn new(map: Map) -> Result<Self, MapError> {
        let records = RingBuf::<MapData>::try_from(map)?;
        let wakeups = Wakeups::new(records.as_fd())?;
        Ok(Self { records, wakeups })
    }
}

/// Reads the ring buffers for all event classes.
pub(super) struct RingBuffers {
    /// The ring buffers in read order: bulk, normal, critical. Reading the critical buffer last
    /// ensures that an exec never lands in a later batch than an open that followed it.
    buffers: [Ring; 3],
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
    pub(super) fn new(critical: Ring, normal: Ring, bulk: Ring) -> Self {
        Self {
            buffers: [bulk, normal, critical],
            merge: Merge::default(),
            malformed: 0,
        }
    }

    /// Reads up to [`RECORDS_PER_BUFFER_MAX`] records from each ring buffer, and appends the events
    /// that no longer need to be held back to `batch`, in timestamp order.
    pub(super) fn drain(&mut self, batch: &mut Vec<KernelEvent>) -> ReadResult {
        let now_ns = boot_ns();
        let mut horizon_ns = now_ns.saturating_sub(SETTLE_NS);
        let mut progress = Progress::CaughtUp;

        for ring in 0..self.buffers.len() {
            if let Some(last_ns) = self.read(ring, RECORDS_PER_BUFFER_MAX, now_ns) {
                // This ring buffer may have more records, so newer events from the other buffers
                // must wait.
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
        let space = BUFFERED_EVENTS_MAX.saturating_sub(self.merge.len());
        self.read(critical, space, boot_ns());
    }

    /// Reads up to `limit` records from one ring buffer. Returns the last record's timestamp, or
    /// `None` if the buffer was drained.
    fn read(&mut self, ring: usize, limit: usize, now_ns: u64) -> Option<u64> {
        let Ring { records, wakeups } = &mut self.buffers[ring];
        wakeups.before_read(now_ns);

        let mut count = 0;
        let mut last_ns = 0;
        while count < limit
            && let Some(record) = records.next()
        {
            count += 1;
            match decode::kernel_event(&record) {
                Ok(event) => {
                    last_ns = event.boot_ns;
                    self.merge.push(event);
                }
                Err(_) => self.malformed += 1,
            }
        }

        if count > 0 {
            wakeups.after_records(now_ns);
        }
        (count == limit).then_some(last_ns)
    }

    pub(super) fn needs_polling(&self) -> bool {
        self.has_unsettled_events() || self.buffers.iter().any(|ring| !ring.wakeups.are_enabled())
    }

    pub(super) fn has_unsettled_events(&self) -> bool {
        self.merge.len() > 0
    }

    pub(super) fn malformed(&self) -> u64 {
        self.malformed
    }

    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.buffers
            .iter()
            .map(|ring| ring.records.as_fd())
            .collect()
    }
}
