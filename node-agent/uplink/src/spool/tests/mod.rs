//! Tests of the spool with a model of the cluster. After any failure of the agent or its files,
//! each alert is counted once under its ID, or reported as skipped.

mod cases;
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
use crate::Outgoing;

const LIMITS: BatchLimits = BatchLimits {
    items_max: 7,
    bytes_max: 16 * 1024,
};

/// Returns an alert that is identified by its time, with a text of this size.
fn alert(number: u64, priority: Priority, size: usize) -> Outgoing {
    Outgoing::from(Alert {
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

/// The model of the cluster: the next sequence of each stream, and the counted alerts.
#[derive(Debug, Clone, Default)]
struct Cluster {
    next: BTreeMap<StreamId, Sequence>,
    counted: BTreeMap<AlertNumber, (StreamId, Sequence)>,
    skipped: u64,
    skipped_by_rule: BTreeMap<String, u64>,
}

type AlertNumber = u64;

impl Cluster {
    /// Counts the alerts and the skipped sequences of a batch that the cluster has not seen yet,
    /// and returns the sequence to ack. Fails if the batch follows a gap, or if an alert is counted
    /// twice.
    fn add(&mut self, batch: &Batch) -> Sequence {
        // `next` is the first sequence of the stream that the cluster has not seen. The time of an
        // alert serves as its number.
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
                        // Sequences that were already counted are not lost.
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
        assert_eq!(sequence, batch.end, "the items end at the end of the batch");
        Sequence(next.0 - 1)
    }
}

struct Simulation {
    directory: TempDir,
    bytes_max: u64,
    spool: Option<Spool>,
    cluster: Cluster,
    /// The number of appended alerts.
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

    /// Opens the spool. An open spool is dropped first without a shutdown, as if the agent was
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

    /// Appends `count` alerts, each with a text of `size` bytes.
    fn append(&mut self, priority: Priority, count: u64, size: usize) {
        let alerts: Vec<_> = (0..count)
            .map(|index| alert(self.produced + index, priority, size))
            .collect();
        self.produced += count;
        self.spool().append(&alerts, Instant::now());
    }

    /// Sends one batch of the lane. Without `is_acked`, the ack is lost.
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
    fn check_sums(&self) {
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
            .filter(|file| file.extension().is_some_and(|end| end == "segment"))
            .collect();

        // A file name begins with the spool ID, which is random. Sort by the rest of the name,
        // which begins with the generation.
        files.sort_by_key(|file| {
            let name = file.file_name().unwrap().to_str().unwrap();
            name.split_once('-').unwrap().1.to_owned()
        });
        files
    }
}
