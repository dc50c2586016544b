//! Builds an incident's cleanup list: persistence mechanisms, programs that the attacker planted,
//! and secrets that were read or copied.

use std::collections::HashSet;

use tiercel_proto::journal::is_secret_file;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest::{self as rest, CleanupKind};

use super::commands::{IncidentAlert, JournalRecord};

const FILES_PER_KIND_MAX: usize = 50;

const ACCOUNT_FILES: [&str; 5] = [
    "/etc/passwd",
    "/etc/shadow",
    "/etc/group",
    "/etc/gshadow",
    "/etc/sudoers",
];

/// Files that a shell runs on startup or exit.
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

/// Path prefixes for classifying files that aren't recognized by name.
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

/// Programs that legitimately read password hashes or host keys without exposing them.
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

/// Programs that copy input to output. If one of them reads a secret, any file it writes is treated
/// as a copy. Other programs that read secrets usually write only logs.
const COPIERS: [&str; 10] = [
    "base64", "cat", "cp", "dd", "gzip", "install", "rsync", "tar", "xz", "zip",
];

/// Returns the files to clean up, sorted by kind. Within a kind, files from the journal come first,
/// in order of first use.
pub(super) fn find(entries: &[JournalRecord], alerts: &[IncidentAlert]) -> Vec<rest::CleanupItem> {
    let execs = entries
        .iter()
        .filter(|record| record.entry.kind() == Kind::Exec);
    let programs: HashSet<&str> = execs
        .flat_map(|record| [&*record.entry.exe_path, &*record.entry.script])
        .collect();
    let written_kind = |path: &str| {
        let is_program = programs.contains(path);
        classify_written_file(path).or(is_program.then_some(CleanupKind::Program))
    };

    // Use a separate pass to find the processes that copy secrets. A process's write can precede
    // its read, because the shell opens redirected output before the exec.
    let copying_processes: HashSet<_> = entries
        .iter()
        .filter(|record| record.entry.kind() == Kind::ReadSecret)
        .filter(|record| runs_one_of(&COPIERS, &record.entry.command_line))
        .map(|record| (&record.hostname, record.entry.pid))
        .collect();

    let mut files = Vec::new();
    for JournalRecord { hostname, entry } in entries {
        // A process controls its own name, so an attacker can pose as an authenticator to keep a
        // secret off the cleanup list. The read still appears in the incident's command list.
        let is_authenticator = runs_one_of(&AUTHENTICATORS, &entry.command_line);
        let is_copying = copying_processes.contains(&(hostname, entry.pid));

        let kind = match entry.kind() {
            Kind::Write => written_kind(&entry.target).or(is_copying.then_some(CleanupKind::Copy)),
            Kind::ReadSecret if !is_authenticator => Some(CleanupKind::Secret),
            Kind::ReadSecret
            | Kind::Gap
            | Kind::Eviction
            | Kind::Lineage
            | Kind::Exec
            | Kind::Exit
            | Kind::Connect
            | Kind::Listen
            | Kind::Dns => None,
        };
        add_file(
            &mut files,
            kind,
            &entry.target,
            hostname,
            &entry.command_line,
        );
    }

    // Alerts fill in anything missing from the journal, for example on hosts that run Falco.
    for IncidentAlert { alert, .. } in alerts {
        let command = alert.command().unwrap_or_default();
        let is_setuid = alert
            .text("evt.arg.mode")
            .is_some_and(|mode| mode.contains("S_ISUID"));
        let changed_path = alert.first_text(&[
            "fs.path.written",
            "evt.arg.filename",
            "fs.path.name",
            "fd.name",
        ]);

        if let Some(path) = changed_path.filter(|_| is_setuid) {
            add_file(
                &mut files,
                Some(CleanupKind::Program),
                path,
                &alert.hostname,
                command,
            );
        } else if let Some(path) = alert.text("fs.path.written") {
            add_file(
                &mut files,
                written_kind(path),
                path,
                &alert.hostname,
                command,
            );
        } else if let Some(path) = alert.text("fd.name").filter(|path| is_secret_file(path)) {
            add_file(
                &mut files,
                Some(CleanupKind::Secret),
                path,
                &alert.hostname,
                command,
            );
        }
    }

    files.sort_by_key(|file| {
        CleanupKind::NAMES
            .iter()
            .position(|name| *name == file.kind.as_str())
    });
    files
}

fn add_file(
    files: &mut Vec<rest::CleanupItem>,
    kind: Option<CleanupKind>,
    path: &str,
    host: &str,
    command: &str,
) {
    let Some(kind) = kind else {
        return;
    };
    let same_kind = || files.iter().filter(|file| file.kind == kind);
    let is_duplicate = same_kind().any(|file| file.path == path && file.hostname == host);

    if !is_duplicate && same_kind().count() < FILES_PER_KIND_MAX {
        files.push(rest::CleanupItem {
            kind,
            path: path.to_owned(),
            hostname: host.to_owned(),
            command: command.to_owned(),
        });
    }
}

fn classify_written_file(path: &str) -> Option<CleanupKind> {
    let (directory, name) = path.rsplit_once('/')?;
    let is_unit = (path.contains("/systemd/system/") || path.contains("/systemd/user/"))
        && !directory.starts_with("/sys/");

    // crontab(1) and systemctl write to a temporary file first.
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
        let found =
            kinds.find(|(_, prefixes)| prefixes.iter().any(|prefix| path.starts_with(prefix)));
        found.map(|(kind, _)| kind)
    }
}

fn runs_one_of(programs: &[&str], command_line: &str) -> bool {
    let program = command_line.split([' ', ':', '-']).next();
    program.is_some_and(|program| programs.contains(&program))
}
