//! The alerts of one lane and one run: their segments, what was acked and sent, and what was
//! dropped.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use prost::Message;
use tiercel_alert::{Alert, Timestamp};
use tiercel_disk::record::{self, Parsed};
use tiercel_proto::{AlertId, Envelope, Sequence, v1};

use super::reader::{Found, Reader};
use super::segment::{Segment, StreamId};
use super::skipped_ranges::{RuleCounts, SkipReason, SkippedRange, SkippedRanges};

/// How often the agent tries to read a segment while the disk fails.
pub(super) const READ_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which the alerts of an unreadable segment are dropped, so that the following ones can
/// be sent.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(600);

/// Consecutive items of one stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Batch {
    pub(crate) stream: StreamId,
    /// The sequence of the first item.
    pub(crate) first: Sequence,
    /// The time of the alert before the first item, if the previous batch has ended with it.
    pub(crate) previous_time: Option<Timestamp>,
    /// The last sequence of the stream, if the stream belongs to an earlier run.
    pub(crate) final_sequence: Option<Sequence>,
    /// The sequence after the last item.
    pub(crate) end: Sequence,
    /// Alerts and skipped ranges.
    pub(crate) items: Vec<v1::Item>,
    /// The number of alerts.
    pub(crate) alerts: u64,
    /// The number of alerts that were sent before.
    pub(crate) retransmitted: u64,
}

/// Critical alerts for the fallback output.
#[derive(Debug, Default)]
pub(crate) struct FallbackBatch {
    /// The alerts, oldest first.
    pub(crate) alerts: Vec<Envelope>,
    /// The number of alerts between them that are no longer in the spool.
    pub(crate) missing: u64,
}

/// The size limit of a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchLimits {
    /// The largest number of items.
    pub(crate) items_max: usize,
    /// The size from which on no further item is added.
    pub(crate) bytes_max: usize,
}

/// The effect of an ack.
#[derive(Debug, Default)]
pub(super) struct AckResult {
    pub(super) alerts: u64,
    /// The segments that can be deleted.
    pub(super) segments: Vec<Segment>,
}

/// A segment that cannot be read.
#[derive(Debug)]
struct Unreadable {
    error: io::Error,
    /// The end of the segment.
    until: Sequence,
}

/// Since when a segment cannot be read, and when the next attempt is due.
#[derive(Debug, Clone, Copy)]
struct ReadRetry {
    since: Instant,
    next_at: Instant,
}

/// The alerts of one lane in one run of the agent.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    pub(super) segments: VecDeque<Segment>,
    /// All earlier sequences are acked.
    pub(super) unacked: Sequence,
    /// The sequence that the next alert gets.
    pub(super) next: Sequence,
    pub(super) skipped: SkippedRanges,
    /// The next sequence to send, never before `unacked`.
    unsent: Sequence,
    /// All earlier sequences were sent at least once.
    sent: Sequence,
    /// The sequence and the time of the alert that was last put into a batch.
    last_read: Option<(Sequence, Timestamp)>,
    reader: Reader,
    read_retry: Option<ReadRetry>,
    /// The next sequence for the fallback output.
    pub(super) fallback_next: Sequence,
    fallback_reader: Reader,
}

impl Stream {
    pub(super) fn new(id: StreamId, unacked: Sequence, skipped: SkippedRanges) -> Self {
        Self {
            id,
            segments: VecDeque::new(),
            unacked,
            next: unacked,
            skipped,
            unsent: unacked,
            sent: unacked,
            last_read: None,
            reader: Reader::default(),
            read_retry: None,
            fallback_next: unacked,
            fallback_reader: Reader::default(),
        }
    }

    /// Returns the number of unacked alerts.
    pub(super) fn pending(&self) -> u64 {
        self.next.0 - self.unacked.0 - self.skipped.total()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.unsent < self.next
    }

    /// Returns whether the next alert can be read, or the next attempt is due.
    pub(super) fn may_read(&self, now: Instant) -> bool {
        self.read_retry.is_none_or(|retry| now >= retry.next_at)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.unacked == self.next
    }

    /// Continues at the first unacked alert.
    pub(super) fn rewind(&mut self) {
        self.unsent = self.unacked;
    }

