//! Reads the critical alerts for the fallback output. Each alert is returned once, and stays in the
//! spool for the cluster.

use tiercel_proto::{Lane, Sequence};

use super::Spool;
use super::stream::{FallbackBatch, Stream};

impl Spool {
    /// Returns the sequence of the next critical alert.
    pub(crate) fn next_critical(&self) -> Sequence {
        self.lanes[Lane::Critical.index()]
            .back()
            .expect("every lane has the stream of this run")
            .next
    }

    /// Returns whether there is an unacked critical alert of an earlier run, or of this run before
    /// the sequence `end`.
    pub(crate) fn has_unacked_critical(&self, end: Sequence) -> bool {
        let end = self.end_of_critical(end);
        self.lanes[Lane::Critical.index()]
            .iter()
            .any(|stream| stream.unacked < end(stream))
    }

    /// Returns the next unacked critical alerts of earlier runs, then those of this run before the
    /// sequence `end`.
    pub(crate) fn next_fallback_batch(
        &mut self,
        end: Sequence,
        alerts_max: usize,
    ) -> FallbackBatch {
        let end = self.end_of_critical(end);
        let mut batch = FallbackBatch::default();
        for stream in &mut self.lanes[Lane::Critical.index()] {
            stream.read_for_fallback(end(stream), alerts_max, &mut batch);
        }
        if let Some(last) = batch.alerts.last() {
            self.fallback_sent = Some(last.id);
        }
        batch
    }

    /// Stores that the returned alerts were written, so that the next run does not write them
    /// again.
    pub(crate) fn confirm_fallback(&mut self) {
        if let Some(sent) = self.fallback_sent.take() {
            self.fallback_written = Some(sent);
            self.has_changed = true;
        }
    }

    /// Returns a function that says where to stop reading a critical stream: at `end` in the stream
    /// of this run, and after the last alert in the streams of earlier runs.
    fn end_of_critical(&self, end: Sequence) -> impl Fn(&Stream) -> Sequence + use<> {
        let current = self.generation;
        move |stream| {
            if stream.id.generation == current {
                end
            } else {
                stream.next
            }
        }
    }
}
