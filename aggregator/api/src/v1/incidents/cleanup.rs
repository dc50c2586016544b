//! What must be cleaned up after an incident: the places of persistence that it has written, the
//! programs that it has left, and the secrets that it has read or copied.

use std::collections::HashSet;

use tiercel_proto::journal::is_secret_file;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest::{self as rest, CleanupKind};

use super::commands::{Alerted, Recorded};

/// Limit for the files of each kind.
const KIND_MAX: usize = 50;

const ACCOUNT_FILES: [&str; 5] = [
    "/etc/passwd",
    "/etc/shadow",
    "/etc/group",
    "/etc/gshadow",
    "/etc/sudoers",
];

/// The names of the files that a shell runs when it starts or ends.
const SHELL_FILES: [&str; 9] = [
    ".bash_login",
    ".bash_logout",
    ".bash_profile",
    ".bashrc",
    ".profile",
    ".zprofile",
    ".zshenv",
    ".zshrc",
    "bash.bashrc",
];

/// What the paths of the other files of each kind begin with.
const PREFIXES: [(CleanupKind, &[&str]); 4] = [
    (
        CleanupKind::Job,
        &[
            "/etc/cron",
            "/etc/anacrontab",
            "/var/spool/cron/",
            "/var/spool/at/",
        ],
    ),
    (CleanupKind::Unit, &["/etc/init.d/", "/etc/rc.local"]),
    (
        CleanupKind::Account,
        &["/etc/sudoers.d/", "/etc/pam.d/", "/etc/ssh/sshd_config"],
    ),
    (
        CleanupKind::Startup,
        &[
            "/etc/environment",
            "/etc/ld.so.conf",
            "/etc/ld.so.preload",
            "/etc/modules",
            "/etc/profile",
            "/etc/udev/rules.d/",
            "/etc/update-motd.d/",
            "/etc/xdg/autostart/",
        ],
    ),
];

/// The programs that read password hashes and host keys to do their work, and show them to nobody.
const AUTHENTICATORS: [&str; 16] = [
    "chage",
    "chpasswd",
    "cron",
    "crond",
    "gpasswd",
    "groupadd",
    "login",
    "passwd",
    "runuser",
    "sshd",
    "su",
    "sudo",
    "unix_chkpwd",
    "useradd",
    "userdel",
    "usermod",
];

/// The programs that copy their input to their output. If one of them reads a secret, the files
/// that it writes count as copies of the secret. Other programs that read a secret mostly write
/// only their logs.
const COPIERS: [&str; 10] = [
    "base64", "cat", "cp", "dd", "gzip", "install", "rsync", "tar", "xz", "zip",
];

/// Returns the files by kind, and within a kind in the order of their first use.
pub(super) fn find(entries: &[Recorded], alerts: &[Alerted]) -> Vec<rest::Cleanup> {
    let execs = entries.iter().filter(|it| it.entry.kind() == Kind::Exec);
    let programs: HashSet<&str> = execs
        .flat_map(|it| [&*it.entry.exe_path, &*it.entry.script])
        .collect();
    let written_kind = |path: &str| {
        let is_program = programs.contains(path);
        kind_of_written(path).or(is_program.then_some(CleanupKind::Program))
    };

    // The write can come before the read, because a shell opens the output before the exec.
    let copying_processes: HashSet<_> = entries
        .iter()
        .filter(|it| it.entry.kind() == Kind::ReadSecret)
        .filter(|it| is_one_of(&COPIERS, &it.entry.command_line))
        .map(|it| (&it.hostname, it.entry.pid))
        .collect();

    let mut found = Vec::new();
    for Recorded { hostname, entry } in entries {
        // A process chooses its name, so an intruder can pose as an authenticator and keep a secret
        // off the cleanup list. The incident's list of commands still shows that the file was read.
        let is_authenticator = is_one_of(&AUTHENTICATORS, &entry.command_line);
        let is_copying = copying_processes.contains(&(hostname, entry.pid));

        let kind = match entry.kind() {
            Kind::Write => written_kind(&entry.target).or(is_copying.then_some(CleanupKind::Copy)),
            Kind::ReadSecret if !is_authenticator => Some(CleanupKind::Secret),
            Kind::ReadSecret
            | Kind::Gap
            | Kind::Eviction
            | Kind::Exec
            | Kind::Exit
            | Kind::Connect
            | Kind::Listen
            | Kind::Dns => None,
        };
        add(
            &mut found,
            kind,
            &entry.target,
            hostname,
            &entry.command_line,
        );
    }

    // Alerts add what no journal has, as for a host with Falco.
    for Alerted { alert, .. } in alerts {
        let command = alert.command().unwrap_or_default();
        let is_setuid = alert
            .text("evt.arg.mode")
            .is_some_and(|mode| mode.contains("S_ISUID"));
        let changed = alert.first_text(&[
            "fs.path.written",
            "evt.arg.filename",
            "fs.path.name",
            "fd.name",
        ]);

        if let Some(path) = changed.filter(|_| is_setuid) {
            add(
                &mut found,
                Some(CleanupKind::Program),
                path,
                &alert.hostname,
                command,
            );
        } else if let Some(path) = alert.text("fs.path.written") {
            add(
                &mut found,
                written_kind(path),
                path,
                &alert.hostname,
                command,
            );
        } else if let Some(path) = alert.text("fd.name").filter(|path| is_secret_file(path)) {
            add(
                &mut found,
                Some(CleanupKind::Secret),
                path,
                &alert.hostname,
                command,
            );
        }
    }

    found.sort_by_key(|it| {
        CleanupKind::NAMES
            .iter()
            .position(|name| *name == it.kind.as_str())
    });
    found
}

fn add(
    found: &mut Vec<rest::Cleanup>,
    kind: Option<CleanupKind>,
    path: &str,
    host: &str,
    command: &str,
) {
    let Some(kind) = kind else {
        return;
    };
    let of_kind = || found.iter().filter(|it| it.kind == kind);
    let is_known = of_kind().any(|it| it.path == path && it.hostname == host);

    if !is_known && of_kind().count() < KIND_MAX {
        found.push(rest::Cleanup {
            kind,
            path: path.to_owned(),
            hostname: host.to_owned(),
            command: command.to_owned(),
        });
    }
}

fn kind_of_written(path: &str) -> Option<CleanupKind> {
    let (directory, name) = path.rsplit_once('/')?;
    let is_unit = (path.contains("/systemd/system/") || path.contains("/systemd/user/"))
        && !directory.starts_with("/sys/");

    // crontab(1) and systemctl write under a temporary name first.
    let is_temporary = name.starts_with(".#")
        || (directory.starts_with("/var/spool/") && name.starts_with("tmp."));

    if is_temporary {
        None
    } else if name.starts_with("authorized_keys") {
        Some(CleanupKind::Key)
    } else if is_unit {
        Some(CleanupKind::Unit)
    } else if ACCOUNT_FILES.contains(&path) {
        Some(CleanupKind::Account)
    } else if SHELL_FILES.contains(&name) {
        Some(CleanupKind::Startup)
    } else {
        let mut kinds = PREFIXES.into_iter();
        let found = kinds.find(|(_, prefixes)| prefixes.iter().any(|it| path.starts_with(it)));
        found.map(|(kind, _)| kind)
    }
}

fn is_one_of(programs: &[&str], command_line: &str) -> bool {
    let program = command_line.split([' ', ':', '-']).next();
    program.is_some_and(|program| programs.contains(&program))
}
