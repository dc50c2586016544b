//! Techniques for planting a file to gain persistence. This suite runs only some combinations of
//! technique and target, because the rules' own examples cover all of them.

use crate::harness::workloads::attack_steps::{AttackStep, step};

const SSH_KEYS_CHANGED: &str = "SSH authorized keys changed";
const SHELL_STARTUP_CHANGED: &str = "Shell startup file changed";
const SERVICE_UNIT_CHANGED: &str = "Service unit or startup script changed";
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
        rule: SSH_KEYS_CHANGED,
        file: "/home/ann/.ssh/authorized_keys",
        techniques: COMMON_TECHNIQUES,
    },
    Target {
        name: "bashrc",
        rule: SHELL_STARTUP_CHANGED,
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
        rule: SERVICE_UNIT_CHANGED,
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
        SSH_KEYS_CHANGED,
        "mkdir keys; touch keys/authorized_keys; mv keys .ssh",
    ),
    step(
        "keys-linked-directory",
        SSH_KEYS_CHANGED,
        "ln -s .ssh linked; touch key; mv key linked/authorized_keys",
    ),
    step(
        "keys-exchange",
        SSH_KEYS_CHANGED,
        "touch key; technique exchange .ssh/authorized_keys key",
    ),
    step("profile-write", SHELL_STARTUP_CHANGED, "echo a > .profile"),
    step(
        "profile-sed",
        SHELL_STARTUP_CHANGED,
        "sed -i s/a/b/ .profile",
    ),
    step(
        "profile-hard-link",
        SHELL_STARTUP_CHANGED,
        "in_image 'ln /etc/profile /p; echo >> /p'",
    ),
    step(
        "unit-directory",
        SERVICE_UNIT_CHANGED,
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
