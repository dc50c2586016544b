//! Property tests that apply random sequences of operations and failures to the spool.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use proptest::prelude::*;
use tiercel_alert::Priority;
use tiercel_proto::Lane;

use super::Simulation;
use crate::spool::append::SEGMENT_BYTES_MIN;

#[derive(Debug, Clone)]
enum Operation {
    Append {
        priority: Priority,
        count: u64,
        size: usize,
    },
    Send {
        lane: Lane,
        is_acked: bool,
    },
    Rewind(Lane),
    Checkpoint,
    Sync(Lane),
    Kill,
    DeleteCheckpoint,
    Truncate {
        file: prop::sample::Index,
        bytes: u64,
    },
    FlipBit {
        file: prop::sample::Index,
        position: prop::sample::Index,
    },
}

fn priorities() -> impl Strategy<Value = Priority> {
    prop::sample::select(vec![Priority::Critical, Priority::Warning, Priority::Debug])
}

fn lanes() -> impl Strategy<Value = Lane> {
    prop::sample::select(Lane::ALL.to_vec())
}

fn regular_operations() -> BoxedStrategy<Operation> {
    prop_oneof![
        6 => (priorities(), 1..40_u64, 0..700_usize)
            .prop_map(|(priority, count, size)| Operation::Append { priority, count, size }),
        6 => (lanes(), any::<bool>()).prop_map(|(lane, is_acked)| Operation::Send { lane, is_acked }),
        1 => lanes().prop_map(Operation::Rewind),
        1 => Just(Operation::Checkpoint),
        1 => lanes().prop_map(Operation::Sync),
        2 => Just(Operation::Kill),
    ]
    .boxed()
}

fn destructive_operations() -> BoxedStrategy<Operation> {
    prop_oneof![
        8 => regular_operations(),
        1 => Just(Operation::DeleteCheckpoint),
        1 => (any::<prop::sample::Index>(), 1..2000_u64).prop_map(|(file, bytes)| Operation::Truncate { file, bytes }),
        2 => (any::<prop::sample::Index>(), any::<prop::sample::Index>()).prop_map(|(file, position)| Operation::FlipBit { file, position }),
    ]
    .boxed()
}

/// Applies one operation to the spool, and checks that its counters still add up.
fn perform(simulation: &mut Simulation, operation: &Operation) {
    match operation {
        Operation::Append {
            priority,
            count,
            size,
        } => simulation.append(*priority, *count, *size),
        Operation::Send { lane, is_acked } => {
            simulation.send(*lane, *is_acked);
        }
        Operation::Rewind(lane) => simulation.spool().rewind(*lane),
        Operation::Checkpoint => simulation.spool().checkpoint(),
        Operation::Sync(lane) => simulation.spool().sync(*lane, Instant::now()),
        Operation::Kill => simulation.open(),
        Operation::DeleteCheckpoint => {
            simulation.spool = None;
            drop(fs::remove_file(
                simulation.directory.path().join("checkpoint"),
            ));
            simulation.open();
        }
        Operation::Truncate { file, bytes } => {
            corrupt_segment(simulation, *file, |bytes_on_disk| {
                let length = bytes_on_disk
                    .len()
                    .saturating_sub(usize::try_from(*bytes).unwrap());
                bytes_on_disk.truncate(length);
            })
        }
        Operation::FlipBit { file, position } => {
            corrupt_segment(simulation, *file, |bytes_on_disk| {
                if !bytes_on_disk.is_empty() {
                    let bit = position.index(bytes_on_disk.len() * 8);
                    bytes_on_disk[bit / 8] ^= 1 << (bit % 8);
                }
            })
        }
    }
    simulation.assert_counters_balance();
}

/// Kills the agent, modifies a segment file, and restarts the agent.
fn corrupt_segment(
    simulation: &mut Simulation,
    file: prop::sample::Index,
    change: impl FnOnce(&mut Vec<u8>),
) {
    simulation.spool = None;
    let files = simulation.segments();
    if !files.is_empty() {
        let path = file.get(&files);
        let mut bytes = fs::read(path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    }
    simulation.open();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn kill_does_not_lose_or_duplicate_alerts(operations in prop::collection::vec(regular_operations(), 1..60)) {
        let mut simulation = Simulation::new(64 * 1024 * 1024);
        operations.iter().for_each(|operation| perform(&mut simulation, operation));
        simulation.drain();
        prop_assert_eq!(simulation.cluster.counted.len() as u64, simulation.produced);
        prop_assert_eq!(simulation.cluster.skipped, 0);
        prop_assert_eq!(simulation.spool().counts().pending, 0);
        // A run keeps the segments that it is appending to, so restart before checking that all
        // segments are deleted.
        simulation.open();
        simulation.drain();
        prop_assert_eq!(simulation.segments(), Vec::<PathBuf>::new());
    }

    #[test]
    fn full_spool_reports_all_dropped_alerts(operations in prop::collection::vec(regular_operations(), 1..60)) {
        let mut simulation = Simulation::new(128 * 1024);
        for operation in &operations {
            perform(&mut simulation, operation);
            prop_assert!(simulation.spool().counts().disk_bytes <= 128 * 1024 + 3 * SEGMENT_BYTES_MIN);
        }
        simulation.drain();
        prop_assert_eq!(simulation.cluster.counted.len() as u64 + simulation.cluster.skipped, simulation.produced);
    }

    #[test]
    fn corrupt_spool_never_assigns_wrong_id(operations in prop::collection::vec(destructive_operations(), 1..60)) {
        let mut simulation = Simulation::new(1024 * 1024);
        operations.iter().for_each(|operation| perform(&mut simulation, operation));
        simulation.drain();
        prop_assert_eq!(simulation.spool().counts().pending, 0);
        // The total may fall short, because the spool can't detect alerts that were truncated from
        // the end of a file unless a checkpoint recorded them.
        prop_assert!(simulation.cluster.counted.len() as u64 + simulation.cluster.skipped <= simulation.produced);
        let identities: BTreeSet<_> = simulation.cluster.counted.values().collect();
        prop_assert_eq!(identities.len(), simulation.cluster.counted.len());
    }
}

/// Acked segments remain on disk until the next checkpoint, which this test never requests. The
/// spool must still respect its limit.
#[test]
fn acked_segments_count_toward_limit() {
    let mut simulation = Simulation::new(128 * 1024);
    let priorities = [
        Priority::Critical,
        Priority::Warning,
        Priority::Warning,
        Priority::Debug,
    ];
    for _ in 0..20 {
        for priority in priorities {
            perform(
                &mut simulation,
                &Operation::Append {
                    priority,
                    count: 20,
                    size: 500,
                },
            );

            // Each of the three lanes may exceed its quota by one segment.
            assert!(simulation.spool().counts().disk_bytes <= 128 * 1024 + 3 * SEGMENT_BYTES_MIN);
        }

        // Send and ack two batches per lane.
        for lane in [Lane::ALL; 2].concat() {
            perform(
                &mut simulation,
                &Operation::Send {
                    lane,
                    is_acked: true,
                },
            );
        }
    }
}
