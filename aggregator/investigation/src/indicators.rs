//! Extracts an incident's indicators: hashes, URLs, domains and addresses to hunt for elsewhere.
//!
//! Indicators that are expected on any host, such as a loopback address or a system binary's hash,
//! are marked as routine. So are an image's programs.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use tiercel_alert::{Alert, Origin};
use tiercel_linux::is_packaged_program;
use tiercel_proto::journal::{is_sha256, urls};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest::{self as rest, IndicatorKind};

use crate::entry_point;
use crate::evidence::{IncidentAlert, JournalRecord};

/// Maximum number of indicators of each kind. Routine and non-routine indicators are counted
/// separately.
const INDICATORS_PER_KIND_MAX: usize = 50;

/// Maximum length of an indicator. Longer values aren't searchable.
const VALUE_BYTES_MAX: usize = 512;

#[derive(Debug, Default)]
struct Collector<'a> {
    indicators: Vec<rest::Indicator>,
    /// Files written during the incident. Their hashes are never routine, even at a system binary's
    /// path.
    written_paths: HashSet<&'a str>,
    /// The executables that alerted. The image itself may be malicious, so it doesn't excuse them.
    alerted_paths: HashSet<&'a str>,
}

/// Returns the indicators sorted by kind, with the routine ones last. Alerts are processed before
/// journal entries so that indicators from alerts aren't crowded out.
pub(crate) fn find(
    origin: &Origin,
    entries: &[JournalRecord],
    alerts: &[IncidentAlert],
) -> Vec<rest::Indicator> {
    let entries = || entries.iter().map(|record| &record.entry);
    let writes = entries().filter(|entry| entry.kind() == Kind::Write);
    let alerted = alerts
        .iter()
        .filter_map(|item| item.alert.processes.first());
    let mut collector = Collector {
        indicators: Vec::new(),
        alerted_paths: alerted.map(|process| &*process.exe_path).collect(),
        written_paths: writes.map(|entry| &*entry.target).collect(),
    };

    for address in origin.addresses().filter_map(|text| text.parse().ok()) {
        collector.add_address(address, "the login");
    }
    alerts
        .iter()
        .for_each(|item| collector.add_alert(&item.alert));
    entries()
        .filter(|entry| entry.is_involved())
        .for_each(|entry| collector.add_entry(entry));

    let rank = |kind: &IndicatorKind| {
        IndicatorKind::NAMES
            .iter()
            .position(|name| *name == kind.as_str())
    };
    collector
        .indicators
        .sort_by_key(|indicator| (indicator.routine, rank(&indicator.kind)));
    collector.indicators
}

impl Collector<'_> {
    fn add_entry(&mut self, entry: &JournalEntry) {
        let program = program_name(&entry.command_line);
        match entry.kind() {
            Kind::Exec => {
                for (path, sha256) in entry.hashed_files() {
                    if entry.is_from_image() && !self.alerted_paths.contains(path) {
                        let is_routine = true;
                        self.add(IndicatorKind::Hash, sha256, path, is_routine);
                    } else {
                        self.add_hash(sha256, path);
                    }
                }
                self.add_urls(&entry.command_line);
            }
            Kind::Connect => {
                if let Ok(server) = entry.target.parse::<SocketAddr>() {
                    self.add_address(server.ip(), program);
                }
                self.add_domain(&entry.resolution, program);
            }
            Kind::Upload => self.add_upload(entry, program),
            Kind::Dns => self.add_domain(&entry.target, program),
            Kind::Gap
            | Kind::TemporaryFiles
            | Kind::Eviction
            | Kind::Lineage
            | Kind::Exit
            | Kind::Listen
            | Kind::Write
            | Kind::ReadSecret => {}
        }
    }

    fn add_upload(&mut self, entry: &JournalEntry, program: &str) {
        let Ok(server) = entry.target.parse::<SocketAddr>() else {
            return;
        };
        self.add_address(server.ip(), program);

        let address = server.ip().to_canonical().to_string();
        let mut indicators = self.indicators.iter_mut();
        if let Some(indicator) = indicators.find(|indicator| indicator.value == address) {
            let total = indicator.bytes_sent.get_or_insert(0);
            *total = total.saturating_add(entry.bytes_sent);
        }
    }

    fn add_alert(&mut self, alert: &Alert) {
        let process = alert.processes.first();
        let command = alert
            .command()
            .or(process.map(|process| &*process.command_line));
        let program = program_name(command.unwrap_or("an alert"));
        let executable = process.map(|process| &*process.exe_path);

        for (hash, path) in [
            ("proc.exe.sha256", executable.or(alert.text("proc.exepath"))),
            (
                "proc.script.sha256",
                alert.first_text(&["proc.script", "proc.download.path"]),
            ),
        ] {
            if let Some(sha256) = alert.text(hash).filter(|value| is_sha256(value)) {
                self.add_hash(sha256, path.unwrap_or(program));
            }
        }
        if let Some(address) = alert.text("fd.sip").and_then(|value| value.parse().ok()) {
            self.add_address(address, program);
        }
        if let Some(address) = entry_point::client(alert) {
            self.add_address(address, "the client");
        }
        let domain = alert.first_text(&["dns.name", "fd.sip.name"]);
        self.add_domain(domain.unwrap_or_default(), program);

        // Correlation alerts also include the commands from earlier steps, such as a download.
        let commands = alert
            .fields
            .iter()
            .filter(|(name, _)| name.ends_with("proc.cmdline"));
        for (name, _) in commands {
            self.add_urls(alert.text(name).unwrap_or_default());
        }
    }

    fn add_hash(&mut self, sha256: &str, path: &str) {
        let is_routine = is_packaged_program(path) && !self.written_paths.contains(path);
        self.add(IndicatorKind::Hash, sha256, path, is_routine);
    }

    fn add_urls(&mut self, command_line: &str) {
        let program = program_name(command_line);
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
        let address = address.to_canonical();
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

        // A value is routine only if every occurrence is. For example, a system binary's hash stops
        // being routine once a copy runs from another path.
        if let Some(existing) = indicators
            .iter_mut()
            .find(|indicator| indicator.value == value)
        {
            if existing.routine && !routine {
                existing.routine = false;
                source.clone_into(&mut existing.source);
            }
            return;
        }

        let same_kind = indicators
            .iter()
            .filter(|indicator| indicator.kind == kind && indicator.routine == routine);
        if (1..=VALUE_BYTES_MAX).contains(&value.len())
            && same_kind.count() < INDICATORS_PER_KIND_MAX
        {
            indicators.push(rest::Indicator {
                kind,
                value: value.to_owned(),
                source: source.to_owned(),
                routine,
                bytes_sent: None,
            });
        }
    }
}

fn program_name(command_line: &str) -> &str {
    command_line.split(' ').next().unwrap_or_default()
}
