//! Reads critical alerts for the fallback output. Each alert is returned once, and remains in the
//! spool for delivery to the cluster.

use tiercel_proto::{Lane, Sequence};

use super::Spool;
use super::stream::{FallbackBatch, Stream};

impl Spool {
    /// Returns the next critical alert's sequence number.
    pub(crate) fn next_critical_sequence(&self) -> Sequence {
        self.lanes[Lane::Critical.index()]
            .back()
            .expect("every lane has a stream for the current run")
            .next
    }

    /// Returns whether any critical alert is unacked, either from an earlier run or from this run
    /// before `end`.
    pub(crate) fn has_unacked_critical(&self, end: Sequence) -> bool {
        let read_limit = self.critical_read_limit(end);
        self.lanes[Lane::Critical.index()]
            .iter()
            .any(|stream| stream.first_unacked < read_limit(stream))
    }

    /// Returns the next unacked critical alerts: first from earlier runs, then from this run up to
    /// but excluding `end`.
    pub(crate) fn next_fallback_batch(
        &mut self,
        end: Sequence,
        alerts_max: usize,
    ) -> FallbackBatch {
        let read_limit = self.critical_read_limit(end);
        let mut batch = FallbackBatch::default();
        for stream in &mut self.lanes[Lane::Critical.index()] {
            stream.read_for_fallback(read_limit(stream), alerts_max, &mut batch);
        }
        if let Some(last) = batch.alerts.last() {
            self.fallback_sent = Some(last.id);
        }
        batch
    }

    /// Records that the last batch was written to the fallback output, so that the next run doesn't
    /// write it again.
    pub(crate) fn confirm_fallback(&mut self) {
        if let Some(sent) = self.fallback_sent.take() {
            self.fallback_written = Some(sent);
            self.is_dirty = true;
        }
    }

    /// Returns a function that gives the read limit for a critical stream: `end` for the current
    /// run, or the end of the stream for earlier runs.
    fn critical_read_limit(&self, end: Sequence) -> impl Fn(&Stream) -> Sequence + use<> {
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
