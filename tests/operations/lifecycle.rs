//! Runs the scripts in `dev/lifecycle`, which use operator commands to create, reconfigure, restore
//! and upgrade a cluster.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use std::path::{Path, PathBuf};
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
    let script = script_path("lifecycle.sh");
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
    run_on_hosts("setup.sh");
}

/// Each script in `dev/lifecycle/cases` puts a cluster made by `init` and `join` through one
/// difficult situation.
mod cases {
    /// Defines one test per script. The `state_is_private` test runs `state-is-private.sh`.
    macro_rules! cases {
        ($($name:ident),* $(,)?) => {
            $(
                #[test]
                fn $name() {
                    let script = stringify!($name).replace('_', "-");
                    super::run_on_hosts(&format!("cases/{script}.sh"));
                }
            )*

            #[test]
            fn every_script_has_a_test() {
                let scripts = std::fs::read_dir(super::script_path("cases")).unwrap();
                let tests: &[&str] = &[$(stringify!($name)),*];
                assert_eq!(scripts.count(), tests.len());
            }
        };
    }

    cases! {
        agent_joins_through_a_load_balancer,
        agents_spread_over_members,
        backup_and_key_restore_a_destroyed_cluster,
        clones_and_moved_hosts_join_again,
        component_incidents_resolve_after_restarts,
        edits_keep_receivers,
        file_receiver_survives_a_hung_disk,
        followers_deliver_for_a_leader_without_egress,
        healthy_member_keeps_its_log_after_a_revert,
        hosts_boot_from_one_image,
        hung_receiver_delays_no_other,
        leader_reports_dropped_packets,
        member_with_hung_disk_is_not_ready,
        members_change_their_addresses,
        metrics_need_no_alert_input,
        missing_agents_are_reported,
        new_members_share_settings,
        only_member_changes_its_address,
        receivers_are_confined,
        refused_hosts_keep_trying,
        renamed_pager_resolves_its_pages,
        restored_copy_sends_nothing_until_resumed,
        root_ignores_planted_links,
        rotation_never_tests_the_old_secret,
        single_sign_on_after_init,
        state_is_private,
        tiercelctl_works_through_a_proxy,
        tokens_cannot_be_traded_for_keys,
        unresolved_incident_keeps_its_evidence,
    }
}

fn script_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../dev/lifecycle")
        .join(name)
}

/// Runs a script that uses the simulated hosts in `dev/lifecycle/hosts.sh`.
fn run_on_hosts(name: &str) {
    if !nix::unistd::geteuid().is_root() {
        return skip(name, "requires root");
    }
    let aggregator = binary("tiercel-aggregator").unwrap();
    let mut command = Command::new(script_path(name));
    command.env("TIERCEL_BIN_DIR", aggregator.parent().unwrap());

    let output = run_with_timeout(&mut command, Duration::from_secs(540)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}
