//! Appends alerts: to disk, or to memory while the disk fails.

use std::io;
use std::time::{Duration, Instant};

use prost::Message;
use tiercel_disk::{record, sync_directory};
use tiercel_proto::{ALERT_BYTES_MAX, Lane, Sequence, v1};

use super::Spool;
use super::eviction::MEMORY_BYTES_MAX;
use super::segment::Segment;
use crate::outgoing::Outgoing;

/// Size at which a segment is closed: a full spool has few files, and evicting one drops only a
/// small part of a lane.
const SEGMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// A full lane has at least this many segments, so that evicting one drops only a part of the lane.
const SEGMENTS_PER_LANE_MIN: u64 = 4;

/// Smallest segment size, for the small spools of tests.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * 1024;

/// Size at which a segment in memory is closed.
const MEMORY_SEGMENT_BYTES: u64 = 1024 * 1024;

/// The size of one write. A segment exceeds its size limit by at most one write.
const WRITE_BYTES_MAX: u64 = 64 * 1024;

/// Time between a disk failure and the next attempt. Alerts are kept in memory until then.
pub(super) const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(5);

// Every truncated alert must fit in one record.
const _: () = assert!(ALERT_BYTES_MAX <= record::PAYLOAD_BYTES_MAX);

impl Spool {
    /// Assigns sequences to the alerts and stores them. This cannot fail: if the disk fails, alerts
    /// are kept in memory, and if a limit is reached, the oldest alerts of the lane are evicted.
    pub(crate) fn append(&mut self, alerts: &[Outgoing], now: Instant) {
        // The checkpoint contains the last assigned sequence, which reveals alerts that are missing
        // at the end of a file.
        self.has_changed |= !alerts.is_empty();

        for lane in Lane::ALL {
            let mut records = Vec::new();
            for alert in alerts
                .iter()
                .filter(|it| Lane::of(it.alert.priority) == lane)
            {
                self.append_one(lane, alert, &mut records, now);
            }
            self.write(lane, &mut records, now);
            self.enforce_limits(lane);
        }

        if self.counts.is_degraded {
            // The checkpoint is written at once, so that after a kill the next run can report the
            // alerts that were only in memory.
            self.checkpoint();
        }
    }

    /// Assigns the next sequence to an alert and adds it to `records`, which are written when they
    /// are large enough.
    fn append_one(&mut self, lane: Lane, alert: &Outgoing, records: &mut Vec<u8>, now: Instant) {
        self.counts.spooled += 1;
        let mut message = v1::Alert::from(alert);
        message.truncate();
        let payload = message.encode_to_vec();

        let write_bytes_max = self.segment_bytes_max(lane).min(WRITE_BYTES_MAX);
        let stream = self.current(lane);
        record::encode(stream.next.0, &payload, records);
        stream.next = stream.next.plus(1);
        if records.len() as u64 >= write_bytes_max {
            self.write(lane, records, now);
        }
    }

    /// Appends encoded records to the newest segment of the lane, or to memory if the disk fails,
    /// and clears `records`. The last record must have the last assigned sequence of the lane.
    fn write(&mut self, lane: Lane, records: &mut Vec<u8>, now: Instant) {
        if records.is_empty() {
            return;
        }
        if self.needs_segment(lane, now) {
            self.add_segment(lane, first_sequence(records), now);
        }

        let stream = self.current(lane);
        let end = stream.next;
        let newest = stream
            .segments
            .back_mut()
            .expect("a segment was just added");
        if let Err(error) = newest.append(records, end) {
            if newest.bytes() == 0 {
                // A full disk allows creating a file, but not writing to it. The empty segment is
                // queued for deletion, so that failed attempts leave no files.
                let empty = stream.segments.pop_back();
                self.settled.extend(empty);
                self.has_changed = true;
            }
            self.append_to_memory(lane, records, end);
            self.disk_failed("write to", &error, now);
        }
        records.clear();
    }

    fn append_to_memory(&mut self, lane: Lane, records: &[u8], end: Sequence) {
        let mut memory = Segment::in_memory(first_sequence(records));
        memory
            .append(records, end)
            .expect("writing to memory does not fail");
        self.current(lane).segments.push_back(memory);
    }

    /// Returns whether the next write must start a new segment.
    fn needs_segment(&mut self, lane: Lane, now: Instant) -> bool {
        let bytes_max = self.segment_bytes_max(lane);
        let retry_due = self.disk_retry_at.is_some_and(|at| now >= at);
        let Some(head) = self.current(lane).segments.back() else {
            return true;
        };
        if head.is_memory() {
            head.bytes() >= MEMORY_SEGMENT_BYTES || retry_due
        } else {
            head.bytes() >= bytes_max || head.is_broken()
        }
    }

    /// Starts a new segment: on disk if possible, otherwise in memory.
    fn add_segment(&mut self, lane: Lane, first: Sequence, now: Instant) {
        self.sync(lane, now);
        let stream = self.current(lane).id;
        if self.disk_retry_at.is_none_or(|at| now >= at) {
            match Segment::create(&self.options.directory, stream, first) {
                Ok(segment) => {
                    self.has_unsynced_names = true;
                    return self.current(lane).segments.push_back(segment);
                }
                Err(error) => self.disk_failed("create a segment in", &error, now),
            }
        }
        self.current(lane)
            .segments
            .push_back(Segment::in_memory(first));
    }

    /// Syncs the lane. All alerts that were appended before survive a power failure.
    pub(crate) fn sync(&mut self, lane: Lane, now: Instant) {
        let synced = self.current(lane).sync();
        let names_synced = if std::mem::take(&mut self.has_unsynced_names) {
            sync_directory(&self.options.directory)
        } else {
            Ok(())
        };
        self.has_unsynced_names |= names_synced.is_err();

        match synced.and_then(|had_unsynced| names_synced.map(|()| had_unsynced)) {
            Ok(true) => self.disk_recovered(),
            Ok(false) => {}
            Err(error) => self.disk_failed("sync", &error, now),
        }
    }

    fn disk_failed(&mut self, operation: &str, error: &io::Error, now: Instant) {
        self.counts.write_errors += 1;
        self.disk_retry_at = Some(now + DISK_RETRY_INTERVAL);
        if !self.counts.is_degraded {
            self.counts.is_degraded = true;
            tracing::error!(
                %error, directory = %self.options.directory.display(), memory_bytes_max = MEMORY_BYTES_MAX,
                "failed to {operation} spool, alerts are kept in memory"
            );
        }
    }

    /// Records that the disk works again. Only a successful sync proves that: creating files and
    /// writing to them may succeed on a full or defective disk.
    fn disk_recovered(&mut self) {
        self.disk_retry_at = None;
        if self.counts.is_degraded {
            self.counts.is_degraded = false;
            tracing::info!(directory = %self.options.directory.display(), "spool disk has recovered, alerts are written to disk again");
        }
    }

    fn segment_bytes_max(&self, lane: Lane) -> u64 {
        (self.lane_bytes_max(lane) / SEGMENTS_PER_LANE_MIN)
            .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }
}

/// Returns the sequence of the first encoded record.
fn first_sequence(records: &[u8]) -> Sequence {
    match record::parse(records) {
        record::Parsed::Record(record) => Sequence(record.sequence),
        record::Parsed::Short { .. } | record::Parsed::Damaged => {
            unreachable!("the records were just encoded")
        }
    }
}
