//! Builds an incident's cleanup list: persistence mechanisms, programs that the attacker planted,
//! secrets that were read or copied, and the other files that the lineage wrote.

use std::collections::HashSet;

use tiercel_linux::Persistence;
use tiercel_proto::journal::{SERVER_LOOKBACK_MICROS, is_config_file, is_secret_file};
use tiercel_proto::v1::Relation;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest::{self as rest, CleanupKind};

use crate::describe::{alert_container, describe_container};
use crate::evidence::{IncidentAlert, JournalRecord};

const FILES_PER_KIND_MAX: usize = 50;

/// Lower than the other kinds' limit, because a build or a package manager writes thousands.
const OTHER_FILES_MAX: usize = 10;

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

/// Returns the files to clean up, sorted by kind, and how many were omitted. Within a kind, equally
/// important files from the journal come first, in order of first use.
pub(crate) fn find(
    entries: &[JournalRecord],
    alerts: &[IncidentAlert],
) -> (Vec<rest::CleanupItem>, usize) {
    let execs = entries
        .iter()
        .filter(|record| record.entry.kind() == Kind::Exec && record.entry.is_involved());
    let words: HashSet<&str> = execs
        .clone()
        .flat_map(|record| {
            record
                .entry
                .command_line
                .split([' ', '/', ';', '@', '>', '='])
        })
        .collect();
    let programs: HashSet<&str> = execs
        .flat_map(|record| [&*record.entry.exe_path, &*record.entry.script])
        .collect();
    let written_kind = |path: &str| classify_written_file(path, programs.contains(path));

    // Use a separate pass to find the processes that copy secrets. A process's write can precede
    // its read, because the shell opens redirected output before the exec.
    let copying_processes: HashSet<_> = entries
        .iter()
        .filter(|record| record.entry.kind() == Kind::ReadSecret)
        .filter(|record| runs_one_of(&COPIERS, &record.entry.command_line))
        .map(|record| (&record.hostname, record.entry.pid))
        .collect();

    let first_alert_micros = alerts.iter().map(|item| item.alert.time.0 / 1_000).min();
    let suspect_since = first_alert_micros
        .unwrap_or_default()
        .saturating_sub(SERVER_LOOKBACK_MICROS);

    let mut files = Vec::new();
    for JournalRecord { hostname, entry } in entries {
        // A process controls its own name, so an attacker can pose as an authenticator to keep a
        // secret off the cleanup list. The read still appears in the incident's command list.
        let is_authenticator = runs_one_of(&AUTHENTICATORS, &entry.command_line);
        let is_copying = copying_processes.contains(&(hostname, entry.pid));
        let is_suspect = !matches!(
            entry.relation(),
            Relation::SessionStartup | Relation::Runtime
        ) && entry.time_unix_micros >= suspect_since;

        let (path, container) = match &*entry.node_path {
            "" => (&*entry.target, entry.container.as_ref()),
            node_path => (node_path, None),
        };
        let kind = match entry.kind() {
            Kind::Write if entry.is_involved() => written_kind(path)
                .or(programs
                    .contains(&*entry.target)
                    .then_some(CleanupKind::Program))
                .or(is_copying.then_some(CleanupKind::Copy))
                .or(Some(CleanupKind::Other)),
            Kind::Write if is_suspect => written_kind(path),
            Kind::ReadSecret if entry.is_involved() && !is_authenticator => {
                Some(CleanupKind::Secret)
            }
            Kind::Write
            | Kind::ReadSecret
            | Kind::Gap
            | Kind::TemporaryFiles
            | Kind::Eviction
            | Kind::Lineage
            | Kind::Exec
            | Kind::Exit
            | Kind::Connect
            | Kind::Upload
            | Kind::Listen
            | Kind::Dns => None,
        };
        files.extend(kind.map(|kind| rest::CleanupItem {
            kind,
            path: path.to_owned(),
            hostname: hostname.to_string(),
            container: container.map(describe_container),
            command: entry.command_line.clone(),
        }));
    }

    // Alerts fill in anything missing from the journal, for example on hosts that run Falco.
    for IncidentAlert { alert, .. } in alerts {
        let is_setuid = alert
            .text("evt.arg.mode")
            .is_some_and(|mode| mode.contains("S_ISUID"));
        let changed_path = alert.first_text(&[
            "fs.path.written",
            "evt.arg.filename",
            "fs.path.name",
            "fd.name",
        ]);

        let node_path = alert.text("fs.node_path");
        let (kind, path) = if let Some(path) = changed_path.filter(|_| is_setuid) {
            (Some(CleanupKind::Program), path)
        } else if let Some(path) = alert.text("fs.path.written") {
            (written_kind(node_path.unwrap_or(path)), path)
        } else if let Some(path) = alert.text("fd.name").filter(|path| is_secret_file(path)) {
            (Some(CleanupKind::Secret), path)
        } else {
            continue;
        };
        files.extend(kind.map(|kind| rest::CleanupItem {
            kind,
            path: node_path.unwrap_or(path).to_owned(),
            hostname: alert.hostname.to_string(),
            container: alert_container(alert).filter(|_| node_path.is_none()),
            command: alert.command().unwrap_or_default().to_owned(),
        }));
    }

    files.retain(|file| file.kind == CleanupKind::Program || !is_bookkeeping(&file.path));
    remove_redundant(&mut files);

    // A file that a command names, such as a dump, matters more than a program's working files or
    // the contents of a package. So does one that ran or raised an alert.
    let alerted: HashSet<&str> = alerts
        .iter()
        .filter_map(|item| item.alert.text("fs.path.written"))
        .collect();
    files.sort_by_cached_key(|file| {
        let rank = CleanupKind::NAMES
            .iter()
            .position(|name| *name == file.kind.as_str());
        let name = file.path.rsplit('/').next().unwrap_or_default();
        let path = &*file.path;
        let stands_out = words.contains(name) || programs.contains(path) || alerted.contains(path);
        let is_crowded = matches!(
            file.kind,
            CleanupKind::Program | CleanupKind::Config | CleanupKind::Other
        );
        (rank, is_crowded && !stands_out)
    });

    let mut listed = Vec::new();
    for same_kind in files.chunk_by(|a, b| a.kind == b.kind) {
        let limit = if same_kind[0].kind == CleanupKind::Other {
            OTHER_FILES_MAX
        } else {
            FILES_PER_KIND_MAX
        };
        listed.extend(same_kind.iter().take(limit).cloned());
    }
    let omitted = files.len() - listed.len();
    (listed, omitted)
}

