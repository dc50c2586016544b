//! Ways to put a file into place. The examples in the rules cover each way for each place.

use crate::harness::workloads::attack_steps::{AttackStep, step};

const KEYS: &str = "SSH login key added";
const SHELL: &str = "Shell start-up file changed";
const UNIT: &str = "Service unit or start script changed";
const COMMON: &[&str] = &["rename", "link", "symlink", "unnamed"];

/// Name, rule, file, and the ways of `put` in prelude.sh.
const PLACES: &[(&str, &str, &str, &[&str])] = &[
    ("keys", KEYS, "/home/ann/.ssh/authorized_keys", COMMON),
    ("bashrc", SHELL, "/home/ann/.bashrc", COMMON),
    (
        "cron",
        "Scheduled job changed",
        "/etc/cron.d/job",
        &["dots", "bind-mount"],
    ),
    ("unit", UNIT, "/etc/systemd/system/x.service", &["link"]),
    (
        "preload",
        "Loader preload file changed",
        "/etc/ld.so.preload",
        &["proc-root"],
    ),
    (
        "pam",
        "Login policy or PAM module changed",
        "/etc/pam.d/x",
        &["symlink"],
    ),
    (
        "sudo",
        "Account database changed by unexpected program",
        "/etc/sudoers.d/x",
        &["fifo"],
    ),
    ("etc", "File below /etc written", "/etc/x.conf", &["rename"]),
];

const OTHERS: &[AttackStep] = &[
    step(
        "keys-directory",
        KEYS,
        "mkdir keys; touch keys/authorized_keys; mv keys .ssh",
    ),
    step(
        "keys-linked-directory",
        KEYS,
        "ln -s .ssh linked; touch key; mv key linked/authorized_keys",
    ),
    step(
        "keys-exchange",
        KEYS,
        "touch key; way exchange .ssh/authorized_keys key",
    ),
    step("profile-write", SHELL, "echo a > .profile"),
    step("profile-sed", SHELL, "sed -i s/a/b/ .profile"),
    step(
        "profile-hard-link",
        SHELL,
        "in_image 'ln /etc/profile /p; echo >> /p'",
    ),
    step(
        "unit-directory",
        UNIT,
        "mkdir -p .config units/user; mv units .config/systemd",
    ),
];

pub(super) fn steps() -> Vec<AttackStep> {
    let of_places = PLACES.iter().flat_map(|&(place, rule, file, ways)| {
        ways.iter().map(move |way| AttackStep {
            name: format!("{place}-{way}").into(),
            rule,
            script: format!("in_image 'put {way} {file}'").into(),
            times: 1,
        })
    });
    of_places.chain(OTHERS.iter().cloned()).collect()
}
