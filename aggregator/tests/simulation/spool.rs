//! An in-memory spool that can be cloned for a VM snapshot. It mirrors the API of the real spool,
//! whose file handling is tested separately.

use std::collections::VecDeque;

use tiercel_alert::{Alert, Timestamp};
use tiercel_proto::{Generation, Lane, Sequence, SpoolId, v1};

/// The maximum number of alerts per batch. It's small so that a simulation has many batches.
const BATCH_ALERTS_MAX: usize = 12;

/// Identifies a stream, as in the real spool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamId {
    pub(super) spool: SpoolId,
    pub(super) generation: Generation,
    pub(super) lane: Lane,
}

#[derive(Clone, Default)]
pub(super) struct Spool {
    generation: u32,
    /// Each lane's streams, oldest first.
    lanes: [VecDeque<Stream>; 3],
}

/// One lane's alerts from one agent run. Sequence numbers start at 1, and indexes at 0.
#[derive(Clone)]
struct Stream {
    id: StreamId,
    alerts: Vec<Alert>,
    /// Number of alerts that were acked under a previous ID and are now reported as skipped.
    skipped: usize,
    /// Number of acked sequence numbers. These are also counted in `sent`.
    acked: usize,
    sent: usize,
    /// The index of the last alert that was read into a batch.
    last_read: Option<usize>,
}

/// Consecutive items from one stream.
pub(super) struct SpoolBatch {
    pub(super) stream: StreamId,
    /// The sequence number after the last item.
    pub(super) end: Sequence,
    pub(super) message: v1::Batch,
}

impl Spool {
    /// Starts an agent run with a new spool ID.
    pub(super) fn open(&mut self) {
        self.generation += 1;
        let spool = SpoolId::random();

        for lane in Lane::ALL {
            let id = StreamId {
                spool,
                generation: Generation(self.generation),
                lane,
            };
            self.lanes[lane.index()].push_back(Stream {
                id,
                alerts: Vec::new(),
                skipped: 0,
                acked: 0,
                sent: 0,
                last_read: None,
            });
        }
    }

    pub(super) fn append(&mut self, alert: Alert) {
        let streams = &mut self.lanes[Lane::for_priority(alert.priority).index()];
        streams.back_mut().unwrap().alerts.push(alert);
    }

    /// Returns the timestamps of all unacked alerts.
    pub(super) fn unacked(&self) -> impl Iterator<Item = Timestamp> {
        self.lanes.iter().flatten().flat_map(Stream::unacked)
    }

    /// Returns the timestamps of one stream's unacked alerts.
    pub(super) fn unacked_in(&self, id: StreamId) -> impl Iterator<Item = Timestamp> {
        self.stream(id).into_iter().flat_map(Stream::unacked)
    }

    pub(super) fn first_unacked(&self, id: StreamId) -> Sequence {
        sequence_at(self.stream(id).map_or(0, |stream| stream.acked))
    }

    pub(super) fn has_unsent(&self, lane: Lane) -> bool {
        self.lanes[lane.index()].iter().any(Stream::has_unsent)
    }

    /// Returns the lane's next batch, draining earlier runs first.
    pub(super) fn next_batch(&mut self, lane: Lane) -> Option<SpoolBatch> {
        let streams = &mut self.lanes[lane.index()];
        let stream = streams.iter_mut().find(|stream| stream.has_unsent())?;
        let first = stream.sent;
        let first_alert = first.max(stream.skipped);
        stream.sent = stream.alerts.len().min(first_alert + BATCH_ALERTS_MAX);

        let mut items = Vec::new();
        if first < first_alert {
            let count = (first_alert - first) as u64;
            items.push(skipped_item(count, "acked_under_previous_id"));
        }
        items.extend(
            stream.alerts[first_alert..stream.sent]
                .iter()
                .map(alert_item),
        );

        let previous = stream.last_read.filter(|index| index + 1 == first);
        let previous_time = previous.map(|index| stream.alerts[index].time);
        if first_alert < stream.sent {
            stream.last_read = Some(stream.sent - 1);
        }

        let has_ended = stream.id.generation.0 != self.generation;
        Some(SpoolBatch {
            stream: stream.id,
            end: sequence_at(stream.sent),
            message: v1::Batch {
                previous_time_unix_nanos: previous_time.map(|time| time.0),
                final_sequence: has_ended.then_some(stream.alerts.len() as u64),
                ..batch_message(stream.id, sequence_at(first), items)
            },
        })
    }

