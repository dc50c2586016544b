//! Counts an input's records and passes their events to detection in bounded batches.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tiercel_agent_host::clock::now;
use tiercel_detection::event::AuditEvent;
use tracing::warn;

use super::health::InputHealth;
use super::metrics::{RecordCounts, set_delay};
use super::parse::{Record, parse};

/// Events are evaluated once their text reaches this size, which bounds their parsed size.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A consumer of audit events. Its methods block, which applies backpressure to the input.
pub(super) trait AuditSink: Send {
    fn evaluate(&mut self, events: Vec<AuditEvent>);

    /// Waits until the alerts for all events so far would survive a crash.
    fn commit(&mut self) -> Result<(), NotStored>;
}

/// The agent is stopping, or can neither store nor deliver alerts.
#[derive(Debug)]
pub(super) struct NotStored;

pub(super) struct Intake {
    sink: Box<dyn AuditSink>,
    health: Arc<Mutex<InputHealth>>,
    batch: Vec<AuditEvent>,
    batch_bytes: usize,
    counts: RecordCounts,
}

impl Intake {
    pub(super) fn new(sink: Box<dyn AuditSink>, health: Arc<Mutex<InputHealth>>) -> Self {
        let counts = RecordCounts::default();
        counts.publish();
        Self {
            sink,
            health,
            batch: Vec::new(),
            batch_bytes: 0,
            counts,
        }
    }

    pub(super) fn add_document(&mut self, document: &[u8]) {
        parse(document, now(), &mut |record| self.add_record(record));
    }

    /// Waits until the alerts for all documents are stored, and returns the counts since the last
    /// call.
    pub(super) fn commit(&mut self) -> Result<RecordCounts, NotStored> {
        self.evaluate_batch();
        let counts = std::mem::take(&mut self.counts);
        counts.publish();
        self.sink.commit().map(|()| counts)
    }

    fn add_record(&mut self, record: Record) {
        match record {
            Record::Event { event, bytes } => {
                self.counts.events += 1;
                self.health.lock().record_event(Instant::now());
                self.batch.push(event);
                self.batch_bytes += bytes;
                if self.batch_bytes >= BATCH_BYTES_MAX {
                    self.evaluate_batch();
                }
            }
            Record::Ignored => self.counts.ignored += 1,
            Record::Invalid(reason) => {
                self.counts.invalid += 1;
                self.health.lock().record_invalid();
                if self.counts.invalid == 1 {
                    let input = self.health.lock().name;
                    warn!(input, reason, "skipping invalid audit records");
                }
            }
        }
    }

    fn evaluate_batch(&mut self) {
        let Some(last) = self.batch.last() else {
            return;
        };
        let delay = Duration::from_nanos(now().0.saturating_sub(last.time.0));
        set_delay(self.health.lock().name, delay);

        self.batch_bytes = 0;
        self.sink.evaluate(std::mem::take(&mut self.batch));
    }
}