    /// Returns the next items, which may be none if the disk fails, and the number of alerts that
    /// turned out to be damaged. `self.unsent` is the next sequence to send. It goes back after a
    /// rejection or a lost connection, whereas `self.sent` only grows, so an alert before
    /// `self.sent` is a retransmission.
    pub(super) fn next_batch(&mut self, limits: BatchLimits, now: Instant) -> (Batch, u64) {
        let previous = self
            .last_read
            .filter(|(sequence, _)| sequence.plus(1) == self.unsent);
        let mut batch = Batch {
            stream: self.id,
            first: self.unsent,
            previous_time: previous.map(|(_, time)| time),
            final_sequence: None,
            end: self.unsent,
            items: Vec::new(),
            alerts: 0,
            retransmitted: 0,
        };
        let mut bytes = 0;
        let mut damaged = 0;
        let mut reader = std::mem::take(&mut self.reader);

        while batch.items.len() < limits.items_max && bytes < limits.bytes_max && self.has_unsent()
        {
            if let Some(range) = self.skipped.at(self.unsent) {
                batch.items.push(v1::Item {
                    kind: Some(v1::item::Kind::SkippedRange(range.to_wire())),
                });
                self.unsent = range.end();
                continue;
            }

            // After a read error, the batch ends here if the read will be retried later. Otherwise
            // the unreadable alerts become a gap.
            let found = match self.read_at(self.unsent, &mut reader) {
                Err(Unreadable { error, .. }) if self.schedule_read_retry(&error, now) => break,
                found => self.or_gap(self.unsent, found),
            };
            self.read_retry = None;
            match found {
                Found::Alert {
                    alert,
                    bytes: length,
                } => {
                    self.last_read = Some((self.unsent, Timestamp(alert.time_unix_nanos)));
                    batch.items.push(v1::Item {
                        kind: Some(v1::item::Kind::Alert(alert)),
                    });
                    batch.alerts += 1;
                    batch.retransmitted += u64::from(self.unsent < self.sent);
                    bytes += length;
                    self.unsent = self.unsent.plus(1);
                }
                Found::GapUntil(until) => {
                    // The next round adds the gap to the batch, as a skipped range.
                    damaged += self.skip(self.unsent, until, SkipReason::Corrupt)
                }
            }
        }

        self.reader = reader;
        self.sent = self.sent.max(self.unsent);
        batch.end = self.unsent;
        (batch, damaged)
    }

    /// Adds the next alerts before `end` to the batch for the fallback output, until the batch has
    /// `alerts_max` alerts. Alerts that are no longer in the spool are counted as missing.
    pub(super) fn read_for_fallback(
        &mut self,
        end: Sequence,
        alerts_max: usize,
        batch: &mut FallbackBatch,
    ) {
        self.fallback_next = self.fallback_next.max(self.unacked);
        let mut reader = std::mem::take(&mut self.fallback_reader);
        while self.fallback_next < end && batch.alerts.len() < alerts_max {
            if let Some(range) = self.skipped.at(self.fallback_next) {
                if range.reason.is_loss() {
                    batch.missing += range.count;
                }
                self.fallback_next = range.end();
                continue;
            }

            let found = self.read_at(self.fallback_next, &mut reader);
            match self.or_gap(self.fallback_next, found) {
                Found::Alert { alert, .. } => {
                    let id = self.alert_id(self.fallback_next);
                    match Alert::try_from(alert) {
                        Ok(alert) => batch.alerts.push(Envelope { id, alert }),
                        Err(_) => batch.missing += 1,
                    }
                    self.fallback_next = self.fallback_next.plus(1);
                }
                Found::GapUntil(until) => {
                    batch.missing += until.0 - self.fallback_next.0;
                    self.fallback_next = until;
                }
            }
        }
        self.fallback_reader = reader;
    }

