//! Reads of a sensitive file through other names trigger the rule too, because paths come from
//! kernel objects.

use std::process::Command;

use tiercel_tests::attacks::{ALIASES, PRELUDE};
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, rules_of};
use tiercel_tests::harness::{Scratch, missing_kernel_support, official_rules, skip};

/// The official rule does not cover open_by_handle_at. Loaded last, this rule matches only if the
/// official one does not.
const HANDLE_RULE: &str = r"
- rule: Read sensitive file by handle
  desc: Opens the file without a path.
  condition: evt.type = open_by_handle_at and evt.is_open_read = true and fd.num >= 0 and fd.name = /etc/shadow
  output: Secret opened by its handle | file=%fd.name
  priority: WARNING
";

/// Similar steps that read no sensitive file.
const HARMLESS: &[(&str, &str)] = &[
    (
        "harmless-symlink",
        "ln -s /etc/hostname $T/n; cat $T/n > /dev/null",
    ),
    (
        "harmless-name",
        "mkdir $T/etc; echo x > $T/etc/shadow; cat $T/etc/shadow > /dev/null",
    ),
    (
        "harmless-overlay",
        "mkdir $T/up2 $T/merged2; unshare -m sh -c \"mount -t tmpfs tmpfs $T/up2 && mkdir $T/up2/u $T/up2/w && echo x > \
         $T/up2/u/shadow && mount -t overlay overlay -o lowerdir=/etc,upperdir=$T/up2/u,workdir=$T/up2/w $T/merged2 && \
         cat $T/merged2/shadow > /dev/null\"",
    ),
    ("harmless-path-only", "test -e /etc/shadow"),
    (
        "harmless-renamed",
        "mkdir $T/b2; echo x > $T/b2/shadow; mv $T/b2 $T/a2; cat $T/a2/shadow > /dev/null",
    ),
];

#[test]
fn reads_through_other_paths_are_reported() {
    const TEST: &str = "reads_through_other_paths_are_reported";
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    let Some(official) = official_rules() else {
        return skip(
            TEST,
            "Falco's rule files not found; set TIERCEL_COMPAT_DIR to a directory with rules/",
        );
    };

    // Each step is a name and a shell script. The steps in `ALIASES` read a sensitive file by
    // another path, such as a link, and must be reported; the steps in `HARMLESS` only look similar
    // and must not. `PRELUDE` defines shell functions for the steps. `HANDLE_RULE` adds
    // `open_by_handle_at`, which Falco's rule does not cover.
    let rule_matching = "first";
    let test = AttackTest::start("aliases", official, HANDLE_RULE, rule_matching).unwrap();
    let alerts = test
        .run([PRELUDE].iter().chain(ALIASES).chain(HARMLESS).copied())
        .unwrap();

    let is_reported = |step: &str| {
        rules_of(step, &alerts)
            .iter()
            .any(|rule| rule.starts_with("Read sensitive file"))
    };
    let missed: Vec<&str> = ALIASES
        .iter()
        .map(|(step, _)| *step)
        .filter(|step| !is_reported(step))
        .collect();
    let wrong: Vec<&str> = HARMLESS
        .iter()
        .map(|(step, _)| *step)
        .filter(|step| is_reported(step))
        .collect();
    assert!(
        missed.is_empty() && wrong.is_empty(),
        "not reported: {missed:?}, reported wrongly: {wrong:?}\n{alerts:#?}"
    );
}

/// A rule names the file `secret`. That file is deleted, and a new file `other` reuses its inode.
/// Then `other` is deleted, and a new `secret` reuses the inode again. Account tools cause the same
/// sequence when they replace `/etc/group` and `/etc/gshadow` several times.
#[test]
fn file_that_had_the_inode_of_a_named_one_in_between_is_not_reported() {
    const TEST: &str = "inode-in-between";
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    if !super::correlations::reuses_inodes(TEST) {
        return;
    }

    // An agent in a pod finds the temporary directory only through the root directory of init.
    let is_in_pod = std::env::var_os("TIERCEL_TEST_AGENT").is_some();
    if is_in_pod && std::fs::metadata("/proc/1/root/tmp").is_err() {
        return skip(TEST, "this host denies access to /proc/1/root");
    }

    // With `chattr +T`, ext4 places the subdirectory `own` far from other directories, so that
    // other tests do not take the inode.
    let top = Scratch::new("inodes").unwrap();
    let setup = Command::new("sh")
        .args(["-ec", "chattr +T .; mkdir own; : > own/secret"])
        .current_dir(top.path())
        .status();
    assert!(setup.unwrap().success());
    let (folder, secret) = (top.join("own"), top.join("own/secret"));
    let rule = format!(
        "- {{rule: Read, desc: d, condition: evt.is_open_read = true and fd.name = {}, output: '%fd.nameraw', priority: INFO}}",
        secret.display()
    );
    let rule_matching = "first";
    let test = AttackTest::start(TEST, Vec::new(), &rule, rule_matching).unwrap();

    // `take FILE` creates files until one gets the inode of `secret`, and renames it to FILE.
    // `free FILE` removes FILE at the start of a second, because ext4 without a journal reuses a
    // freed inode immediately only within the same second. The agent is stopped during these steps,
    // so it sees their events only afterwards.
    let script = format!(
        r#"cd {}; inode=$(stat -c %i secret); agent={}
        take() {{ for i in {{1..200}}; do : > $1$i; [ $(stat -c %i $1$i) != $inode ] || {{ mv $1$i $1; return; }}; done; false; }}
        free() {{ sleep 0.1; until [[ $EPOCHREALTIME = *[.,]1????? ]]; do sleep 0.02; done; rm $1; }}
        kill -STOP $agent
        free secret; take other && cat other && free other && take secret && mv secret moved && cat moved && mv moved secret
        kill -CONT $agent; sleep 1"#,
        folder.display(),
        test.agent.daemon().pid()
    );
    let alerts = test.run([("swap", &*script)]).unwrap();

    assert!(
        secret.exists(),
        "another program has taken the inode, so the steps have stopped"
    );

    // Reading `other` is no alert. Reading `moved`, which is the renamed `secret`, is one.
    let reads = alerts.iter().filter(|alert| alert["rule"] == "Read");
    assert_eq!(
        Vec::from_iter(reads.map(|alert| &alert["output_fields"]["fd.nameraw"])),
        ["moved"]
    );
}
