//! Keeps the spool within its size limits: evicts the oldest segments of a full lane.

use tiercel_proto::Lane;

use super::segment::Segment;
use super::{SkipReason, Spool};

/// Size of the alerts of one lane that are kept in memory while the disk fails: some 10,000 alerts.
pub(super) const MEMORY_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Percentage of the spool size for each lane: critical, important, rest.
const LANE_PERCENT: [u64; 3] = [25, 50, 25];

impl Spool {
    /// Evicts segments until the lane is within its limits.
    pub(super) fn enforce_limits(&mut self, lane: Lane) {
        // Acked segments are in no lane, but use the disk until the next checkpoint.
        if !self.settled.is_empty() && self.counts().disk_bytes > self.options.bytes_max {
            self.checkpoint();
        }

        let quota = self.lane_bytes_max(lane);
        while self.lane_bytes(lane, Segment::disk_bytes) > quota
            && self.evict_oldest(lane, SkipReason::OverQuota, |segment| !segment.is_memory())
        {
        }
        while self.lane_bytes(lane, Segment::memory_bytes) > MEMORY_BYTES_MAX
            && self.evict_oldest(lane, SkipReason::DiskFailed, Segment::is_memory)
        {}
    }

    /// Writes the alerts in memory to disk, because the process exits. Alerts that still cannot be
    /// written are evicted with the reason that the disk failed; otherwise the next run would
    /// report them as damaged.
    pub(crate) fn save_memory(&mut self) {
        for lane in Lane::ALL {
            let stream = self.lanes[lane.index()]
                .back_mut()
                .expect("every lane has the stream of this run");
            for segment in stream
                .segments
                .iter_mut()
                .filter(|segment| segment.is_memory())
            {
                match segment.save(&self.options.directory, stream.id) {
                    Ok(()) => self.has_unsynced_names = true,
                    Err(error) => {
                        tracing::warn!(%error, %lane, "failed to write alerts in memory to disk")
                    }
                }
            }
            while self.evict_oldest(lane, SkipReason::DiskFailed, Segment::is_memory) {}
        }
    }

    /// Evicts the oldest eligible segment of the lane. Returns false if there is none.
    fn evict_oldest(
        &mut self,
        lane: Lane,
        reason: SkipReason,
        eligible: fn(&Segment) -> bool,
    ) -> bool {
        let mut streams = self.lanes[lane.index()].iter_mut();
        let Some((index, stream)) =
            streams.find_map(|stream| Some((stream.oldest(eligible)?, stream)))
        else {
            return false;
        };
        let Some((segment, dropped)) = stream.evict(index, reason) else {
            return false;
        };

        self.count_skipped(reason, dropped);
        tracing::warn!(%lane, reason = reason.name(), alerts = dropped, "spool is full, dropped oldest alerts");
        self.settled.push(segment);
        self.has_changed = true;
        self.checkpoint();
        true
    }

    /// Returns whether more than half of the lane's limit on disk or in memory is used, so that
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
