//! Runs processes at and just past the capture limits.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_alerts, step_rules};
use tiercel_tests::harness::{builtin_rules_dir, missing_kernel_support, skip};

/// Defines `run_at BASE DEPTH [LENGTH]`, which writes, runs and deletes a program as `nobody`.
/// `LENGTH` pads the filename until the path has that many bytes.
const SETUP: &str = r#"SETTLE=0.05
run_at() { python3 - "$@" <<'END'
import os, pwd, shutil, subprocess, sys, tempfile
base, depth, *length = sys.argv[1:]
os.setuid(pwd.getpwnam('nobody').pw_uid)
top = tempfile.mkdtemp(dir=base)
os.chdir(top)
for _ in range(int(depth)):
    os.mkdir('a')
    os.chdir('a')
name = 't' * (int(length[0]) - len(os.getcwd()) - 1) if length else 'tool'
shutil.copy('/usr/bin/true', name)
subprocess.run(['./' + name])
os.unlink(name)
for _ in range(int(depth)):
    os.chdir('..')
    os.rmdir('a')
os.rmdir(top)
END
}"#;

const TEMP_RULE: &str = "Program run from a temporary directory by a service account";

fn run(name: &str, steps: &[(&str, &str)]) -> Option<Vec<Value>> {
    if let Some(reason) = missing_kernel_support() {
        skip(name, &reason);
        return None;
    }
    let test = AttackTest::start(name, vec![builtin_rules_dir()], "", "all").unwrap();
    Some(
        test.run([("setup", SETUP)].iter().chain(steps).copied())
            .unwrap(),
    )
}

fn fields<'a>(step: &str, rule: &str, alerts: &'a [Value]) -> &'a Value {
    let mut alerts = step_alerts(step, alerts).into_iter();
    &alerts.find(|alert| alert["rule"] == rule).unwrap()["output_fields"]
}

fn reported_limits(alerts: &[Value]) -> Vec<&str> {
    alerts
        .iter()
        .filter_map(|alert| alert["output_fields"]["limit"].as_str())
        .collect()
}

#[test]
fn deep_directories_do_not_hide_a_program() {
    // The kernel stops walking after 4,096 levels, so any greater depth behaves like the last.
    let steps = [
        ("3", "run_at /dev/shm 3; run_at /var/tmp 3"),
        ("70", "run_at /dev/shm 70; run_at /var/tmp 70"),
        (
            "fits",
            "run_at /dev/shm 2000 4096; run_at /var/tmp 2000 4096",
        ),
        (
            "too-long",
            "run_at /dev/shm 2000 4097; run_at /var/tmp 2000 4097",
        ),
        ("4100", "run_at /dev/shm 4100; run_at /var/tmp 4100"),
    ];
    let Some(alerts) = run("deep-directories", &steps) else {
        return;
    };

    let expected = step_rules("3", &alerts);
    assert!(expected.contains(&"Program run from shared memory"));
    assert!(expected.contains(&"Program dropped, executed and deleted"));
    for (step, _) in steps {
        assert_eq!(step_rules(step, &alerts), expected, "{step}");
        let in_shared_memory = fields(step, TEMP_RULE, &alerts);
        assert!(in_shared_memory["evt.is_incomplete"].is_null(), "{step}");
    }

    let path = |step| {
        fields(step, TEMP_RULE, &alerts)["proc.exepath"]
            .as_str()
            .unwrap()
    };
    assert_eq!(path("fits").len(), 4096);
    assert!(path("too-long").starts_with("/dev/shm/tmp") && path("too-long").contains("/<cut>/"));
    assert_eq!(reported_limits(&alerts), ["path"]);
}

#[test]
fn padding_and_nesting_do_not_hide_an_attack_or_prevent_a_response() {
    let steps = [
        ("ordinary", "seq 5000 | xargs true"),
        (
            "padded",
            "cat /etc/shadow $(yes /dev/null | head -500) > /dev/null",
        ),
        (
            "nested",
            "nest() { if (($1)); then (nest $(($1 - 1))); else cat /etc/shadow; fi; :; }; nest 128 > /dev/null",
        ),
    ];
    let Some(alerts) = run("padding-and-nesting", &steps) else {
        return;
    };

    assert_eq!(step_rules("ordinary", &alerts), [""; 0]);
    for step in ["padded", "nested"] {
        let read = fields(step, "Sensitive file read by unexpected program", &alerts);
        assert!(read["evt.is_incomplete"].is_null(), "{step}");
    }
    assert_eq!(reported_limits(&alerts), ["ancestors"]);
}
