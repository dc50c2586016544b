//! Runs `tiercel-loadtest chaos` with fixed seeds. `make test-integration` runs the first test, and
//! `make test-all` runs all of them. `make chaos` runs more seeds for longer.
//!
//! Consecutive seeds start with different faults, so together the tests cover every fault.

use std::ops::RangeInclusive;
use std::process::Command;
use std::time::Duration;

use tiercel_tests::harness::{binary, run_with_timeout};

/// Number of seeds to run in parallel. Most of the time is spent waiting for elections and retries.
const JOBS: u64 = 2;

/// How long to inject faults for each seed.
const FAULT_SECONDS: u64 = 3;

/// Long enough for a busy machine, and for retries to a failed receiver, which can be a minute
/// apart.
const TIMEOUT: Duration = Duration::from_secs(280);

#[track_caller]
fn run_seeds(seeds: RangeInclusive<u64>) {
    let mut command = Command::new(binary("tiercel-loadtest").unwrap());
    command.arg("chaos");
    for (name, value) in [
        ("--seed", *seeds.start()),
        ("--seeds", seeds.end() - seeds.start() + 1),
        ("--seconds", FAULT_SECONDS),
        ("--jobs", JOBS),
    ] {
        command.args([name, &value.to_string()]);
    }
    let output = run_with_timeout(&mut command, TIMEOUT).unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout).trim_end());
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_48_to_49() {
    run_seeds(48..=49);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_50_to_51() {
    run_seeds(50..=51);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_52_to_55() {
    run_seeds(52..=55);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_56_to_59() {
    run_seeds(56..=59);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_60_to_63() {
    run_seeds(60..=63);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_64_to_67() {
    run_seeds(64..=67);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_68_to_71() {
    run_seeds(68..=71);
}

#[test]
fn nothing_is_lost_or_notified_twice_with_seeds_72_to_75() {
    run_seeds(72..=75);
}
