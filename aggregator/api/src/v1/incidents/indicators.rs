//! The indicators of an incident: the hashes, URLs, domains and addresses to look for elsewhere.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use tiercel_alert::{Alert, Origin};
use tiercel_proto::journal::{is_sha256, is_system_program, urls};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest::{self as rest, IndicatorKind};

use super::commands::{Alerted, Recorded};

/// Limit for the indicators of each kind. The routine ones have the same limit again.
const KIND_MAX: usize = 50;

/// A longer value cannot be searched for.
const VALUE_BYTES_MAX: usize = 512;

#[derive(Debug, Default)]
struct Found<'a> {
    indicators: Vec<rest::Indicator>,
    /// The files that the incident has written. The hash of such a file is never marked as routine,
    /// even if the file has the path of a system program.
    written: HashSet<&'a str>,
}

/// Returns the indicators by kind, and within a kind in the order of their first use. Those of the
/// alerts come first, so that a limit cannot displace them.
pub(super) fn find(
    origin: &Origin,
    entries: &[Recorded],
    alerts: &[Alerted],
) -> Vec<rest::Indicator> {
    let entries = || entries.iter().map(|it| &it.entry);
    let writes = entries().filter(|entry| entry.kind() == Kind::Write);
    let mut found = Found {
        indicators: Vec::new(),
        written: writes.map(|entry| &*entry.target).collect(),
    };

    for address in origin.addresses().filter_map(|it| it.parse().ok()) {
        found.add_address(address, "the login");
    }
    alerts.iter().for_each(|it| found.add_alert(&it.alert));
    entries().for_each(|entry| found.add_entry(entry));

    let rank = |kind: &IndicatorKind| {
        IndicatorKind::NAMES
            .iter()
            .position(|it| *it == kind.as_str())
    };
    found
        .indicators
        .sort_by_key(|it| (it.routine, rank(&it.kind)));
    found.indicators
}

impl Found<'_> {
    fn add_entry(&mut self, entry: &JournalEntry) {
        let program = program_of(&entry.command_line);
        match entry.kind() {
            Kind::Exec => {
                for (path, sha256) in entry.hashed_files() {
                    self.add_hash(sha256, path);
                }
                self.add_urls(&entry.command_line);
            }
            Kind::Connect => {
                if let Ok(server) = entry.target.parse::<SocketAddr>() {
                    self.add_address(server.ip(), program);
                }
                self.add_domain(&entry.resolution, program);
            }
            Kind::Dns => self.add_domain(&entry.target, program),
            Kind::Gap
            | Kind::Eviction
            | Kind::Exit
            | Kind::Listen
            | Kind::Write
            | Kind::ReadSecret => {}
        }
    }

    fn add_alert(&mut self, alert: &Alert) {
        let command = alert.command().unwrap_or_default();
        let program = program_of(command);
        let executable = alert.processes.first().map(|process| &*process.exe_path);

        for (hash, path) in [
            ("proc.exe.sha256", executable.or(alert.text("proc.exepath"))),
            ("proc.script.sha256", alert.text("proc.script")),
        ] {
            if let Some(sha256) = alert.text(hash).filter(|it| is_sha256(it)) {
                self.add_hash(sha256, path.unwrap_or(program));
            }
        }
        if let Some(address) = alert.text("fd.sip").and_then(|it| it.parse().ok()) {
            self.add_address(address, program);
        }
        let domain = alert.first_text(&["dns.name", "fd.sip.name"]);
        self.add_domain(domain.unwrap_or_default(), program);

        // A correlation names the commands of its earlier steps, such as a download.
        let commands = alert
            .fields
            .iter()
            .filter(|(name, _)| name.ends_with("proc.cmdline"));
        for (name, _) in commands {
            self.add_urls(alert.text(name).unwrap_or_default());
        }
    }

    fn add_hash(&mut self, sha256: &str, path: &str) {
        let is_routine = is_system_program(path) && !self.written.contains(path);
        self.add(IndicatorKind::Hash, sha256, path, is_routine);
    }

    fn add_urls(&mut self, command_line: &str) {
        let program = program_of(command_line);
        for url in urls(command_line) {
            let is_local = ["://localhost", "://127.0.0.1"].iter().any(|host| {
                let rest = url.split_once(host).map(|(_, rest)| rest);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
            });
            self.add(IndicatorKind::Url, url, program, is_local);
        }
    }

    fn add_domain(&mut self, domain: &str, program: &str) {
        let is_routine =
            !domain.contains('.') || domain.ends_with(".arpa") || domain.ends_with(".local");
        self.add(IndicatorKind::Domain, domain, program, is_routine);
    }

    fn add_address(&mut self, address: IpAddr, source: &str) {
        let is_routine = address.is_loopback() || address.is_unspecified();
        self.add(
            IndicatorKind::Address,
            &address.to_string(),
            source,
            is_routine,
        );
    }

    fn add(&mut self, kind: IndicatorKind, value: &str, source: &str, routine: bool) {
        let indicators = &mut self.indicators;

        // A value that occurs again stays routine only if this occurrence is routine too. The hash
        // of a system program, for example, is no longer routine once a copy of it runs from
        // elsewhere.
        if let Some(known) = indicators.iter_mut().find(|it| it.value == value) {
            if known.routine && !routine {
                known.routine = false;
                source.clone_into(&mut known.source);
            }
            return;
        }

        let alike = indicators
            .iter()
            .filter(|it| it.kind == kind && it.routine == routine);
        if (1..=VALUE_BYTES_MAX).contains(&value.len()) && alike.count() < KIND_MAX {
            indicators.push(rest::Indicator {
                kind,
                value: value.to_owned(),
                source: source.to_owned(),
                routine,
            });
        }
    }
}

fn program_of(command_line: &str) -> &str {
    command_line.split(' ').next().unwrap_or_default()
}