/// Removes duplicates, and `other` items that are listed under a specific kind or are only the
/// directory of another item.
fn remove_redundant(files: &mut Vec<rest::CleanupItem>) {
    let key = |kind: &CleanupKind, location: &str, path: &str| {
        [kind.as_str(), location, path].map(str::to_owned)
    };

    let mut seen = HashSet::new();
    for file in &*files {
        let (directory, _) = file.path.rsplit_once('/').unwrap_or_default();
        seen.insert(key(&CleanupKind::Other, &file.location(), directory));
        if file.kind != CleanupKind::Other {
            seen.insert(key(&CleanupKind::Other, &file.location(), &file.path));
        }
    }
    files.retain(|file| seen.insert(key(&file.kind, &file.location(), &file.path)));
}

/// Returns whether `path` is a temporary or shared file of crontab(1), at(1) or systemd.
fn is_bookkeeping(path: &str) -> bool {
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    let is_spool_file = name.starts_with("tmp.")
        || name.starts_with('=')
        || name == ".SEQ"
        || directory.ends_with("/atspool");
    name.starts_with(".#") || (directory.starts_with("/var/spool/") && is_spool_file)
}

fn classify_written_file(path: &str, was_executed: bool) -> Option<CleanupKind> {
    use Persistence as P;

    match Persistence::from_path(path).filter(|_| !is_bookkeeping(path)) {
        Some(P::Key) => Some(CleanupKind::Key),
        Some(P::AtJob | P::Crontab | P::PeriodicJob) => Some(CleanupKind::Job),
        Some(P::Unit | P::TransientUnit | P::ServiceHook) => Some(CleanupKind::Unit),
        Some(P::Account) => Some(CleanupKind::Account),
        Some(P::Startup) => Some(CleanupKind::Startup),
        Some(P::Program) => Some(CleanupKind::Program),
        Some(P::Configuration | P::Directory) | None if was_executed => Some(CleanupKind::Program),
        Some(P::Configuration | P::Directory) => Some(CleanupKind::Config),
        None => is_config_file(path).then_some(CleanupKind::Config),
    }
}

