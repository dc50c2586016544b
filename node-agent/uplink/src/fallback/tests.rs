//! The fallback output with a real spool and without a cluster.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;
use tiercel_alert::{Priority, Timestamp};
use tiercel_proto::{AlertId, Generation, Lane, Sequence};

use super::*;
use crate::spool::{BatchLimits, SpoolOptions};

const AFTER: Duration = Duration::from_secs(60);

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

struct Setup {
    folder: TempDir,
    spool: Spool,
    fallback: Fallback,
    output: MemoryOutput,
    now: Instant,
}

impl Setup {
    fn new(bytes_max: u64) -> Self {
        let folder = TempDir::new().unwrap();
        let now = Instant::now();
        let output = MemoryOutput::default();
        let (spool, fallback) = open(folder.path(), bytes_max, output.clone(), now);
        Self {
            folder,
            spool,
            fallback,
            output,
            now,
        }
    }

    /// Kills and restarts the agent.
    fn restart(self) -> Self {
        let Self {
            folder,
            spool,
            fallback,
            output,
            now,
        } = self;
        drop((spool, fallback));
        let (spool, fallback) = open(folder.path(), 1 << 20, output.clone(), now);
        Self {
            folder,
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

    /// Advances the time. The output writes all alerts of an interval before the next one.
    fn advance(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += INTERVAL;
            self.fallback.tick(&mut self.spool, self.now);
        }
        self.spool.checkpoint();
    }

    /// Returns the numbers of the written alerts with their IDs.
    fn written(&self) -> Vec<(u64, String)> {
        let alerts = self.output.alerts.lock();
        alerts
            .iter()
            .map(|alert| (number(alert), id(alert)))
            .collect()
    }
}

fn open(folder: &Path, bytes_max: u64, output: MemoryOutput, now: Instant) -> (Spool, Fallback) {
    let spool = Spool::open(SpoolOptions {
        directory: folder.join("spool"),
        bytes_max,
    })
    .unwrap();
    (spool, Fallback::new(AFTER, output, now))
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

/// Returns the ID, which must be in the text and in the fields of the alert.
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
    let mut setup = Setup::new(spool_bytes);

    // Alerts 0 to 2 are critical, and 3 and 4 are not. No aggregator acks any of them.
    setup.append(0..3, Priority::Critical, alert_bytes);
    setup.append(3..5, Priority::Error, alert_bytes);

    // Nothing is written until the deadline `AFTER` has passed.
    setup.advance(AFTER - Duration::from_secs(1));
    assert_eq!(setup.fallback.sent, 0);

    // Writing alerts to the fallback output does not affect their delivery: long after the
    // deadline, the spool still has all three, and none counts as a retransmission.
    setup.advance(AFTER * 3);
    let batch = setup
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
        "the alerts stay in the spool"
    );

    // The fallback output has each critical alert once. `written` returns the number and the ID of
    // each alert. Sequences begin at 1, so alert 0 has sequence 1.
    let id = |sequence| AlertId {
        spool: setup.spool.id(),
        generation: Generation(1),
        lane: Lane::Critical,
        sequence: Sequence(sequence),
    };
    let expected: Vec<_> = (0..3)
        .map(|number| (number, id(number + 1).to_string()))
        .collect();
    assert_eq!(setup.written(), expected);
}

#[test]
fn acked_alerts_are_not_written() {
    let mut setup = Setup::new(1 << 20);
    setup.append(0..5, Priority::Critical, 10);
    let batch = setup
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
    setup.spool.ack(batch.stream, Sequence(3));
    setup.advance(AFTER * 2);
    assert!(setup.fallback.is_active);
    setup.spool.ack(batch.stream, Sequence(5));
    setup.advance(INTERVAL);
    assert!(!setup.fallback.is_active);
    assert_eq!(numbers(&setup.written()), [3, 4]);
}

#[test]
fn next_run_writes_only_alerts_that_this_one_did_not() {
    let mut setup = Setup::new(1 << 20);
    setup.append(0..3, Priority::Critical, 10);
    setup.advance(AFTER + Duration::from_secs(2));
    setup.append(3..5, Priority::Critical, 10);
    let mut setup = setup.restart();
    setup.append(5..6, Priority::Critical, 10);
    setup.advance(AFTER + Duration::from_secs(2));
    let mut setup = setup.restart();
    setup.advance(AFTER * 2);
    let written = setup.written();
    assert_eq!(numbers(&written), [0, 1, 2, 3, 4, 5]);
    assert!(
        written[4].1.ends_with("-1-0-5") && written[5].1.ends_with("-2-0-1"),
        "{written:?}"
    );
}

#[test]
fn backlog_is_written_slowly_and_evicted_alerts_are_counted() {
    // The spool has 256 KiB, and the lane of critical alerts a quarter of that: about 130
    // alerts of 400 bytes. `append` takes the numbers of the alerts, and `advance` lets time
    // pass. The deadline, `AFTER`, is never reached in this test.
    let mut setup = Setup::new(1 << 18);
    setup.append(0..40, Priority::Critical, 400);
    setup.advance(INTERVAL);
    assert_eq!(setup.fallback.sent, 0, "the lane is less than half full");

    // The lane overflows, so its oldest alerts are lost. The fallback output starts on the
    // others without waiting for their deadline, with at most `ALERTS_MAX` alerts in an
    // interval.
    setup.append(40..300, Priority::Critical, 400);
    let lost = setup.spool.counts().skipped.values().sum::<u64>();
    setup.advance(INTERVAL);
    assert_eq!(setup.fallback.sent, ALERTS_MAX as u64);
    setup.advance(AFTER / 3);
    assert_eq!(
        numbers(&setup.written()),
        (lost..300).collect::<Vec<_>>(),
        "before their deadline"
    );

    assert!(lost > 0);
    assert_eq!(*setup.output.missing.lock(), lost);
}

#[test]
fn alerts_in_memory_are_written_during_shutdown() {
    let mut setup = Setup::new(1 << 20);
    let spool = setup.folder.path().join("spool");
    let moved = setup.folder.path().join("moved");
    // Without its directory the spool cannot create a segment.
    fs::rename(&spool, &moved).unwrap();
    setup.append(0..3, Priority::Critical, 10);
    fs::rename(&moved, &spool).unwrap();
    setup.fallback.finish(&mut setup.spool, setup.now);
    assert_eq!(numbers(&setup.written()), [0, 1, 2]);
}
