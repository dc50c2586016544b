//! A stream holds one lane's segments from one run, and tracks which alerts were sent, acked or
//! dropped.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use prost::Message;
use tiercel_alert::{Alert, Timestamp};
use tiercel_disk::record::{self, ParseResult};
use tiercel_proto::{AlertId, Envelope, Sequence, v1};

use super::reader::{ReadOutcome, Reader};
use super::segment::{Segment, StreamId};
use super::skipped_ranges::{RuleCounts, SkipReason, SkippedRange, SkippedRanges};

/// How often to retry reading a segment while the disk is failing.
pub(super) const READ_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How long to retry an unreadable segment before dropping its alerts so that later ones can be
/// sent.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(600);

/// Consecutive items (alerts and skipped ranges) from one stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Batch {
    pub(crate) stream: StreamId,
    /// The first item's sequence number.
    pub(crate) first: Sequence,
    /// The timestamp of the alert just before the first item, if that alert was the last one sent.
    pub(crate) previous_time: Option<Timestamp>,
    /// The stream's last sequence number. Only set for a stream from an earlier run, which can no
    /// longer grow.
    pub(crate) final_sequence: Option<Sequence>,
    /// One past the last item's sequence number.
    pub(crate) end: Sequence,
    /// Alerts and skipped ranges.
    pub(crate) items: Vec<v1::Item>,
    /// The number of alerts.
    pub(crate) alerts: u64,
    /// The number of alerts that are being resent.
    pub(crate) retransmitted: u64,
}

/// Critical alerts for the fallback output.
#[derive(Debug, Default)]
pub(crate) struct FallbackBatch {
    /// The alerts, oldest first.
    pub(crate) alerts: Vec<Envelope>,
    /// The number of alerts that were due for this batch but are no longer in the spool.
    pub(crate) missing: u64,
}

/// Batch size limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchLimits {
    pub(crate) items_max: usize,
    /// No more items are added once the batch reaches this size.
    pub(crate) bytes_max: usize,
}

/// The effect of an ack.
#[derive(Debug, Default)]
pub(super) struct AckResult {
    pub(super) alerts: u64,
    /// The fully acked segments, which can be deleted.
    pub(super) segments: Vec<Segment>,
}

/// A segment that cannot be read.
#[derive(Debug)]
struct UnreadableSegment {
    error: io::Error,
    /// The end of the segment.
    until: Sequence,
}

/// Retry state for an unreadable segment.
#[derive(Debug, Clone, Copy)]
struct ReadRetry {
    since: Instant,
    next_at: Instant,
}

/// One lane's alerts from one agent run.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    pub(super) segments: VecDeque<Segment>,
    pub(super) first_unacked: Sequence,
    /// The next sequence number to assign.
    pub(super) next: Sequence,
    pub(super) skipped: SkippedRanges,
    /// Rewound to `first_unacked` after a rejection or disconnect.
    next_to_send: Sequence,
    /// The high-water mark for `next_to_send`. Sending an earlier alert is a retransmission.
    first_never_sent: Sequence,
    /// The sequence number and timestamp of the last alert added to a batch.
    last_read: Option<(Sequence, Timestamp)>,
    reader: Reader,
    read_retry: Option<ReadRetry>,
    /// The next sequence number for the fallback output.
    pub(super) fallback_next: Sequence,
    fallback_reader: Reader,
}

impl Stream {
    pub(super) fn new(id: StreamId, first_unacked: Sequence, skipped: SkippedRanges) -> Self {
        Self {
            id,
            segments: VecDeque::new(),
            first_unacked,
            next: first_unacked,
            skipped,
            next_to_send: first_unacked,
            first_never_sent: first_unacked,
            last_read: None,
            reader: Reader::default(),
            read_retry: None,
            fallback_next: first_unacked,
            fallback_reader: Reader::default(),
        }
    }

