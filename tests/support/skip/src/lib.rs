//! The only supported way to skip a test. Shell scripts use `skip` from `dev/shell.sh`.
//!
//! This crate must not depend on other workspace crates.

use std::env;
use std::fmt::Display;
use std::io::{Write as _, stderr};

/// CI allows a skip only if the reason contains one of these strings.
const ALLOWED_IN_CI: [&str; 3] = [
    // We don't control CI's kernel. `make test-kernels SCENARIOS=rust-tests` runs the skipped test
    // on Debian's kernel.
    "this kernel doesn't support BPF LSM",
    // We don't control CI's cgroup layout either. `make test-kernels` boots all three layouts.
    "needs both cgroup v1 and v2",
    // Google publishes this emulator only in its own package repository, which `make setup` doesn't
    // add.
    "google-cloud-cli-pubsub-emulator",
];

/// Prints `SKIPPED` and the reason, even when test output is captured.
///
/// # Panics
/// Panics if the `CI` environment variable is non-empty and the reason isn't allowed in CI.
#[track_caller]
pub fn skip(reason: impl Display) {
    let reason = reason.to_string();
    let is_ci = env::var_os("CI").is_some_and(|value| !value.is_empty());
    let is_allowed = ALLOWED_IN_CI.iter().any(|allowed| reason.contains(allowed));
    assert!(!is_ci || is_allowed, "CI must not skip a test: {reason}");
    drop(writeln!(stderr(), "SKIPPED: {reason}"));
}

/// Returns whether the program is in `PATH`, and calls [`skip`] if it is not.
#[track_caller]
pub fn has_program(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&path).any(|directory| directory.join(name).is_file());
    if !is_installed {
        skip(format!("{name} is not installed; run `make setup`"));
    }
    is_installed
}