    /// Returns the time of the alert with this sequence, if the spool still has that alert.
    pub(super) fn time_at(&self, sequence: Sequence) -> Option<Timestamp> {
        match self.read_at(sequence, &mut Reader::default()).ok()? {
            Found::Alert { alert, .. } => Some(Timestamp(alert.time_unix_nanos)),
            Found::GapUntil(_) => None,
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

    /// Reads the alert with this sequence, which must be before `next` and not skipped.
    fn read_at(&self, sequence: Sequence, reader: &mut Reader) -> Result<Found, Unreadable> {
        let index = self
            .segments
            .partition_point(|segment| segment.end <= sequence);
        match self.segments.get(index) {
            Some(segment) if segment.first <= sequence => {
                reader.read(segment, sequence).map_err(|error| Unreadable {
                    error,
                    until: segment.end,
                })
            }
            Some(segment) => Ok(Found::GapUntil(segment.first)),
            None => Ok(Found::GapUntil(self.next)),
        }
    }

    /// Converts a read error into a gap. The gap ends before the next range of alerts that were
    /// skipped on purpose, so that this range is still reported with its own reason and rule names.
    fn or_gap(&self, sequence: Sequence, found: Result<Found, Unreadable>) -> Found {
        let found = found.unwrap_or_else(|Unreadable { error, until }| {
            tracing::error!(%error, stream = %self.id, "failed to read spool segment, its alerts are lost");
            Found::GapUntil(until)
        });
        match found {
            Found::GapUntil(until) => Found::GapUntil(
                self.skipped
                    .next_start(sequence)
                    .map_or(until, |start| start.min(until)),
            ),
            alert @ Found::Alert { .. } => alert,
        }
    }

    /// Schedules another attempt to read a segment. Returns false if that is useless, because the
    /// file is missing or truncated, or if the timeout has expired.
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

    /// Marks the alerts from `first` to before `end` as dropped. Returns how many of them were not
    /// dropped before.
    pub(super) fn skip(&mut self, first: Sequence, end: Sequence, reason: SkipReason) -> u64 {
        let count = end.0.saturating_sub(first.0);
        if count == 0 {
            return 0;
        }
        self.skipped.insert(SkippedRange {
            first,
            count,
            reason,
            rules: RuleCounts::default(),
        })
    }

    /// Syncs all segments. Returns whether there were unsynced records.
    pub(super) fn sync(&mut self) -> io::Result<bool> {
        let last = self.segments.len().saturating_sub(1);
        let mut result = Ok(false);
        for (index, segment) in self.segments.iter_mut().enumerate() {
            let synced = segment.sync();
            result = result.and_then(|before| synced.map(|now| before || now));
            if index < last {
                segment.close();
            }
        }
        result
    }

    /// Marks all sequences before `before` as acked. `is_current` says whether this stream belongs
    /// to the current run.
    pub(super) fn ack(&mut self, before: Sequence, is_current: bool) -> AckResult {
        let before = before.min(self.next);
        if before <= self.unacked {
            return AckResult::default();
        }

        let skipped = self.skipped.remove_before(before);
        let alerts = before.0 - self.unacked.0 - skipped;
        self.unacked = before;
        self.unsent = self.unsent.max(before);

        let mut segments = Vec::new();
        // The newest segment of the current run is still appended to.
        while self.segments.len() > usize::from(is_current)
            && self
                .segments
                .front()
                .is_some_and(|segment| segment.end <= before)
        {
            segments.extend(self.segments.pop_front());
        }
        AckResult { alerts, segments }
    }

    /// Moves the start of the stream back to an acked sequence that the cluster does not know. The
    /// cluster accepts new alerts only after the sequences that it lacks have been reported as
    /// skipped.
    pub(super) fn restart_at(&mut self, first: Sequence, reason: SkipReason) {
        if first >= self.unacked {
            return;
        }
        self.skipped.insert(SkippedRange {
            first,
            count: self.unacked.0 - first.0,
            reason,
            rules: RuleCounts::default(),
        });
        self.unacked = first;
        self.rewind();
    }

    /// Removes the segment at this index. Returns it with the number of dropped alerts.
    pub(super) fn evict(&mut self, index: usize, reason: SkipReason) -> Option<(Segment, u64)> {
        let segment = self.segments.remove(index)?;
        let first = segment.first.max(self.unacked);
        let count = segment.end.0.saturating_sub(first.0);
        if count == 0 {
            return Some((segment, 0));
        }
        let rules = rules_in(&segment, first);
        let dropped = self.skipped.insert(SkippedRange {
            first,
            count,
            reason,
            rules,
        });
        Some((segment, dropped))
    }

    /// Returns the index of the oldest segment, preferably one without sent alerts. The newest
    /// segment is returned only if there is no other.
    pub(super) fn oldest(&self, eligible: impl Fn(&Segment) -> bool) -> Option<usize> {
        let last = self.segments.len().saturating_sub(1);
        let mut candidates = self
            .segments
            .iter()
            .enumerate()
            .filter(|(_, segment)| eligible(segment));
        let unsent = candidates
            .clone()
            .find(|(index, segment)| *index != last && segment.first >= self.unsent);
        unsent.or_else(|| candidates.next()).map(|(index, _)| index)
    }
}

/// The rule of an alert. Decoding ignores all other fields.
#[derive(Clone, PartialEq, prost::Message)]
struct RuleOfAlert {
    #[prost(string, tag = "2")]
    rule: String,
}

/// Counts the alerts of a segment by rule, from the sequence `from` on.
fn rules_in(segment: &Segment, from: Sequence) -> RuleCounts {
    let mut rules = RuleCounts::default();
    let Ok(bytes) = segment.read_rest(0) else {
        return rules;
    };
    let mut rest = bytes.as_slice();
    while let Parsed::Record(record) = record::parse(rest) {
        if Sequence(record.sequence) >= from
            && let Ok(alert) = RuleOfAlert::decode(record.payload)
        {
            rules.add(&alert.rule, 1);
        }
        rest = &rest[record.length()..];
    }
    rules
}
