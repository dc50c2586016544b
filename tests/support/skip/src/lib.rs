//! The only way to skip a test. Scripts have `skip` in `dev/shell.sh`.

use std::env;
use std::fmt::Display;
use std::io::{Write as _, stderr};

/// Reasons that CI accepts.
const EXPECTED_IN_CI: [&str; 3] = [
    // CI cannot choose its kernel. `make test-kernels SCENARIOS=rust-tests` runs the test on
    // Debian's.
    "this kernel runs no BPF LSM programs",
    // Nor can CI choose its layout of cgroups. `make test-kernels` boots all three layouts.
    "needs both cgroup v1 and v2",
    // Google publishes this emulator only in its own package repository, which `make setup` does
    // not add to the machine.
    "google-cloud-cli-pubsub-emulator",
];

/// Prints `SKIPPED` and the reason, also if the output of the test is captured.
///
/// # Panics
/// If the variable `CI` is not empty, and the reason is not expected there.
#[track_caller]
pub fn skip(reason: impl Display) {
    let reason = reason.to_string();
    let is_ci = env::var_os("CI").is_some_and(|value| !value.is_empty());
    let is_expected = EXPECTED_IN_CI
        .iter()
        .any(|expected| reason.contains(expected));
    assert!(!is_ci || is_expected, "CI must not skip a test: {reason}");
    drop(writeln!(stderr(), "SKIPPED: {reason}"));
}

/// Returns whether the program is in `PATH`, and calls [`skip`] if it is not.
#[track_caller]
pub fn has_program(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&path).any(|directory| directory.join(name).is_file());
    if !is_installed {
        skip(format!("{name} is not installed; `make setup` installs it"));
    }
    is_installed
}