    /// Returns the number of alerts that are neither acked nor dropped.
    pub(super) fn pending(&self) -> u64 {
        self.next.0 - self.first_unacked.0 - self.skipped.total()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.next_to_send < self.next
    }

    /// Returns false while waiting to retry a failed read.
    pub(super) fn may_read(&self, now: Instant) -> bool {
        self.read_retry.is_none_or(|retry| now >= retry.next_at)
    }

    pub(super) fn is_fully_acked(&self) -> bool {
        self.first_unacked == self.next
    }

    /// Rewinds to the first unacked alert.
    pub(super) fn rewind(&mut self) {
        self.next_to_send = self.first_unacked;
    }

    /// Returns the next batch and the number of corrupt alerts found. The batch may be empty if the
    /// disk is failing.
    pub(super) fn next_batch(&mut self, limits: BatchLimits, now: Instant) -> (Batch, u64) {
        let previous = self
            .last_read
            .filter(|(sequence, _)| sequence.plus(1) == self.next_to_send);
        let mut batch = Batch {
            stream: self.id,
            first: self.next_to_send,
            previous_time: previous.map(|(_, time)| time),
            final_sequence: None,
            end: self.next_to_send,
            items: Vec::new(),
            alerts: 0,
            retransmitted: 0,
        };
        let mut bytes = 0;
        let mut corrupt = 0;
        let mut reader = std::mem::take(&mut self.reader);

        while batch.items.len() < limits.items_max && bytes < limits.bytes_max && self.has_unsent()
        {
            if let Some(range) = self.skipped.at(self.next_to_send) {
                batch.items.push(v1::Item {
                    kind: Some(v1::item::Kind::SkippedRange(range.to_wire())),
                });
                self.next_to_send = range.end();
                continue;
            }

            // On a read error, end the batch if the read will be retried. Otherwise, the unreadable
            // alerts become a gap.
            let outcome = match self.read_at(self.next_to_send, &mut reader) {
                Err(UnreadableSegment { error, .. }) if self.schedule_read_retry(&error, now) => {
                    break;
                }
                result => self.error_to_gap(self.next_to_send, result),
            };
            self.read_retry = None;
            match outcome {
                ReadOutcome::Alert {
                    alert,
                    bytes: length,
                } => {
                    self.last_read = Some((self.next_to_send, Timestamp(alert.time_unix_nanos)));
                    batch.items.push(v1::Item {
                        kind: Some(v1::item::Kind::Alert(alert)),
                    });
                    batch.alerts += 1;
                    batch.retransmitted += u64::from(self.next_to_send < self.first_never_sent);
                    bytes += length;
                    self.next_to_send = self.next_to_send.plus(1);
                }
                ReadOutcome::GapUntil(until) => {
                    // The next iteration adds the gap to the batch as a skipped range.
                    corrupt += self.skip(self.next_to_send, until, SkipReason::Corrupt)
                }
            }
        }

        self.reader = reader;
        self.first_never_sent = self.first_never_sent.max(self.next_to_send);
        batch.end = self.next_to_send;
        (batch, corrupt)
    }

    /// Fills a fallback batch with up to `alerts_max` alerts, stopping before `end`. Alerts that
    /// are no longer in the spool are counted as missing.
    pub(super) fn read_for_fallback(
        &mut self,
        end: Sequence,
        alerts_max: usize,
        batch: &mut FallbackBatch,
    ) {
        self.fallback_next = self.fallback_next.max(self.first_unacked);
        let mut reader = std::mem::take(&mut self.fallback_reader);
        while self.fallback_next < end && batch.alerts.len() < alerts_max {
            if let Some(range) = self.skipped.at(self.fallback_next) {
                if range.reason.is_loss() {
                    batch.missing += range.count;
                }
                self.fallback_next = range.end();
                continue;
            }

            let result = self.read_at(self.fallback_next, &mut reader);
            match self.error_to_gap(self.fallback_next, result) {
                ReadOutcome::Alert { alert, .. } => {
                    let id = self.alert_id(self.fallback_next);
                    match Alert::try_from(alert) {
                        Ok(alert) => batch.alerts.push(Envelope { id, alert }),
                        Err(_) => batch.missing += 1,
                    }
                    self.fallback_next = self.fallback_next.plus(1);
                }
                ReadOutcome::GapUntil(until) => {
                    batch.missing += until.0 - self.fallback_next.0;
                    self.fallback_next = until;
                }
            }
        }
        self.fallback_reader = reader;
    }

