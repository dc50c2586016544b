//! Keeps the spool within its size limits by evicting the oldest segments from full lanes.

use tiercel_proto::Lane;

use super::segment::Segment;
use super::{SkipReason, Spool};

/// The per-lane memory limit while the disk is failing, enough for about 10,000 alerts.
pub(super) const MEMORY_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Each lane's percentage of the spool size, from highest to lowest priority.
const LANE_PERCENT: [u64; 3] = [25, 50, 25];

impl Spool {
    /// Evicts segments until the lane is within its limits.
    pub(super) fn enforce_limits(&mut self, lane: Lane) {
        // Acked segments no longer belong to a lane, but take up disk space until the next
        // checkpoint.
        if !self.pending_deletion.is_empty() && self.counts().disk_bytes > self.options.bytes_max {
            self.checkpoint();
        }

        let quota = self.lane_bytes_max(lane);
        while self.lane_bytes(lane, Segment::disk_bytes) > quota
            && self.evict_oldest(lane, SkipReason::OverQuota, |segment| {
                !segment.is_in_memory()
            })
        {}
        while self.lane_bytes(lane, Segment::memory_bytes) > MEMORY_BYTES_MAX
            && self.evict_oldest(lane, SkipReason::DiskFailed, Segment::is_in_memory)
        {}
    }

    /// Writes in-memory alerts to disk at shutdown. Alerts that still can't be written are evicted
    /// as `DiskFailed`, so that the next run doesn't report them as corrupt.
    pub(crate) fn persist_memory_segments(&mut self) {
        for lane in Lane::ALL {
            let stream = self.lanes[lane.index()]
                .back_mut()
                .expect("every lane has a stream for the current run");
            for segment in stream
                .segments
                .iter_mut()
                .filter(|segment| segment.is_in_memory())
            {
                match segment.persist(&self.options.directory, stream.id) {
                    Ok(()) => self.needs_directory_sync = true,
                    Err(error) => {
                        tracing::warn!(%error, %lane, "failed to write in-memory alerts to disk")
                    }
                }
            }
            while self.evict_oldest(lane, SkipReason::DiskFailed, Segment::is_in_memory) {}
        }
    }

    /// Evicts the lane's oldest eligible segment. Returns false if there is none.
    fn evict_oldest(
        &mut self,
        lane: Lane,
        reason: SkipReason,
        is_eligible: fn(&Segment) -> bool,
    ) -> bool {
        let mut streams = self.lanes[lane.index()].iter_mut();
        let Some((index, stream)) =
            streams.find_map(|stream| Some((stream.eviction_candidate(is_eligible)?, stream)))
        else {
            return false;
        };
        let Some((segment, dropped)) = stream.evict(index, reason) else {
            return false;
        };

        self.count_skipped(reason, dropped);
        tracing::warn!(%lane, reason = reason.name(), alerts = dropped, "spool is full, dropped oldest alerts");
        self.pending_deletion.push(segment);
        self.is_dirty = true;
        self.checkpoint();
        true
    }

    /// Returns whether the lane is using more than half of its disk or memory limit, meaning that
    /// alerts may be evicted soon.
    pub(crate) fn is_half_full(&self, lane: Lane) -> bool {
        self.lane_bytes(lane, Segment::disk_bytes) > self.lane_bytes_max(lane) / 2
            || self.lane_bytes(lane, Segment::memory_bytes) > MEMORY_BYTES_MAX / 2
    }

    fn lane_bytes(&self, lane: Lane, size: fn(&Segment) -> u64) -> u64 {
        self.lanes[lane.index()]
            .iter()
            .flat_map(|stream| &stream.segments)
            .map(size)
            .sum()
    }

    pub(super) fn lane_bytes_max(&self, lane: Lane) -> u64 {
        self.options.bytes_max * LANE_PERCENT[lane.index()] / 100
    }
}
