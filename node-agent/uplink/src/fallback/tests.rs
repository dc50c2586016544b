//! Tests the fallback output with a real spool and no cluster.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;
use tiercel_alert::{Priority, Timestamp};
use tiercel_proto::{AlertId, Generation, Lane, Sequence};

use super::*;
use crate::spool::{BatchLimits, SpoolOptions};

const ACK_TIMEOUT: Duration = Duration::from_secs(60);

/// An output that writes instantly. Clones share their contents.
#[derive(Debug, Clone, Default)]
struct MemoryOutput {
    alerts: Arc<Mutex<Vec<Alert>>>,
    missing: Arc<Mutex<u64>>,
}

impl FallbackOutput for MemoryOutput {
    fn try_send(&self, alerts: &[Alert]) {
        self.alerts.lock().extend_from_slice(alerts);
    }

    fn count_missing(&self, alerts: u64) {
        *self.missing.lock() += alerts;
    }

    fn completed(&self) -> u64 {
        self.alerts.lock().len() as u64
    }

    fn finish(&mut self, _: Instant) -> bool {
        true
    }
}

struct Fixture {
    dir: TempDir,
    spool: Spool,
    fallback: Fallback,
    output: MemoryOutput,
    now: Instant,
}

impl Fixture {
    fn new(bytes_max: u64) -> Self {
        let dir = TempDir::new().unwrap();
        let now = Instant::now();
        let output = MemoryOutput::default();
        let (spool, fallback) = open(dir.path(), bytes_max, output.clone(), now);
        Self {
            dir,
            spool,
            fallback,
            output,
            now,
        }
    }

    /// Kills and restarts the agent.
    fn restart(self) -> Self {
        let Self {
            dir,
            spool,
            fallback,
            output,
            now,
        } = self;
        drop((spool, fallback));
        let (spool, fallback) = open(dir.path(), 1 << 20, output.clone(), now);
        Self {
            dir,
            spool,
            fallback,
            output,
            now,
        }
    }

    fn append(&mut self, numbers: std::ops::Range<u64>, priority: Priority, size: usize) {
        let alerts: Vec<_> = numbers
            .map(|number| alert(number, priority, size).into())
            .collect();
        self.spool.append(&alerts, self.now);
    }

    /// Advances the clock, ticking once per interval. The output finishes writing between ticks.
    fn advance(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.now < until {
            self.now += INTERVAL;
            self.fallback.tick(&mut self.spool, self.now);
        }
        self.spool.checkpoint();
    }

    /// Returns the number and ID of each written alert.
    fn written(&self) -> Vec<(u64, String)> {
        let alerts = self.output.alerts.lock();
        alerts
            .iter()
            .map(|alert| (number(alert), id(alert)))
            .collect()
    }
}

fn open(dir: &Path, bytes_max: u64, output: MemoryOutput, now: Instant) -> (Spool, Fallback) {
    let spool = Spool::open(SpoolOptions {
        directory: dir.join("spool"),
        bytes_max,
    })
    .unwrap();
    (spool, Fallback::new(ACK_TIMEOUT, output, now))
}

fn alert(number: u64, priority: Priority, size: usize) -> Alert {
    Alert {
        time: Timestamp(1),
        rule: "rule".into(),
        priority,
        source: "syscall".into(),
        hostname: "web-1".into(),
        output: "x".repeat(size).into(),
        fields: vec![("user.uid".into(), FieldValue::Unsigned(number))],
        tags: [].into(),
        processes: Vec::new(),
    }
}

fn number(alert: &Alert) -> u64 {
    alert
        .field("user.uid")
        .unwrap()
        .to_string()
        .parse()
        .unwrap()
}

/// Returns the alert ID, asserting that it appears in both the alert's output text and its fields.
fn id(alert: &Alert) -> String {
    let id = alert.text("tiercel.alert_id").unwrap();
    assert_eq!(
        alert.field("tiercel.fallback"),
        Some(&FieldValue::Bool(true))
    );
    let text = &alert.output;
    assert!(
        text.ends_with(&format!("x | tiercel.fallback=true tiercel.alert_id={id}")),
        "{text}"
    );
    id.to_owned()
}

fn numbers(written: &[(u64, String)]) -> Vec<u64> {
    written.iter().map(|(number, _)| *number).collect()
}