    /// Returns the timestamp of the alert at `sequence`, if it is still in the spool.
    pub(super) fn time_at(&self, sequence: Sequence) -> Option<Timestamp> {
        match self.read_at(sequence, &mut Reader::default()).ok()? {
            ReadOutcome::Alert { alert, .. } => Some(Timestamp(alert.time_unix_nanos)),
            ReadOutcome::GapUntil(_) => None,
        }
    }

    fn alert_id(&self, sequence: Sequence) -> AlertId {
        AlertId {
            spool: self.id.spool,
            generation: self.id.generation,
            lane: self.id.lane,
            sequence,
        }
    }

    /// Reads the alert at `sequence`, which must be before `next` and not skipped.
    fn read_at(
        &self,
        sequence: Sequence,
        reader: &mut Reader,
    ) -> Result<ReadOutcome, UnreadableSegment> {
        let index = self
            .segments
            .partition_point(|segment| segment.end <= sequence);
        match self.segments.get(index) {
            Some(segment) if segment.first <= sequence => {
                reader
                    .read(segment, sequence)
                    .map_err(|error| UnreadableSegment {
                        error,
                        until: segment.end,
                    })
            }
            Some(segment) => Ok(ReadOutcome::GapUntil(segment.first)),
            None => Ok(ReadOutcome::GapUntil(self.next)),
        }
    }

    /// Converts a read error into a gap. The gap stops at the next skipped range, so that the range
    /// is still reported with its own reason and rule names.
    fn error_to_gap(
        &self,
        sequence: Sequence,
        result: Result<ReadOutcome, UnreadableSegment>,
    ) -> ReadOutcome {
        let outcome = result.unwrap_or_else(|UnreadableSegment { error, until }| {
            tracing::error!(%error, stream = %self.id, "failed to read spool segment, its alerts are lost");
            ReadOutcome::GapUntil(until)
        });
        match outcome {
            ReadOutcome::GapUntil(until) => ReadOutcome::GapUntil(
                self.skipped
                    .next_start(sequence)
                    .map_or(until, |start| start.min(until)),
            ),
            alert @ ReadOutcome::Alert { .. } => alert,
        }
    }

