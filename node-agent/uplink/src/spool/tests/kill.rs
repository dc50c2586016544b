//! Tests that the spool loses no alerts when a real process is killed while appending them.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tiercel_alert::Priority;
use tiercel_proto::{AlertId, Lane, Sequence, v1};

use super::{LIMITS, Simulation, alert};
use crate::spool::{Spool, SpoolOptions, StreamId};

/// The environment variable that holds the child process's spool directory.
const DIRECTORY_ENV: &str = "TIERCEL_TEST_SPOOL_TO_KILL";

const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The child process for `run_and_kill`; a no-op when run as an ordinary test. Appends alerts until
/// killed, and prints `appended NUMBER` for each. Instead of sending an alert, it prints
/// `counted ID NUMBER`, and the parent counts the alert in its model cluster.
#[test]
fn process_to_kill() {
    let Some(directory) = env::var_os(DIRECTORY_ENV) else {
        return;
    };
    let mut spool = Spool::open(SpoolOptions {
        directory: directory.into(),
        bytes_max: BYTES_MAX,
    })
    .unwrap();
    let first: u64 = env::var("FIRST").unwrap().parse().unwrap();
    let mut output = std::io::stdout();
    for number in first..=u64::MAX {
        // Cycle through the three lanes.
        let priority = [Priority::Critical, Priority::Error, Priority::Notice]
            [usize::try_from(number % 3).unwrap()];
        spool.append(&[alert(number, priority, 300)], Instant::now());
        writeln!(output, "appended {number}").unwrap();
        output.flush().unwrap();

        // Every 100 alerts, send and ack a batch of critical alerts.
        if number % 100 == 50 {
            let batch = spool
                .next_batch(Lane::Critical, LIMITS, Instant::now())
                .unwrap();
            // The cluster counts the alerts before the spool processes the ack.
            for (index, item) in batch.items.iter().enumerate() {
                let StreamId {
                    spool,
                    generation,
                    lane,
                } = batch.stream;
                let id = AlertId {
                    spool,
                    generation,
                    lane,
                    sequence: batch.first.plus(index as u64),
                };
                writeln!(output, "counted {id} {}", alert_number(item)).unwrap();
            }
            output.flush().unwrap();
            spool.ack(batch.stream, Sequence(batch.end.0 - 1));
            spool.checkpoint();
        }
    }
}

fn alert_number(item: &v1::Item) -> u64 {
    match item.kind.as_ref().unwrap() {
        v1::item::Kind::Alert(alert) => alert.time_unix_nanos,
        v1::item::Kind::SkippedRange(skip) => panic!("unexpected skipped range: {skip:?}"),
    }
}

/// Eight child processes use the same spool in turn. Each appends numbered alerts, picking up where
/// the last one left off, until it is killed.
#[test]
fn killed_process_loses_no_appended_alert() {
    const RUNS: u64 = 8;
    let mut simulation = Simulation::new(BYTES_MAX);

    // Close the spool so that the child processes can lock its directory.
    simulation.spool = None;
    let mut appended = 0;
    for run in 0..RUNS {
        // Vary the alert count and delay, so that each run is killed at a different point.
        let target = appended + 60 + 37 * run;
        appended = run_and_kill(
            &mut simulation,
            appended,
            target,
            Duration::from_micros(100 * run),
        );
        // The next alert may have been appended before the kill, so its number is not reused.
        appended += 1;
    }

    simulation.open();
    simulation.drain();

    // `drain` verified that no alert was counted twice. Each run may have been killed between
    // appending an alert and printing its number, so the total is only known to within `RUNS`.
    let counted = simulation.cluster.counted.len() as u64;
    assert_eq!(simulation.cluster.skipped, 0);
    assert!(
        (appended - RUNS..=appended).contains(&counted),
        "{counted} of {appended}"
    );
}

/// Spawns a process that appends alerts numbered from `first`, kills it `delay` after it reaches
/// `target`, and counts the alerts it sent. Returns the first number that it didn't report as
/// appended.
fn run_and_kill(simulation: &mut Simulation, first: u64, target: u64, delay: Duration) -> u64 {
    let mut child = Command::new(env::current_exe().unwrap())
        .args([
            "--exact",
            "spool::tests::kill::process_to_kill",
            "--nocapture",
        ])
        .env(DIRECTORY_ENV, simulation.directory.path())
        .env("FIRST", first.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let (mut appended, mut is_killed) = (first, false);
    // Keep reading after the kill, to drain any buffered lines.
    for line in lines.map_while(Result::ok) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["appended", number] => appended = number.parse::<u64>().unwrap() + 1,
            ["counted", id, number] => {
                count_in_cluster(simulation, id.parse().unwrap(), number.parse().unwrap())
            }
            _ => {}
        }
        if appended >= target && !is_killed {
            std::thread::sleep(delay);
            child.kill().unwrap();
            is_killed = true;
        }
    }
    child.wait().unwrap();
    assert!(is_killed, "the process exited before the kill");
    appended
}

fn count_in_cluster(simulation: &mut Simulation, id: AlertId, number: u64) {
    let stream = StreamId {
        spool: id.spool,
        generation: id.generation,
        lane: id.lane,
    };
    let next = simulation
        .cluster
        .next
        .entry(stream)
        .or_insert(Sequence::FIRST);
    if id.sequence == *next {
        *next = next.plus(1);
        assert_eq!(
            simulation
                .cluster
                .counted
                .insert(number, (stream, id.sequence)),
            None
        );
    }
}
