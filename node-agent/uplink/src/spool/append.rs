//! Appends alerts to disk, or to memory while the disk is failing.

use std::io;
use std::time::{Duration, Instant};

use prost::Message;
use tiercel_disk::{record, sync_directory};
use tiercel_proto::{ALERT_BYTES_MAX, Lane, Sequence, v1};

use super::Spool;
use super::eviction::MEMORY_BYTES_MAX;
use super::segment::Segment;
use crate::outgoing::OutgoingAlert;

/// The size at which a segment is rotated: large enough that a full spool has few files, and small
/// enough that an eviction drops only a small part of a lane.
const SEGMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// A full lane has at least this many segments, so that an eviction drops only part of it.
const SEGMENTS_PER_LANE_MIN: u64 = 4;

/// The minimum segment size, for the tiny spools used in tests.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * 1024;

/// The size at which an in-memory segment is rotated.
const MEMORY_SEGMENT_BYTES_MAX: u64 = 1024 * 1024;

/// The size at which buffered records are flushed. A segment exceeds its size limit by at most one
/// such write.
const WRITE_BYTES_MAX: u64 = 64 * 1024;

/// How long to wait before retrying a failed disk. Alerts are held in memory until then.
pub(super) const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(5);

// Alerts are truncated to `ALERT_BYTES_MAX`, which must fit in one record.
const _: () = assert!(ALERT_BYTES_MAX <= record::PAYLOAD_BYTES_MAX);

impl Spool {
    /// Assigns sequence numbers to the alerts and stores them. This can't fail: alerts are held in
    /// memory if the disk fails, and a lane that reaches its limit evicts its oldest alerts.
    pub(crate) fn append(&mut self, alerts: &[OutgoingAlert], now: Instant) {
        // The checkpoint records the next sequence number to assign, so that recovery can detect
        // alerts missing from the end of a file.
        self.is_dirty |= !alerts.is_empty();

        for lane in Lane::ALL {
            let mut records = Vec::new();
            for alert in alerts
                .iter()
                .filter(|outgoing| Lane::for_priority(outgoing.alert.priority) == lane)
            {
                self.append_one(lane, alert, &mut records, now);
            }
            self.write(lane, &mut records, now);
            self.enforce_limits(lane);
        }

        if self.counts.is_disk_failing {
            // Checkpoint immediately, so that if the agent is killed, the next run can report the
            // alerts that were only in memory.
            self.checkpoint();
        }
    }

    /// Assigns the next sequence number to an alert and adds it to the `records` buffer, flushing
    /// the buffer when it is full.
    fn append_one(
        &mut self,
        lane: Lane,
        alert: &OutgoingAlert,
        records: &mut Vec<u8>,
        now: Instant,
    ) {
        self.counts.spooled += 1;
        let mut message = v1::Alert::from(alert);
        message.truncate();
        let payload = message.encode_to_vec();

        let write_bytes_max = self.segment_bytes_max(lane).min(WRITE_BYTES_MAX);
        let stream = self.current_stream(lane);
        record::encode(stream.next.0, &payload, records);
        stream.next = stream.next.plus(1);
        if records.len() as u64 >= write_bytes_max {
            self.write(lane, records, now);
        }
    }

    /// Appends encoded records to the lane's newest segment, or to memory if the disk fails, and
    /// clears `records`. The last record must have the lane's most recently assigned sequence
    /// number.
    fn write(&mut self, lane: Lane, records: &mut Vec<u8>, now: Instant) {
        if records.is_empty() {
            return;
        }
        if self.needs_segment(lane, now) {
            self.add_segment(lane, first_sequence(records), now);
        }

        let stream = self.current_stream(lane);
        let end = stream.next;
        let newest = stream
            .segments
            .back_mut()
            .expect("a segment was just added");
        if let Err(error) = newest.append(records, end) {
            if newest.bytes() == 0 {
                // On a full disk, creating a file can succeed even though writing to it fails.
                // Queue the empty segment for deletion so that retries don't leave files behind.
                let empty = stream.segments.pop_back();
                self.pending_deletion.extend(empty);
                self.is_dirty = true;
            }
            self.append_to_memory(lane, records, end);
            self.record_disk_failure("write to", &error, now);
        }
        records.clear();
    }

