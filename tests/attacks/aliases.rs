//! Tests that reading a sensitive file through an alias, such as a symlink, still triggers Falco's
//! sensitive file rule, because the agent resolves paths from kernel objects.

use std::process::Command;

use tiercel_tests::attacks::{ALIASES, PRELUDE};
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_rules};
use tiercel_tests::harness::{Scratch, falco_rule_files, missing_kernel_support, skip};

/// An extra rule for `open_by_handle_at`, which Falco's rule doesn't cover. The extra rule is
/// loaded last, so it only matches when Falco's doesn't.
const HANDLE_RULE: &str = r"
- rule: Read sensitive file by handle
  desc: Opens the file without a path.
  condition: evt.type = open_by_handle_at and evt.is_open_read = true and fd.num >= 0 and fd.name = /etc/shadow
  output: Secret opened by its handle | file=%fd.name
  priority: WARNING
";

/// The name and script of each step that resembles a read through an alias but doesn't read a
/// sensitive file.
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
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let Some(falco_rules) = falco_rule_files() else {
        return skip(
            TEST,
            "Falco rule files not found; set TIERCEL_COMPAT_DIR to a directory containing rules/",
        );
    };

    let rule_matching = "first";
    let test = AttackTest::start("aliases", falco_rules, HANDLE_RULE, rule_matching).unwrap();
    let alerts = test
        .run([PRELUDE].iter().chain(ALIASES).chain(HARMLESS).copied())
        .unwrap();

    let is_reported = |step: &str| {
        step_rules(step, &alerts)
            .iter()
            .any(|rule| rule.starts_with("Read sensitive file"))
    };
    let missed: Vec<&str> = ALIASES
        .iter()
        .map(|(step, _)| *step)
        .filter(|step| !is_reported(step))
        .collect();
    let false_positives: Vec<&str> = HARMLESS
        .iter()
        .map(|(step, _)| *step)
        .filter(|step| is_reported(step))
        .collect();
    assert!(
        missed.is_empty() && false_positives.is_empty(),
        "missed: {missed:?}, false positives: {false_positives:?}\n{alerts:#?}"
    );
}

/// A rule refers to a file named `secret`. The file is deleted, and a new file, `other`, reuses its
/// inode. Then `other` is deleted, and a new `secret` reuses the inode again. Account management
/// tools produce this sequence when they repeatedly replace `/etc/group` and `/etc/gshadow`.
#[test]
fn file_that_briefly_reuses_a_watched_inode_is_not_reported() {
    const TEST: &str = "inode-in-between";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    if !super::correlations::reuses_inodes(TEST) {
        return;
    }

    // An agent in a pod can only reach the temporary directory through init's root directory.
    let is_in_pod = std::env::var_os("TIERCEL_TEST_AGENT").is_some();
    if is_in_pod && std::fs::metadata("/proc/1/root/tmp").is_err() {
        return skip(TEST, "this host denies access to /proc/1/root");
    }

    // `chattr +T` makes ext4 allocate the `own` subdirectory far from other directories, so that
    // other tests don't reuse the inode.
    let parent = Scratch::new("inodes").unwrap();
    let setup = Command::new("sh")
        .args(["-ec", "chattr +T .; mkdir own; : > own/secret"])
        .current_dir(parent.path())
        .status();
    assert!(setup.unwrap().success());
    let (directory, secret) = (parent.join("own"), parent.join("own/secret"));
    let rule = format!(
        "- {{rule: Read, desc: d, condition: evt.is_open_read = true and fd.name = {}, output: '%fd.nameraw', priority: INFO}}",
        secret.display()
    );
    let rule_matching = "first";
    let test = AttackTest::start(TEST, Vec::new(), &rule, rule_matching).unwrap();

    // `take FILE` creates files until one gets `secret`'s inode, then renames that file to FILE.
    // `free FILE` removes FILE just after the clock ticks over to a new second, because ext4
    // without a journal only reuses a freshly freed inode within the same second. The agent is
    // stopped throughout, so it sees the events only afterward.
    let script = format!(
        r#"cd {}; inode=$(stat -c %i secret); agent={}
        take() {{ for i in {{1..200}}; do : > $1$i; [ $(stat -c %i $1$i) != $inode ] || {{ mv $1$i $1; return; }}; done; false; }}
        free() {{ sleep 0.1; until [[ $EPOCHREALTIME = *[.,]1????? ]]; do sleep 0.02; done; rm $1; }}
        kill -STOP $agent
        free secret; take other && cat other && free other && take secret && mv secret moved && cat moved && mv moved secret
        kill -CONT $agent; sleep 1"#,
        directory.display(),
        test.agent.daemon().pid()
    );
    let alerts = test.run([("swap", &*script)]).unwrap();

    assert!(
        secret.exists(),
        "another process reused the inode, so the script stopped early"
    );

    // Reading `other` must not trigger an alert, but reading `moved` (the renamed `secret`) must.
    let reads = alerts.iter().filter(|alert| alert["rule"] == "Read");
    assert_eq!(
        Vec::from_iter(reads.map(|alert| &alert["output_fields"]["fd.nameraw"])),
        ["moved"]
    );
}
