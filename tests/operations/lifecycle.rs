//! Runs the scripts in `dev/lifecycle`, which use operator commands to create, reconfigure, restore
//! and upgrade a cluster.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tiercel_tests::harness::{Scratch, binary, run_with_timeout, skip};

/// Passed to the `timeout` command, which terminates the script along with its child processes. The
/// script takes 90 seconds on a busy machine.
const TIMEOUT_SECONDS: &str = "270";

/// The steps and their checks are in `dev/lifecycle/lifecycle.sh`, which fails if an alert is lost.
#[test]
fn cluster_lifecycle_loses_no_alerts() {
    let is_installed = |program: &str| Command::new(program).arg("--version").output().is_ok();
    if let Some(missing) = ["jq", "curl"]
        .into_iter()
        .find(|program| !is_installed(program))
    {
        return skip(
            "cluster_lifecycle_loses_no_alerts",
            &format!("{missing} is not installed"),
        );
    }
    let scratch = Scratch::new("lifecycle").unwrap();
    let aggregator = binary("tiercel-aggregator").unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/lifecycle/lifecycle.sh");
    let mut command = Command::new("timeout");
    command
        .arg(TIMEOUT_SECONDS)
        .arg(script)
        .env("TIERCEL_BIN_DIR", aggregator.parent().unwrap())
        .env("TIERCEL_LIFECYCLE_DIR", scratch.join("files"));

    // Slightly longer than `TIMEOUT_SECONDS`, so that `timeout` stops the script first.
    let output = run_with_timeout(&mut command, Duration::from_secs(285)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let summary_start = text
        .find("audit events")
        .expect("the script prints a summary");
    println!("{}", text[summary_start..].trim_end());
}

/// Sets up three hosts using only commands, without editing any file by hand. The steps and their
/// checks are in `dev/lifecycle/setup.sh`.
#[test]
fn three_hosts_are_set_up_without_an_editor() {
    if !nix::unistd::geteuid().is_root() {
        return skip("three_hosts_are_set_up_without_an_editor", "requires root");
    }
    let aggregator = binary("tiercel-aggregator").unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/lifecycle/setup.sh");
    let mut command = Command::new(script);
    command.env("TIERCEL_BIN_DIR", aggregator.parent().unwrap());

    let output = run_with_timeout(&mut command, Duration::from_secs(540)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}