    /// Schedules a retry for a failed segment read. Returns false if the error is permanent (the
    /// file is missing or truncated) or the timeout has expired.
    fn schedule_read_retry(&mut self, error: &io::Error, now: Instant) -> bool {
        let since = self.read_retry.map_or(now, |retry| retry.since);
        let is_permanent = matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
        );
        if is_permanent || now.saturating_duration_since(since) >= READ_TIMEOUT {
            return false;
        }
        if self.read_retry.is_none() {
            tracing::warn!(%error, stream = %self.id, "failed to read spool segment, retrying");
        }
        self.read_retry = Some(ReadRetry {
            since,
            next_at: now + READ_RETRY_INTERVAL,
        });
        true
    }

    /// Marks the alerts in `first..end` as dropped. Returns how many were newly dropped.
    pub(super) fn skip(&mut self, first: Sequence, end: Sequence, reason: SkipReason) -> u64 {
        let count = end.0.saturating_sub(first.0);
        if count == 0 {
            return 0;
        }
        self.skipped.insert(SkippedRange {
            first,
            count,
            reason,
            alerts_by_rule: RuleCounts::default(),
        })
    }

    /// Syncs all segments. Returns whether there were unsynced records.
    pub(super) fn sync(&mut self) -> io::Result<bool> {
        let last = self.segments.len().saturating_sub(1);
        let mut result = Ok(false);
        for (index, segment) in self.segments.iter_mut().enumerate() {
            let synced = segment.sync();
            result = result
                .and_then(|had_unsynced| synced.map(|was_unsynced| had_unsynced || was_unsynced));
            if index < last {
                segment.close();
            }
        }
        result
    }

    /// Acks everything before `end`. `is_current` is true if this stream belongs to the current
    /// run.
    pub(super) fn ack(&mut self, end: Sequence, is_current: bool) -> AckResult {
        let end = end.min(self.next);
        if end <= self.first_unacked {
            return AckResult::default();
        }

        let skipped = self.skipped.remove_before(end);
        let alerts = end.0 - self.first_unacked.0 - skipped;
        self.first_unacked = end;
        self.next_to_send = self.next_to_send.max(end);

        let mut segments = Vec::new();
        // Keep the current run's newest segment, which is still being appended to.
        while self.segments.len() > usize::from(is_current)
            && self
                .segments
                .front()
                .is_some_and(|segment| segment.end <= end)
        {
            segments.extend(self.segments.pop_front());
        }
        AckResult { alerts, segments }
    }

    /// Moves the start of the stream back to `first`, and marks the already acked alerts from there
    /// on as skipped. A cluster that has no record of those alerts won't accept later ones until
    /// the range is reported.
    pub(super) fn restart_at(&mut self, first: Sequence, reason: SkipReason) {
        if first >= self.first_unacked {
            return;
        }
        self.skipped.insert(SkippedRange {
            first,
            count: self.first_unacked.0 - first.0,
            reason,
            alerts_by_rule: RuleCounts::default(),
        });
        self.first_unacked = first;
        self.rewind();
    }

    /// Removes the segment at `index`, and returns it along with the number of alerts dropped.
    pub(super) fn evict(&mut self, index: usize, reason: SkipReason) -> Option<(Segment, u64)> {
        let segment = self.segments.remove(index)?;
        let first = segment.first.max(self.first_unacked);
        let count = segment.end.0.saturating_sub(first.0);
        if count == 0 {
            return Some((segment, 0));
        }
        let alerts_by_rule = count_by_rule(&segment, first);
        let dropped = self.skipped.insert(SkippedRange {
            first,
            count,
            reason,
            alerts_by_rule,
        });
        Some((segment, dropped))
    }

    /// Returns the index of the eligible segment to evict: the oldest one that has no alerts in
    /// flight and isn't the stream's newest segment, or else simply the oldest one.
    pub(super) fn eviction_candidate(
        &self,
        is_eligible: impl Fn(&Segment) -> bool,
    ) -> Option<usize> {
        let last = self.segments.len().saturating_sub(1);
        let mut candidates = self
            .segments
            .iter()
            .enumerate()
            .filter(|(_, segment)| is_eligible(segment));
        let unsent = candidates
            .clone()
            .find(|(index, segment)| *index != last && segment.first >= self.next_to_send);
        unsent.or_else(|| candidates.next()).map(|(index, _)| index)
    }
}

/// Decodes only an alert's rule name, ignoring all other fields.
#[derive(Clone, PartialEq, prost::Message)]
struct AlertRuleName {
    #[prost(string, tag = "2")]
    rule: String,
}

/// Counts a segment's alerts by rule, starting at `from`.
fn count_by_rule(segment: &Segment, from: Sequence) -> RuleCounts {
    let mut rules = RuleCounts::default();
    let Ok(bytes) = segment.read_to_end(0) else {
        return rules;
    };
    let mut rest = bytes.as_slice();
    while let ParseResult::Record(record) = record::parse(rest) {
        if Sequence(record.sequence) >= from
            && let Ok(alert) = AlertRuleName::decode(record.payload)
        {
            rules.add(&alert.rule, 1);
        }
        rest = &rest[record.length()..];
    }
    rules
}
