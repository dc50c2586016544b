//! Tests correlation rules, and the fields that they group events by, against a real agent.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_alerts, step_rules};
use tiercel_tests::harness::{missing_kernel_support, skip};

const RULES: &str = "
- {rule: First, desc: d, condition: evt.type = openat and fd.filename = first, output: o %proc.tree, priority: INFO}
- correlation: Pair
  desc: d
  within: 1m
  by: [fd.directory]
  steps:
    - condition: evt.type = openat and fd.filename = first
    - condition: evt.type = openat and fd.filename = second
  output: o %step1.user.uid %user.uid
  priority: INFO
- correlation: Run
  desc: d
  within: 1m
  by: [fs.key]
  steps:
    - condition: evt.type = openat and evt.is_open_write = true and fd.filename = download
    - condition: evt.type = execve
  output: o
  priority: INFO
";

/// Runs each named script in its own directory and returns the alerts, or `None` if the test is
/// skipped. Scripts can use `$AGENT` (the agent's PID), `$RULES` (its rule file) and `$ALERTS` (its
/// alert file).
#[track_caller]
fn run(name: &str, steps: &[(&str, &str)]) -> Option<Vec<Value>> {
    if let Some(reason) = missing_kernel_support() {
        skip(name, &reason);
        return None;
    }
    let test = AttackTest::start(name, Vec::new(), RULES, "first").unwrap();
    let (rules, alerts) = (test.scratch.join("99-test.yaml"), test.agent.alerts_file());
    let (agent, rules, alerts) = (test.agent.daemon().pid(), rules.display(), alerts.display());
    let prefix =
        format!("AGENT={agent} RULES={rules} ALERTS={alerts}; cd $(mktemp -d -p $T); chmod 777 .");
    let scripts: Vec<_> = steps
        .iter()
        .map(|(name, script)| (*name, format!("{prefix}\n{script}")))
        .collect();
    Some(
        test.run(
            scripts
                .iter()
                .map(|(name, script)| (*name, script.as_str())),
        )
        .unwrap(),
    )
}

#[test]
fn step_is_not_shadowed_by_a_rule_and_survives_reload() {
    let reload = r#": > first
        echo '- {rule: Reloaded, desc: d, condition: evt.type = openat and fd.filename = probe, output: o, priority: INFO}' >> $RULES
        kill -HUP $AGENT
        for i in {1..200}; do : > probe; sleep 0.1; grep -q '"rule":"Reloaded"' $ALERTS && break; done
        : > second"#;
    let steps = [
        ("pair", ": > first; : > second"),
        ("reversed", ": > second; : > first"),
        ("reload", reload),
    ];
    let Some(alerts) = run("reload", &steps) else {
        return;
    };
    assert_eq!(step_rules("pair", &alerts), ["First", "Pair"]);
    assert_eq!(step_rules("reversed", &alerts), ["First"]);
    assert_eq!(
        BTreeSet::from_iter(step_rules("reload", &alerts)),
        ["First", "Pair", "Reloaded"].into()
    );
}

/// If an event's UID has no account, the agent delays the event while it looks up the username, and
/// evaluates later events in the meantime. Correlations must still see the events in their original
/// order.
#[test]
fn delayed_event_is_correlated_in_order() {
    let open_script = |user, early, late| {
        format!(
            "python3 -c \"import os; os.seteuid({user}); open('{early}', 'w'); os.seteuid(0); open('{late}', 'w')\"; sleep 2"
        )
    };
    let steps = [
        ("pair", open_script(54_321, "first", "second")),
        ("reversed", open_script(54_322, "second", "first")),
    ];
    let Some(alerts) = run(
        "delayed",
        &steps
            .each_ref()
            .map(|(name, script)| (*name, script.as_str())),
    ) else {
        return;
    };
    let pairs = alerts.iter().filter(|alert| alert["rule"] == "Pair");
    assert_eq!(
        Vec::from_iter(pairs.map(|alert| &alert["output_fields"]["step1.user.uid"])),
        [54_321]
    );
}

/// Returns whether the temporary directory is on ext4, which reuses a deleted file's inode for the
/// next new file. If not, reports the test as skipped.
pub(crate) fn reuses_inodes(test: &str) -> bool {
    let filesystem = Command::new("stat")
        .args(["-f", "-c", "%T"])
        .arg(std::env::temp_dir())
        .output()
        .unwrap()
        .stdout;
    if !filesystem.starts_with(b"ext") {
        skip(test, "the temporary directory is not on ext4");
    }
    filesystem.starts_with(b"ext")
}

/// The `reused` script triggers `First` to confirm that an inode was actually reused. It must not
/// trigger `Run`, because the executed file shares only its inode number with the deleted
/// `download` file.
#[test]
fn file_key_follows_renames_but_not_inode_reuse() {
    if !reuses_inodes("file-key") {
        return;
    }
    let reused = "for i in {1..50}; do
        cp /usr/bin/true download; inode=$(stat -c %i download); rm download; cp /usr/bin/true $i; ./$i
        [ $(stat -c %i $i) != $inode ] || { : > first; break; }; done";
    let steps = [
        ("reused", reused),
        ("renamed", "cp /usr/bin/true download; mv download a; ./a"),
    ];
    let Some(alerts) = run("file-key", &steps) else {
        return;
    };
    assert_eq!(
        [
            step_rules("reused", &alerts),
            step_rules("renamed", &alerts)
        ],
        [["First"], ["Run"]]
    );
}

#[test]
fn tree_does_not_depend_on_depth_or_reparenting() {
    let nested = "nest() { if [ $1 = 0 ]; then : > first; else (nest $(($1 - 1)); true); fi; }
        nest 0; nest 3; nest 12; ( (sleep 0.2; exec touch first) & ); sleep 1";
    let Some(alerts) = run("tree", &[("nested", nested)]) else {
        return;
    };
    let trees = step_alerts("nested", &alerts)
        .into_iter()
        .map(|alert| &alert["output_fields"]["proc.tree"]);
    let trees: Vec<_> = trees.map(|tree| tree.as_str().unwrap()).collect();
    assert_eq!(trees, [trees[0]; 4]);
}