    fn append_to_memory(&mut self, lane: Lane, records: &[u8], end: Sequence) {
        let mut memory = Segment::in_memory(first_sequence(records));
        memory
            .append(records, end)
            .expect("writing to memory does not fail");
        self.current_stream(lane).segments.push_back(memory);
    }

    /// Returns whether the next write must start a new segment.
    fn needs_segment(&mut self, lane: Lane, now: Instant) -> bool {
        let bytes_max = self.segment_bytes_max(lane);
        let retry_due = self.disk_retry_at.is_some_and(|at| now >= at);
        let Some(newest) = self.current_stream(lane).segments.back() else {
            return true;
        };
        if newest.is_in_memory() {
            newest.bytes() >= MEMORY_SEGMENT_BYTES_MAX || retry_due
        } else {
            newest.bytes() >= bytes_max || newest.is_broken()
        }
    }

    /// Starts a new segment: on disk if possible, otherwise in memory.
    fn add_segment(&mut self, lane: Lane, first: Sequence, now: Instant) {
        self.sync(lane, now);
        let stream = self.current_stream(lane).id;
        if self.disk_retry_at.is_none_or(|at| now >= at) {
            match Segment::create(&self.options.directory, stream, first) {
                Ok(segment) => {
                    self.needs_directory_sync = true;
                    return self.current_stream(lane).segments.push_back(segment);
                }
                Err(error) => self.record_disk_failure("create a segment in", &error, now),
            }
        }
        self.current_stream(lane)
            .segments
            .push_back(Segment::in_memory(first));
    }

    /// Syncs the lane, so that all alerts appended so far survive a power failure.
    pub(crate) fn sync(&mut self, lane: Lane, now: Instant) {
        let synced = self.current_stream(lane).sync();
        let directory_synced = if std::mem::take(&mut self.needs_directory_sync) {
            sync_directory(&self.options.directory)
        } else {
            Ok(())
        };
        self.needs_directory_sync |= directory_synced.is_err();

        match synced.and_then(|had_unsynced| directory_synced.map(|()| had_unsynced)) {
            Ok(true) => self.record_disk_recovery(),
            Ok(false) => {}
            Err(error) => self.record_disk_failure("sync", &error, now),
        }
    }

    fn record_disk_failure(&mut self, operation: &str, error: &io::Error, now: Instant) {
        self.counts.write_errors += 1;
        self.disk_retry_at = Some(now + DISK_RETRY_INTERVAL);
        if !self.counts.is_disk_failing {
            self.counts.is_disk_failing = true;
            tracing::error!(
                %error, directory = %self.options.directory.display(), memory_bytes_max = MEMORY_BYTES_MAX,
                "failed to {operation} spool, keeping alerts in memory"
            );
        }
    }

    /// Records that the disk is working again. Only a successful sync proves this, because creating
    /// and writing files may succeed on a full or faulty disk.
    fn record_disk_recovery(&mut self) {
        self.disk_retry_at = None;
        if self.counts.is_disk_failing {
            self.counts.is_disk_failing = false;
            tracing::info!(directory = %self.options.directory.display(), "spool disk recovered, writing alerts to disk again");
        }
    }

    fn segment_bytes_max(&self, lane: Lane) -> u64 {
        (self.lane_bytes_max(lane) / SEGMENTS_PER_LANE_MIN)
            .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }
}

/// Returns the first encoded record's sequence number.
fn first_sequence(records: &[u8]) -> Sequence {
    match record::parse(records) {
        record::ParseResult::Record(record) => Sequence(record.sequence),
        record::ParseResult::Incomplete { .. } | record::ParseResult::Corrupt => {
            unreachable!("the records were just encoded")
        }
    }
}
