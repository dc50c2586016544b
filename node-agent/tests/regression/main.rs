//! Falco's own regression cases, run against `tiercel-agent falco`.
//!
//! The cases are in `$TIERCEL_COMPAT_DIR/falco-regression/cases.json`. The test prints each skipped
//! case with the missing file or plugin, and each failed case with the difference.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test stops at the first failure, and reports what it skips"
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

/// Number of concurrent processes.
const PARALLEL: usize = 2;

/// The result of a case.
enum Outcome {
    Passed,
    /// The difference.
    Failed(String),
    /// What is missing.
    Skipped(String),
}

/// `passing.txt` lists the cases that must pass. Falco 0.44.1 passes one fewer.
///
/// Tiercel and Falco both fail the gVisor cases, and nine cases that expect an alert before and
/// after each system call. Tiercel fails one more case, because it reports all errors of a file and
/// not only the first. Falco fails two more, because its messages have changed.
#[test]
#[ignore = "needs private data"]
fn falco_regression_cases() {
    let Some(folder) = folder() else {
        tiercel_skip::skip("no compatibility data; set TIERCEL_COMPAT_DIR");
        return;
    };
    let suite = Suite::read(&folder);

    // Each thread takes the next case until none is left. A few cases are written by hand in
    // `special`; `run_case` runs all others from their data.
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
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

fn folder() -> Option<PathBuf> {
    let default = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../.compat-data"));
    let folder = std::env::var_os("TIERCEL_COMPAT_DIR").map_or_else(default, PathBuf::from);
    ["falco-regression/cases.json", "scap/falco"]
        .iter()
        .all(|part| folder.join(part).exists())
        .then_some(folder)
}

/// Runs a case and compares the result with all expectations.
fn run_case(suite: &Suite, case: &Case) -> Outcome {
    let invocation = match suite.invocation(case) {
        Ok(invocation) => invocation,
        Err(reason) => return Outcome::Skipped(reason),
    };
    let done = invocation.run();
    let wrong: Vec<String> = expectation::of(case)
        .iter()
        .filter_map(|expected| expected.violation(&done))
        .collect();
    if wrong.is_empty() {
        Outcome::Passed
    } else {
        Outcome::Failed(wrong.join("; "))
    }
}

/// Prints the failed and skipped cases and the sums of each group.
fn report(outcomes: &BTreeMap<&String, (&'static str, Outcome)>) {
    let mut groups: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    let mut skipped = 0;
    for (test, (group, outcome)) in outcomes {
        let (passed, all) = groups.entry(group).or_default();
        match outcome {
            Outcome::Passed => {
                *passed += 1;
                *all += 1;
            }
            Outcome::Failed(reason) => {
                *all += 1;
                println!("FAILED {test}: {reason}");
            }
            Outcome::Skipped(reason) => {
                skipped += 1;
                println!("SKIPPED {test}: {reason}");
            }
        }
    }
    for (group, (passed, all)) in &groups {
        println!("{group}: passed {passed} of {all}");
    }
    let passed: usize = groups.values().map(|(passed, _)| passed).sum();
    println!(
        "falco-regression: SKIPPED {skipped}, passed {passed} of {}",
        groups.values().map(|(_, all)| all).sum::<usize>()
    );
}
