//! Tests the spool against a model cluster. After any agent or disk failure, each alert must be
//! either counted exactly once under its ID or reported as skipped.

mod cases;
mod golden;
mod kill;
mod power_cut;
mod property;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use tempfile::TempDir;
use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_proto::{Lane, Sequence, v1};

use super::{Batch, BatchLimits, Spool, SpoolOptions, StreamId};
use crate::OutgoingAlert;

const LIMITS: BatchLimits = BatchLimits {
    items_max: 7,
    bytes_max: 16 * 1024,
};

/// Returns an alert with `size` bytes of output. Its timestamp doubles as its identifying number.
fn alert(number: u64, priority: Priority, size: usize) -> OutgoingAlert {
    OutgoingAlert::from(Alert {
        time: Timestamp(number),
        rule: format!("rule {}", number % 3).into(),
        priority,
        source: "syscall".into(),
        hostname: "web-1".into(),
        output: "x".repeat(size).into(),
        fields: Vec::new(),
        tags: [].into(),
        processes: Vec::new(),
    })
}

/// A model cluster that tracks each stream's next sequence number and the alerts counted so far.
#[derive(Debug, Clone, Default)]
struct Cluster {
    next: BTreeMap<StreamId, Sequence>,
    counted: BTreeMap<AlertNumber, (StreamId, Sequence)>,
    skipped: u64,
    skipped_by_rule: BTreeMap<String, u64>,
}

type AlertNumber = u64;

impl Cluster {
    /// Counts a batch's previously unseen alerts and skipped ranges, and returns the sequence
    /// number to ack. Panics if the batch follows a gap or an alert is counted twice.
    fn add(&mut self, batch: &Batch) -> Sequence {
        let next = self.next.entry(batch.stream).or_insert(Sequence::FIRST);
        assert!(
            batch.first <= *next,
            "gap in {}: {} after {next}",
            batch.stream,
            batch.first
        );
        let mut sequence = batch.first;
        for item in &batch.items {
            match item.kind.as_ref().expect("every item has a kind") {
                v1::item::Kind::Alert(alert) => {
                    if sequence >= *next {
                        let earlier = self
                            .counted
                            .insert(alert.time_unix_nanos, (batch.stream, sequence));
                        assert_eq!(
                            earlier, None,
                            "alert {} counted twice",
                            alert.time_unix_nanos
                        );
                    }
                    sequence = sequence.plus(1);
                }
                v1::item::Kind::SkippedRange(skip) => {
                    let end = sequence.plus(skip.count);
                    if end > *next {
                        // Alerts that were already counted aren't lost.
                        self.skipped += end.0 - sequence.0.max(next.0);
                        for (rule, count) in &skip.alerts_by_rule {
                            *self.skipped_by_rule.entry(rule.clone()).or_default() += count;
                        }
                    }
                    sequence = end;
                }
            }
            *next = (*next).max(sequence);
        }
        assert_eq!(sequence, batch.end, "the items should span the whole batch");
        Sequence(next.0 - 1)
    }
}

struct Simulation {
    directory: TempDir,
    bytes_max: u64,
    spool: Option<Spool>,
    cluster: Cluster,
    /// The number of alerts produced across all runs, which is also the next alert's number.
    produced: u64,
}

impl Simulation {
    fn new(bytes_max: u64) -> Self {
        let directory = TempDir::new().unwrap();
        let mut simulation = Self {
            directory,
            bytes_max,
            spool: None,
            cluster: Cluster::default(),
            produced: 0,
        };
        simulation.open();
        simulation
    }

    /// Starts a new run. Any open spool is first dropped without a shutdown, as if the agent were
    /// killed.
    fn open(&mut self) {
        self.spool = None;
        let options = SpoolOptions {
            directory: self.directory.path().to_owned(),
            bytes_max: self.bytes_max,
        };
        self.spool = Some(Spool::open(options).unwrap());
    }

    fn spool(&mut self) -> &mut Spool {
        self.spool.as_mut().unwrap()
    }

    /// Appends `count` alerts, each with `size` bytes of output.
    fn append(&mut self, priority: Priority, count: u64, size: usize) {
        let alerts: Vec<_> = (0..count)
            .map(|index| alert(self.produced + index, priority, size))
            .collect();
        self.produced += count;
        self.spool().append(&alerts, Instant::now());
    }

    /// Sends one batch from the lane, or returns false if there is nothing to send. If `is_acked`
    /// is false, the ack is lost.
    fn send(&mut self, lane: Lane, is_acked: bool) -> bool {
        let Some(batch) = self
            .spool
            .as_mut()
            .unwrap()
            .next_batch(lane, LIMITS, Instant::now())
        else {
            return false;
        };
        let through = self.cluster.add(&batch);
        if is_acked {
            self.spool().ack(batch.stream, through);
        }
        true
    }

    /// Sends all pending alerts to the cluster, which acks them.
    fn drain(&mut self) {
        for lane in Lane::ALL {
            self.spool().rewind(lane);
            while self.send(lane, true) {}
        }
        self.spool().checkpoint();
    }

    #[track_caller]
    fn assert_counters_balance(&self) {
        let counts = self.spool.as_ref().unwrap().counts();
        let skipped: u64 = counts.skipped.values().sum();
        assert_eq!(
            counts.recovered + counts.spooled,
            counts.acked + skipped + counts.pending,
            "{counts:?}"
        );
    }

    fn segments(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.directory.path())
            .unwrap()
            .map(|file| file.unwrap().path());
        let mut files: Vec<_> = files
            .filter(|file| {
                file.extension()
                    .is_some_and(|extension| extension == "segment")
            })
            .collect();

        // Skip the random spool ID prefix, so that the files sort by generation.
        files.sort_by_key(|file| {
            let name = file.file_name().unwrap().to_str().unwrap();
            name.split_once('-').unwrap().1.to_owned()
        });
        files
    }
}
