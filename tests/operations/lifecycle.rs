//! Runs `make lifecycle`, which creates, changes, restores and upgrades a cluster with the commands
//! of an operator, and checks that no alert is lost.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tiercel_tests::harness::{Scratch, binary, run_bounded, skip};

/// The script takes 90 s on a busy machine. `timeout` also terminates its child processes.
const LIMIT_SECONDS: &str = "270";

/// The steps and their checks are in `dev/lifecycle/lifecycle.sh`, which fails if an alert is lost.
#[test]
fn no_alert_is_lost_during_the_life_cycle() {
    let is_installed = |program: &str| Command::new(program).arg("--version").output().is_ok();
    if let Some(missing) = ["jq", "curl"]
        .into_iter()
        .find(|program| !is_installed(program))
    {
        return skip(
            "the life cycle of a cluster",
            &format!("{missing} is not installed"),
        );
    }
    let scratch = Scratch::new("lifecycle").unwrap();
    let programs = binary("tiercel-aggregator").unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/lifecycle/lifecycle.sh");
    let mut command = Command::new("timeout");
    command
        .arg(LIMIT_SECONDS)
        .arg(script)
        .env("TIERCEL_BIN_DIR", programs.parent().unwrap())
        .env("TIERCEL_LIFECYCLE_DIR", scratch.join("files"));

    // This limit is a little longer than that of `timeout`, which lets the script end first.
    let output = run_bounded(&mut command, Duration::from_secs(285)).unwrap();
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

/// The steps and their checks are in `dev/lifecycle/setup.sh`.
#[test]
fn three_hosts_are_set_up_without_an_editor() {
    if !nix::unistd::geteuid().is_root() {
        return skip("the set-up of three hosts", "it needs root");
    }
    let programs = binary("tiercel-aggregator").unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/lifecycle/setup.sh");
    let mut command = Command::new(script);
    command.env("TIERCEL_BIN_DIR", programs.parent().unwrap());

    let output = run_bounded(&mut command, Duration::from_secs(540)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}
