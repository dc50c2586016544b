//! Ways to put a file into place. The examples in the rules cover each way for each place.

use crate::harness::workloads::attack_steps::{AttackStep, step};

const KEYS: &str = "SSH authorized keys changed";
const SHELL: &str = "Shell startup file changed";
const UNIT: &str = "Service unit or startup script changed";
const COMMON: &[&str] = &["rename", "link", "symlink", "unnamed"];

/// A file that attackers change to stay on a host.
struct Place {
    name: &'static str,
    /// The rule that must report a change.
    rule: &'static str,
    file: &'static str,
    /// The ways in which `put` of prelude.sh changes the file. Each way is one step.
    ways: &'static [&'static str],
}

const PLACES: &[Place] = &[
    Place {
        name: "keys",
        rule: KEYS,
        file: "/home/ann/.ssh/authorized_keys",
        ways: COMMON,
    },
    Place {
        name: "bashrc",
        rule: SHELL,
        file: "/home/ann/.bashrc",
        ways: COMMON,
    },
    Place {
        name: "cron",
        rule: "Scheduled job changed",
        file: "/etc/cron.d/job",
        ways: &["dots", "bind-mount"],
    },
    Place {
        name: "unit",
        rule: UNIT,
        file: "/etc/systemd/system/x.service",
        ways: &["link"],
    },
    Place {
        name: "preload",
        rule: "Dynamic loader preload file changed",
        file: "/etc/ld.so.preload",
        ways: &["proc-root"],
    },
    Place {
        name: "pam",
        rule: "Authentication configuration changed",
        file: "/etc/pam.d/x",
        ways: &["symlink"],
    },
    Place {
        name: "sudo",
        rule: "Sudo policy changed",
        file: "/etc/sudoers.d/x",
        ways: &["fifo"],
    },
    Place {
        name: "etc",
        rule: "File written under /etc",
        file: "/etc/x.conf",
        ways: &["rename"],
    },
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
    let of_places = PLACES.iter().flat_map(|place| {
        place.ways.iter().map(move |way| AttackStep {
            name: format!("{}-{way}", place.name).into(),
            rule: place.rule,
            script: format!("in_image 'put {way} {}'", place.file).into(),
            times: 1,
        })
    });
    of_places.chain(OTHERS.iter().cloned()).collect()
}
