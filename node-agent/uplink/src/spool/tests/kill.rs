//! Kills a process while it appends alerts.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tiercel_alert::Priority;
use tiercel_proto::{AlertId, Lane, Sequence, v1};

use super::{LIMITS, Simulation, alert};
use crate::spool::{Spool, SpoolOptions, StreamId};

/// The spool directory of the process to kill. Without it, [`process_to_kill`] does nothing.
const DIRECTORY: &str = "TIERCEL_TEST_SPOOL_TO_KILL";

const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The child process of `run_and_kill`; as an ordinary test it does nothing. Appends alerts until
/// it is killed, and prints `appended NUMBER` for each alert and `counted ID NUMBER` for each alert
/// that it sends to the cluster, which the parent simulates.
#[test]
fn process_to_kill() {
    let Some(directory) = env::var_os(DIRECTORY) else {
        return;
    };
    let mut spool = Spool::open(SpoolOptions {
        directory: directory.into(),
        bytes_max: BYTES_MAX,
    })
    .unwrap();
    let first: u64 = env::var("FIRST").unwrap().parse().unwrap();
    let mut output = std::io::stdout();
    for number in first.. {
        // The alerts go to the three lanes in turn.
        let priority = [Priority::Critical, Priority::Error, Priority::Notice]
            [usize::try_from(number % 3).unwrap()];
        spool.append(&[alert(number, priority, 300)], Instant::now());
        writeln!(output, "appended {number}").unwrap();
        output.flush().unwrap();

        // Once in 100 alerts, a batch of critical alerts is sent and acked.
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
                writeln!(output, "counted {id} {}", number_of(item)).unwrap();
            }
            output.flush().unwrap();
            spool.ack(batch.stream, Sequence(batch.end.0 - 1));
            spool.checkpoint();
        }
    }
}

fn number_of(item: &v1::Item) -> u64 {
    match item.kind.as_ref().unwrap() {
        v1::item::Kind::Alert(alert) => alert.time_unix_nanos,
        v1::item::Kind::SkippedRange(skip) => panic!("no alert was dropped, but there is {skip:?}"),
    }
}

/// Eight child processes use the same spool in turn. Each appends numbered alerts, and is killed
/// soon after it has reached the number `goal`. `appended` is the number with which the next
/// process continues.
#[test]
fn killed_process_loses_no_appended_alert() {
    const RUNS: u64 = 8;
    let mut simulation = Simulation::new(BYTES_MAX);

    // The spool is closed, so that the child processes can lock its directory.
    simulation.spool = None;
    let mut appended = 0;
    for run in 0..RUNS {
        // The number of alerts and the delay differ, so that each run is killed at another point.
        let goal = appended + 60 + 37 * run;
        appended = run_and_kill(
            &mut simulation,
            appended,
            goal,
            Duration::from_micros(100 * run),
        );
        // The next alert may have been appended before the kill, so its number is not reused.
        appended += 1;
    }

    simulation.open();
    simulation.drain();

    // `drain` has checked that no alert was counted twice. The one number that was left out after
    // each run may or may not belong to an alert.
    let counted = simulation.cluster.counted.len() as u64;
    assert_eq!(simulation.cluster.skipped, 0);
    assert!(
        (appended - RUNS..=appended).contains(&counted),
        "{counted} of {appended}"
    );
}

/// Starts a process that appends alerts from the number `first` on, kills it `delay` after it has
/// reached the number `goal`, and counts the alerts that it has sent. Returns the first number that
/// the process did not report as appended.
fn run_and_kill(simulation: &mut Simulation, first: u64, goal: u64, delay: Duration) -> u64 {
    let mut child = Command::new(env::current_exe().unwrap())
        .args([
            "--exact",
            "spool::tests::kill::process_to_kill",
            "--nocapture",
        ])
        .env(DIRECTORY, simulation.directory.path())
        .env("FIRST", first.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let (mut appended, mut is_killed) = (first, false);
    // Lines that were written before the kill are read after it.
    for line in lines.map_while(Result::ok) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["appended", number] => appended = number.parse::<u64>().unwrap() + 1,
            ["counted", id, number] => {
                count(simulation, id.parse().unwrap(), number.parse().unwrap())
            }
            _ => {}
        }
        if appended >= goal && !is_killed {
            std::thread::sleep(delay);
            child.kill().unwrap();
            is_killed = true;
        }
    }
    child.wait().unwrap();
    assert!(is_killed, "the process exited before the kill");
    appended
}

fn count(simulation: &mut Simulation, id: AlertId, number: u64) {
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