fn runs_one_of(programs: &[&str], command_line: &str) -> bool {
    let program = command_line.split([' ', ':', '-']).next();
    program.is_some_and(|program| programs.contains(&program))
}

#[cfg(test)]
mod tests {
    use tiercel_proto::v1::JournalEntry;

    use super::*;

    fn record(relation: Relation, kind: Kind, text: &str) -> JournalRecord {
        JournalRecord {
            hostname: "db-1".into(),
            entry: JournalEntry {
                kind: kind.into(),
                relation: relation.into(),
                command_line: text.to_owned(),
                target: text.to_owned(),
                ..JournalEntry::default()
            },
        }
    }

    #[test]
    fn lists_what_the_lineage_wrote_and_what_the_server_reconfigured() {
        let write = |relation, path| record(relation, Kind::Write, path);
        let (files, _) = find(
            &[
                record(Relation::Unrelated, Kind::ReadSecret, "/etc/shadow"),
                write(Relation::SessionStartup, "/run/motd.dynamic"),
                write(Relation::Server, "/data/base/1262"),
                write(Relation::Server, "/data/postgresql.auto.conf"),
                write(Relation::Descendant, "/var/tmp/x"),
                write(Relation::Descendant, "/var/tmp/x/d.gz"),
                write(Relation::Descendant, "/var/spool/cron/atjobs/.SEQ"),
                write(Relation::Descendant, "/var/spool/cron/atjobs/a01"),
                write(Relation::Descendant, "/src/.git/hooks/pre-push"),
                write(Relation::Handoff, "/run/systemd/transient/x.timer"),
            ],
            &[],
        );

        assert_eq!(
            Vec::from_iter(files.iter().map(|file| (file.kind.as_str(), &*file.path))),
            [
                ("job", "/var/spool/cron/atjobs/a01"),
                ("unit", "/run/systemd/transient/x.timer"),
                ("startup", "/src/.git/hooks/pre-push"),
                ("config", "/data/postgresql.auto.conf"),
                ("other", "/var/tmp/x/d.gz"),
            ]
        );
    }

    #[test]
    fn packages_do_not_displace_a_program_that_ran() {
        let write = |path: &str| record(Relation::Descendant, Kind::Write, path);
        let mut entries = Vec::from_iter((0..100).map(|name| write(&format!("/usr/bin/{name}"))));
        let mut exec = record(Relation::Descendant, Kind::Exec, "kworker");
        exec.entry.exe_path = "/etc/x".to_owned();
        entries.extend([write("/etc/x"), write("/home/ann/.zlogin"), exec]);

        let (files, _) = find(&entries, &[]);
        assert_eq!(
            Vec::from_iter(
                files[..2]
                    .iter()
                    .map(|file| (file.kind.as_str(), &*file.path))
            ),
            [("startup", "/home/ann/.zlogin"), ("program", "/etc/x")]
        );
    }

    #[test]
    fn working_files_do_not_displace_a_file_that_a_command_names() {
        let write = |number| record(Relation::Descendant, Kind::Write, &format!("/tmp/{number}"));
        let mut entries = Vec::from_iter((0..100).map(write));
        entries.push(record(Relation::Descendant, Kind::Exec, "curl -d @99"));

        let (files, omitted) = find(&entries, &[]);
        assert_eq!((&*files[0].path, files.len() + omitted), ("/tmp/99", 100));
    }
}
