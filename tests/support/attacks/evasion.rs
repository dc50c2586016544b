//! Unusual variants of the behavior that rules detect, and attempts to hide events from the agent.

use super::SENSITIVE_READ;
use crate::harness::workloads::attack_steps::{AttackStep, repeated_step, step};

pub(super) const STEPS: &[AttackStep] = &[
    step(
        "creat",
        "System binary added or changed",
        "in_image 'technique creat /usr/bin/x'",
    ),
    step(
        "unlink-linked-directory",
        "System binary removed or renamed",
        "in_image 'ln -s /usr /u; rm /u/bin/true; sleep 2'",
    ),
    step(
        "fast-open",
        "Unexpected outbound connection",
        "technique remote 'cp /usr/bin/python3 client; ./client techniques.py fast_open'",
    ),
    step(
        "mptcp",
        "Unexpected outbound connection",
        "technique remote './client techniques.py multipath'",
    ),
    step(
        "fanotify",
        "File access intercepted by unexpected program",
        "technique fanotify",
    ),
    step(
        "loader-memfd",
        "Program run from anonymous memory",
        "technique load_memfd",
    ),
    step(
        "unnamed-program",
        "Program run from an unlinked file",
        "technique run_unnamed",
    ),
    step(
        "deleted-program",
        "Program run from an unlinked file",
        "cp /bin/true gone; (exec 5< gone; rm gone; /dev/fd/5)",
    ),
    step(
        "proc-mem",
        "Process memory injection",
        "(: >> /proc/$$/task/$$/mem)",
    ),
    step(
        "busybox-shell",
        "Program started by a database server",
        "named bash postgres -c 'busybox sh -c true; true'",
    ),
    step(
        "renamed-parent",
        "Process masquerading as a trusted program",
        "technique read_shadow_as dnf",
    ),
    step(
        "renamed-to-runtime",
        SENSITIVE_READ,
        "technique read_shadow_as runc",
    ),
    step(
        "renamed-to-login",
        SENSITIVE_READ,
        "technique read_shadow_as sshd",
    ),
    step(
        "kernel-thread",
        "Process masquerading as a trusted program",
        r#"perl -e '$0 = "[kworker/0:1]"'"#,
    ),
    step(
        "linked-name",
        "Process masquerading as a trusted program",
        "ln -s /bin/bash ansible; ./ansible -c true",
    ),
    step(
        "setuid-fchmodat2",
        "Setuid bit set on a file",
        "technique setuid_via fchmodat2",
    ),
    step(
        "setuid-open",
        "Setuid bit set on a file",
        "technique setuid_via open",
    ),
    step(
        "setuid-mknod",
        "Setuid bit set on a file",
        "technique setuid_via mknod",
    ),
    step(
        "link-dots",
        "Link to a sensitive file created",
        "ln -s /etc/../etc/shadow dots",
    ),
    step(
        "link-relative",
        "Link to a sensitive file created",
        "ln -sr /etc/shadow relative",
    ),
    step(
        "link-to-link",
        "Link to a sensitive file created",
        "ln -s dots second",
    ),
    step(
        "padded-arguments",
        "Command line too long to inspect",
        "bash -c \"$(printf %5000s) true stratum+tcp\"",
    ),
    step(
        "log-truncated",
        "Login or audit log cleared",
        "in_image 'echo >> /var/log/auth.log; truncate -s 0 /var/log/auth.log'",
    ),
    step(
        "history-truncated",
        "Shell history cleared",
        "echo ls >> .bash_history; truncate -s 0 .bash_history",
    ),
    step(
        "log-patched",
        "Login or audit log cleared",
        "in_image 'echo >> /var/log/wtmp; dd if=/dev/zero of=/var/log/wtmp bs=1 count=1 conv=notrunc status=none'",
    ),
    step(
        "log-edited",
        "Login or audit log cleared",
        "in_image 'echo >> /var/log/auth.log; sed -i d /var/log/auth.log'",
    ),
];

/// A setup script that compiles `races.c` for the steps in [`RACES`].
pub(super) const BUILD_RACES: (&str, &str) = (
    "build",
    concat!(
        "cc -O2 -pthread -o races -x c - <<'END'\n",
        include_str!("races.c"),
        "END"
    ),
);

pub(super) const RACES: &[AttackStep] = &[
    repeated_step(
        "descriptor-replaced",
        200,
        SENSITIVE_READ,
        "ln -s /etc/shadow link; ./races replace 200 $T/link",
    ),
    repeated_step(
        "descriptor-closed",
        200,
        SENSITIVE_READ,
        "./races close 200 $T/link",
    ),
    repeated_step(
        "flood-hard-link",
        40,
        SENSITIVE_READ,
        "touch a; ln a b; ./races flood 40 /etc/shadow $T/a",
    ),
    repeated_step(
        "flood-named-file",
        40,
        SENSITIVE_READ,
        "cp races races2; ./races2 flood 40 link /etc/passwd",
    ),
    // Reads /etc/shadow 40 times on the host and 40 times in a simulated container image. The flood
    // can make the agent drop the event that marks the end of the step, so repeat `mark` until the
    // agent reports that event.
    repeated_step(
        "flood-many-files",
        80,
        SENSITIVE_READ,
        "mkdir many; touch many/{1..300}; cp races races3; ./races3 flood 40 /etc/shadow many/*\n\
         in_image 'rm /etc/shadow; : > /etc/shadow; cd /.old$T; ./races flood 40 /etc/shadow many/*'\n\
         until grep -q name=flood-many-files ../agent/alerts.jsonl; do mark flood-many-files; done",
    ),
];
