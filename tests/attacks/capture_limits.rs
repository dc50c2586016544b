//! Runs processes at and just past the capture limits.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::process::Command;

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_alerts, step_rules};
use tiercel_tests::harness::{builtin_rules_dir, missing_kernel_support, skip};

/// Defines `run_at DEPTH [LENGTH]`, which writes, runs and deletes a program as `nobody` in each of
/// the `$TREES`. `LENGTH` pads the filename until the path has that many bytes.
const SETUP: &str = r#"SETTLE=0.05
run_at() { for top in $TREES; do python3 - $top "$@" <<'END'
import os, pwd, shutil, subprocess, sys
top, depth, *length = sys.argv[1:]
os.setuid(pwd.getpwnam('nobody').pw_uid)
os.chdir(top)
for remaining in range(int(depth), 0, -1000):
    os.chdir('a/' * min(remaining, 1000))
name = 't' * (int(length[0]) - len(os.getcwd()) - 1) if length else 'tool'
shutil.copy('/usr/bin/true', name)
subprocess.run(['./' + name])
os.unlink(name)
END
done; }"#;

/// A chain of world-writable directories, created outside the agent's scope. The BPF programs stop
/// walking after 4,096 levels, so a deeper chain would behave the same way.
struct DeepTree(String);

impl DeepTree {
    fn new(base: &str) -> Self {
        let tree = Self(format!("{base}/deep-{}", std::process::id()));
        let status = Command::new("sh")
            .args(["-c", "umask 0; mkdir -p $0$1", &tree.0, &"/a".repeat(4100)])
            .status();
        assert!(status.unwrap().success());
        tree
    }
}

impl Drop for DeepTree {
    fn drop(&mut self) {
        // Unlike `remove_dir_all`, `rm` doesn't need a descriptor for each level.
        Command::new("rm").args(["-rf", &self.0]).status().ok();
    }
}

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
    let trees = ["/dev/shm", "/var/tmp"].map(DeepTree::new);
    let first = format!("TREES='{} {}'; run_at 3", trees[0].0, trees[1].0);
    let steps = [
        ("3", first.as_str()),
        ("70", "run_at 70"),
        ("fits", "run_at 2000 4096"),
        ("too-long", "run_at 2000 4097"),
        ("3000", "run_at 3000"),
        ("4100", "run_at 4100"),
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
    assert!(path("too-long").starts_with(&trees[0].0) && path("too-long").contains("/<cut>/"));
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
    assert_eq!(
        reported_limits(&alerts),
        ["arguments", "arguments", "ancestors"]
    );
}