#[test]
fn unacked_critical_alert_is_written_once_after_its_deadline() {
    let spool_bytes = 1 << 20;
    let alert_bytes = 10;
    let mut fixture = Fixture::new(spool_bytes);

    // Alerts 0 to 2 are critical, and 3 and 4 are not. No aggregator acks any of them.
    fixture.append(0..3, Priority::Critical, alert_bytes);
    fixture.append(3..5, Priority::Error, alert_bytes);

    // Nothing is written before the timeout.
    fixture.advance(ACK_TIMEOUT - Duration::from_secs(1));
    assert_eq!(fixture.fallback.sent, 0);

    // The fallback output doesn't affect delivery: long after the deadline, all three critical
    // alerts are still in the spool, and none counts as a retransmission.
    fixture.advance(ACK_TIMEOUT * 3);
    let batch = fixture
        .spool
        .next_batch(
            Lane::Critical,
            BatchLimits {
                items_max: 9,
                bytes_max: 1 << 20,
            },
            Instant::now(),
        )
        .unwrap();
    assert_eq!(
        (batch.first, batch.alerts, batch.retransmitted),
        (Sequence(1), 3, 0),
        "the alerts should remain in the spool"
    );

    // Each critical alert was written exactly once. Sequence numbers start at 1.
    let id = |sequence| AlertId {
        spool: fixture.spool.id(),
        generation: Generation(1),
        lane: Lane::Critical,
        sequence: Sequence(sequence),
    };
    let expected: Vec<_> = (0..3)
        .map(|number| (number, id(number + 1).to_string()))
        .collect();
    assert_eq!(fixture.written(), expected);
}

#[test]
fn acked_alerts_are_not_written() {
    let mut fixture = Fixture::new(1 << 20);
    fixture.append(0..5, Priority::Critical, 10);
    let batch = fixture
        .spool
        .next_batch(
            Lane::Critical,
            BatchLimits {
                items_max: 3,
                bytes_max: 1 << 20,
            },
            Instant::now(),
        )
        .unwrap();
    fixture.spool.ack(batch.stream, Sequence(3));
    fixture.advance(ACK_TIMEOUT * 2);
    assert!(fixture.fallback.is_active);
    fixture.spool.ack(batch.stream, Sequence(5));
    fixture.advance(INTERVAL);
    assert!(!fixture.fallback.is_active);
    assert_eq!(numbers(&fixture.written()), [3, 4]);
}

#[test]
fn restart_does_not_write_alerts_twice() {
    let mut fixture = Fixture::new(1 << 20);
    fixture.append(0..3, Priority::Critical, 10);
    fixture.advance(ACK_TIMEOUT + Duration::from_secs(2));
    fixture.append(3..5, Priority::Critical, 10);
    let mut fixture = fixture.restart();
    fixture.append(5..6, Priority::Critical, 10);
    fixture.advance(ACK_TIMEOUT + Duration::from_secs(2));
    let mut fixture = fixture.restart();
    fixture.advance(ACK_TIMEOUT * 2);
    let written = fixture.written();
    assert_eq!(numbers(&written), [0, 1, 2, 3, 4, 5]);
    assert!(
        written[4].1.ends_with("-1-0-5") && written[5].1.ends_with("-2-0-1"),
        "{written:?}"
    );
}

#[test]
fn backlog_is_written_slowly_and_evicted_alerts_are_counted() {
    // The critical lane gets a quarter of the 256 KiB spool, or about 130 alerts of 400 bytes each.
    // This test never reaches the ack timeout.
    let mut fixture = Fixture::new(1 << 18);
    fixture.append(0..40, Priority::Critical, 400);
    fixture.advance(INTERVAL);
    assert_eq!(fixture.fallback.sent, 0, "the lane is less than half full");

    // The lane overflows and loses its oldest alerts. The fallback writes the rest without waiting
    // for their deadline, up to `ALERTS_PER_INTERVAL_MAX` at a time.
    fixture.append(40..300, Priority::Critical, 400);
    let lost = fixture.spool.counts().skipped.values().sum::<u64>();
    fixture.advance(INTERVAL);
    assert_eq!(fixture.fallback.sent, ALERTS_PER_INTERVAL_MAX as u64);
    fixture.advance(ACK_TIMEOUT / 3);
    assert_eq!(
        numbers(&fixture.written()),
        (lost..300).collect::<Vec<_>>(),
        "alerts should be written before their deadline"
    );

    assert!(lost > 0);
    assert_eq!(*fixture.output.missing.lock(), lost);
}

#[test]
fn alerts_in_memory_are_written_during_shutdown() {
    let mut fixture = Fixture::new(1 << 20);
    let spool = fixture.dir.path().join("spool");
    let moved = fixture.dir.path().join("moved");
    // Without its directory the spool cannot create a segment.
    fs::rename(&spool, &moved).unwrap();
    fixture.append(0..3, Priority::Critical, 10);
    fs::rename(&moved, &spool).unwrap();
    fixture.fallback.finish(&mut fixture.spool, fixture.now);
    assert_eq!(numbers(&fixture.written()), [0, 1, 2]);
}
