//! Falco's own regression cases, run against `tiercel-agent falco`.
//!
//! The cases are in `$TIERCEL_COMPAT_DIR/falco-regression/cases.json`. The test prints the reason
//! for each skipped case, such as a missing file, and the mismatch for each failed case.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on the first failure and report skipped cases"
)]

mod case;
mod expectation;
mod run;
mod special;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use case::{Case, Suite};

/// The number of cases to run concurrently.
const CONCURRENCY: usize = 2;

/// The result of a case.
enum Outcome {
    Passed,
    /// Describes the mismatch.
    Failed(String),
    /// Explains why the case was skipped.
    Skipped(String),
}

/// `passing.txt` lists the cases that must pass.
///
/// Tiercel and Falco 0.44.1 both fail the gVisor cases, plus nine cases that expect alerts on both
/// syscall entry and exit. Tiercel fails one more case because it reports every error in a file
/// instead of just the first. Falco fails two more because its messages have changed.
#[test]
#[ignore = "needs private data"]
fn falco_regression_cases() {
    let Some(dir) = compat_dir() else {
        tiercel_skip::skip("no compatibility data; set TIERCEL_COMPAT_DIR");
        return;
    };
    let suite = Suite::read(&dir);

    // A few cases are handwritten in `special`. The rest are data-driven.
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some(case) = suite.cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcome =
                        special::run(&suite, case).unwrap_or_else(|| run_case(&suite, case));
                    outcomes
                        .lock()
                        .unwrap()
                        .insert(&case.test, (case.group(), outcome));
                }
            });
        }
    });

    let outcomes = outcomes.into_inner().unwrap();
    report(&outcomes);

    let passing: String = outcomes
        .iter()
        .filter(|(_, (_, outcome))| matches!(outcome, Outcome::Passed))
        .flat_map(|(test, _)| [test.as_str(), "\n"])
        .collect();
    expect_test::expect_file!["passing.txt"].assert_eq(&passing);
}

fn compat_dir() -> Option<PathBuf> {
    let default = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../.compat-data"));
    let dir = std::env::var_os("TIERCEL_COMPAT_DIR").map_or_else(default, PathBuf::from);
    ["falco-regression/cases.json", "scap/falco"]
        .iter()
        .all(|part| dir.join(part).exists())
        .then_some(dir)
}

/// Runs a case and checks all of its expectations.
fn run_case(suite: &Suite, case: &Case) -> Outcome {
    let invocation = match suite.invocation(case) {
        Ok(invocation) => invocation,
        Err(reason) => return Outcome::Skipped(reason),
    };
    let output = invocation.run();
    let mismatches: Vec<String> = expectation::for_case(case)
        .iter()
        .filter_map(|expected| expected.mismatch(&output))
        .collect();
    if mismatches.is_empty() {
        Outcome::Passed
    } else {
        Outcome::Failed(mismatches.join("; "))
    }
}

/// Prints the failed and skipped cases, and the totals for each group.
fn report(outcomes: &BTreeMap<&String, (&'static str, Outcome)>) {
    let mut groups: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    let mut skipped = 0;
    for (test, (group, outcome)) in outcomes {
        let (passed, total) = groups.entry(group).or_default();
        match outcome {
            Outcome::Passed => {
                *passed += 1;
                *total += 1;
            }
            Outcome::Failed(reason) => {
                *total += 1;
                println!("FAILED {test}: {reason}");
            }
            Outcome::Skipped(reason) => {
                skipped += 1;
                println!("SKIPPED {test}: {reason}");
            }
        }
    }
    for (group, (passed, total)) in &groups {
        println!("{group}: passed {passed} of {total}");
    }
    let passed: usize = groups.values().map(|(passed, _)| passed).sum();
    println!(
        "falco-regression: SKIPPED {skipped}, passed {passed} of {}",
        groups.values().map(|(_, total)| total).sum::<usize>()
    );
}
