//! Tests that synced alerts survive a power failure.
//!
//! A `Journal` records each file operation as one *step*. Replaying the journal up to a step
//! rebuilds the disk as it might look after a power failure at that point.

use std::collections::BTreeSet;
use std::time::Instant;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tiercel_alert::Priority;
use tiercel_interpose::Journal;
use tiercel_proto::Lane;

use super::{AlertNumber, Cluster, Simulation};

const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The number of random spool operations per seed, including agent restarts.
const OPERATIONS: usize = 120;

const SEEDS: u64 = 4;

/// On average, one power failure is simulated per this many steps.
const STEPS_PER_FAILURE: u32 = 4;

const PRIORITIES: [Priority; 3] = [Priority::Critical, Priority::Error, Priority::Notice];

/// The expected state after a spool operation.
struct ExpectedState {
    /// The number of journal steps so far.
    steps: usize,
    cluster: Cluster,
    /// Alerts that must survive a power failure.
    synced: BTreeSet<AlertNumber>,
}

fn simulation(directory: TempDir, cluster: Cluster, produced: u64) -> Simulation {
    Simulation {
        directory,
        bytes_max: BYTES_MAX,
        spool: None,
        cluster,
        produced,
    }
}

/// Performs random operations on the spool, and returns the state that must survive a power failure
/// after each one. `steps` returns the number of journal steps so far.
fn run(
    simulation: &mut Simulation,
    steps: &dyn Fn() -> usize,
    rng: &mut StdRng,
) -> Vec<ExpectedState> {
    let mut unsynced = [(); 3].map(|()| Vec::new());
    let mut synced = BTreeSet::new();
    let mut expected_states = vec![ExpectedState {
        steps: 0,
        cluster: Cluster::default(),
        synced: synced.clone(),
    }];
    simulation.open();
    for _ in 0..OPERATIONS {
        let priority = *PRIORITIES.choose(rng).unwrap();
        let lane = Lane::for_priority(priority);
        match rng.random_range(0..10) {
            0..4 => {
                let first = simulation.produced;
                let count = rng.random_range(1..5);
                let size = rng.random_range(0..900);
                simulation.append(priority, count, size);
                unsynced[lane.index()].extend(first..simulation.produced);
            }
            4 | 5 => {
                simulation.spool().sync(lane, Instant::now());
                synced.extend(unsynced[lane.index()].drain(..));
            }
            6 | 7 => {
                let is_acked = rng.random();
                simulation.send(lane, is_acked);
            }
            8 => simulation.spool().checkpoint(),
            // The agent is killed and restarts.
            _ => simulation.open(),
        }
        expected_states.push(ExpectedState {
            steps: steps(),
            cluster: simulation.cluster.clone(),
            synced: synced.clone(),
        });
    }
    simulation.spool = None;
    expected_states
}

#[test]
fn power_failure_loses_no_synced_alert_and_reuses_no_sequence() {
    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let directory = TempDir::new().unwrap();
        let path = directory.path().to_owned();
        let mut simulation = simulation(directory, Cluster::default(), 0);
        let mut expected_states = Vec::new();
        let journal = Journal::record(&path, |steps| {
            expected_states = run(&mut simulation, steps, rng)
        });
        for steps in (0..=journal.step_count())
            .filter(|_| rng.random_ratio(1, STEPS_PER_FAILURE))
            .collect::<Vec<_>>()
        {
            let expected_state = expected_states
                .iter()
                .rfind(|expected_state| expected_state.steps <= steps)
                .unwrap();
            check_restart(&journal, steps, expected_state, simulation.produced, rng);
        }
    }
}

/// A killed run leaves unsynced alerts. The next run must sync them, so that they survive a later
/// power failure.
#[test]
fn next_run_syncs_alerts_from_killed_run() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().to_owned();
    let mut simulation = simulation(directory, Cluster::default(), 0);
    let journal = Journal::record(&path, |_| {
        simulation.open();
        simulation.append(Priority::Error, 5, 300);
        simulation.open();
    });
    let expected_state = ExpectedState {
        steps: 0,
        cluster: Cluster::default(),
        synced: (0..5).collect(),
    };
    let rng = &mut StdRng::seed_from_u64(1);
    for _ in 0..20 {
        check_restart(
            &journal,
            journal.step_count(),
            &expected_state,
            simulation.produced,
            rng,
        );
    }
}

/// Restarts the agent after a power failure, and checks that all synced and new alerts reach the
/// cluster. New alerts are numbered starting at `produced`.
fn check_restart(
    journal: &Journal,
    steps: usize,
    expected_state: &ExpectedState,
    produced: u64,
    rng: &mut StdRng,
) {
    // Rebuild the disk as it might look after a power failure at this journal step.
    let directory = TempDir::new().unwrap();
    journal.replay(steps, directory.path(), rng).unwrap();
    let mut simulation = simulation(directory, expected_state.cluster.clone(), produced);
    simulation.open();

    // The restarted agent appends three new alerts of each priority, and sends everything.
    PRIORITIES
        .iter()
        .for_each(|priority| simulation.append(*priority, 3, 10));
    simulation.drain();

    let expected: BTreeSet<_> = expected_state
        .synced
        .iter()
        .copied()
        .chain(produced..simulation.produced)
        .collect();
    let counted: BTreeSet<_> = simulation.cluster.counted.keys().copied().collect();
    let lost: Vec<_> = expected.difference(&counted).collect();
    assert!(
        lost.is_empty(),
        "lost after a power failure at step {steps}: {lost:?}"
    );
}
