//! Techniques for planting a file. The rules' own examples cover every combination of technique and
//! target.

use crate::harness::workloads::attack_steps::{AttackStep, step};

const KEYS: &str = "SSH authorized keys changed";
const SHELL: &str = "Shell startup file changed";
const UNIT: &str = "Service unit or startup script changed";
const COMMON_TECHNIQUES: &[&str] = &["rename", "link", "symlink", "unnamed"];

/// A file that attackers modify to gain persistence.
struct Target {
    name: &'static str,
    /// The rule that must report a change.
    rule: &'static str,
    file: &'static str,
    /// The techniques that `put` in prelude.sh uses to modify the file, one per step.
    techniques: &'static [&'static str],
}

const TARGETS: &[Target] = &[
    Target {
        name: "keys",
        rule: KEYS,
        file: "/home/ann/.ssh/authorized_keys",
        techniques: COMMON_TECHNIQUES,
    },
    Target {
        name: "bashrc",
        rule: SHELL,
        file: "/home/ann/.bashrc",
        techniques: COMMON_TECHNIQUES,
    },
    Target {
        name: "cron",
        rule: "Scheduled job changed",
        file: "/etc/cron.d/job",
        techniques: &["dots", "bind-mount"],
    },
    Target {
        name: "unit",
        rule: UNIT,
        file: "/etc/systemd/system/x.service",
        techniques: &["link"],
    },
    Target {
        name: "preload",
        rule: "Dynamic loader preload file changed",
        file: "/etc/ld.so.preload",
        techniques: &["proc-root"],
    },
    Target {
        name: "pam",
        rule: "Authentication configuration changed",
        file: "/etc/pam.d/x",
        techniques: &["symlink"],
    },
    Target {
        name: "sudo",
        rule: "Sudo policy changed",
        file: "/etc/sudoers.d/x",
        techniques: &["fifo"],
    },
    Target {
        name: "etc",
        rule: "File written under /etc",
        file: "/etc/x.conf",
        techniques: &["rename"],
    },
];

const EXTRA_STEPS: &[AttackStep] = &[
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
        "touch key; technique exchange .ssh/authorized_keys key",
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
    let target_steps = TARGETS.iter().flat_map(|target| {
        target.techniques.iter().map(move |technique| AttackStep {
            name: format!("{}-{technique}", target.name).into(),
            rule: target.rule,
            script: format!("in_image 'put {technique} {}'", target.file).into(),
            alerts_min: 1,
        })
    });
    target_steps.chain(EXTRA_STEPS.iter().cloned()).collect()
}