    pub(super) fn ack(&mut self, id: StreamId, through: Sequence) {
        let Some(stream) = self.stream_mut(id) else {
            return;
        };
        let count = usize::try_from(through.0).unwrap().min(stream.alerts.len());
        stream.acked = stream.acked.max(count);
        stream.sent = stream.sent.max(stream.acked);
    }

    /// Rewinds the lane to its first unacked alert.
    pub(super) fn rewind(&mut self, lane: Lane) {
        for stream in &mut self.lanes[lane.index()] {
            stream.sent = stream.acked;
        }
    }

    /// Returns whether an ack shows that the cluster stored different alerts under this stream's
    /// IDs. `time` is the timestamp of the cluster's alert at sequence `through`.
    pub(super) fn contradicts(
        &self,
        id: StreamId,
        through: Sequence,
        time: Option<Timestamp>,
    ) -> bool {
        let Some(stream) = self.stream(id) else {
            return false;
        };
        let index = usize::try_from(through.0 - 1).unwrap();

        match stream.alerts.get(index) {
            // Don't compare an acked alert, because the real spool may already have deleted it.
            Some(local) => index >= stream.acked && time.is_some_and(|time| time != local.time),
            None => true,
        }
    }

    /// Moves a stream's unacked and future alerts to a new spool ID. Returns `false` if the stream
    /// was already renamed.
    pub(super) fn rename(&mut self, id: StreamId) -> bool {
        let Some(stream) = self.stream_mut(id) else {
            return false;
        };
        stream.id.spool = SpoolId::random();

        if stream.acked > 0 {
            stream.skipped = stream.skipped.max(stream.acked);
            stream.acked = 0;
            stream.sent = 0;
        }
        true
    }

    fn stream(&self, id: StreamId) -> Option<&Stream> {
        let streams = &self.lanes[id.lane.index()];
        streams.iter().find(|stream| stream.id == id)
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        let streams = &mut self.lanes[id.lane.index()];
        streams.iter_mut().find(|stream| stream.id == id)
    }
}

impl Stream {
    fn has_unsent(&self) -> bool {
        self.sent < self.alerts.len()
    }

    fn unacked(&self) -> impl Iterator<Item = Timestamp> {
        let first = self.acked.max(self.skipped);
        self.alerts[first..].iter().map(|alert| alert.time)
    }
}

fn sequence_at(index: usize) -> Sequence {
    Sequence::FIRST.plus(index as u64)
}

pub(super) fn batch_message(stream: StreamId, first: Sequence, items: Vec<v1::Item>) -> v1::Batch {
    v1::Batch {
        spool_id: stream.spool.0.to_vec().into(),
        generation: stream.generation.0,
        lane: stream.lane.number(),
        first_sequence: first.0,
        previous_time_unix_nanos: None,
        final_sequence: None,
        items,
    }
}

pub(super) fn alert_item(alert: &Alert) -> v1::Item {
    v1::Item {
        kind: Some(v1::item::Kind::Alert(alert.into())),
    }
}

pub(super) fn skipped_item(count: u64, reason: &str) -> v1::Item {
    let range = v1::SkippedRange {
        count,
        reason: reason.to_owned(),
        ..v1::SkippedRange::default()
    };
    v1::Item {
        kind: Some(v1::item::Kind::SkippedRange(range)),
    }
}
