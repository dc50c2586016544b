//! Activity: what the origin of an incident did, what of it still runs, and searches of the journals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;
use crate::{HostResponse, MissingHost, ResponseTarget};

/// What the origin of an incident did, from its alerts and from the journals of its hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Activity {
    /// The commands in the order of their start. Each entry of the incident's `timeline` belongs to at
    /// least one of them. Commands that are built into a shell are not recorded.
    pub commands: Vec<Command>,
    /// What is not known, each as a sentence. The list is empty if nothing is known to be missing.
    pub gaps: Vec<String>,
    /// What to look for on other hosts.
    pub indicators: Vec<Indicator>,
    /// What was changed or read, and may have to be removed, restored or replaced.
    pub cleanup: Vec<Cleanup>,
}

/// One run of a program, or several runs of the same command. Each list has at most 20 items.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Command {
    /// When the first run began, by the clock of its host.
    pub time: String,
    /// When the last run began.
    pub last_time: String,
    /// Number of runs.
    pub runs: u64,
    /// The host.
    pub hostname: String,
    /// The effective user.
    pub user: String,
    /// The command line. For an alert without a process, this is what the alert says.
    pub command: String,
    /// Whether the process was started earlier, as a shell is that redirects the output of `echo`.
    /// `time` is then the time of the first thing that this entry has.
    pub started_earlier: bool,
    /// The path of the script, or else of the executable. It is empty if it is not known.
    pub program: String,
    /// How the last run has ended unless it succeeded, such as `exit status 1` or `signal 9`.
    pub failure: Option<String>,
    /// The findings with alerts of the command, as indexes into the incident's `timeline`.
    pub findings: Vec<usize>,
    /// The addresses, with their ports, to which it has connected or tried to.
    pub connections: Vec<String>,
    /// The addresses, with their ports, on which it has listened.
    pub listeners: Vec<String>,
    /// The domains that it has resolved.
    pub domains: Vec<String>,
    /// The files that it has written, as far as the rules of the agent capture them.
    pub written: Vec<String>,
    /// The well-known files with secrets that it has read, as far as the rules capture them.
    pub secrets: Vec<String>,
    /// Number of further connections, domains and files that the lists lack.
    pub omitted: u64,
}

impl Command {
    /// Returns whether the command line or one of the lists has a file or an address.
    pub fn names(&self, object: &str) -> bool {
        let lists = [
            &self.secrets,
            &self.connections,
            &self.listeners,
            &self.written,
        ];
        self.command.contains(object) || lists.into_iter().flatten().any(|it| it == object)
    }

    /// Returns what the command did as phrases, such as `connected to 192.0.2.7:80`.
    pub fn details(&self) -> Vec<String> {
        let lists = [
            ("read", &self.secrets),
            ("resolved", &self.domains),
            ("connected to", &self.connections),
            ("listened on", &self.listeners),
            ("wrote", &self.written),
        ];
        let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
        let mut details =
            Vec::from_iter(lists.map(|(verb, items)| format!("{verb} {}", items.join(", "))));

        if self.omitted > 0 {
            details.push(format!("and {} more", self.omitted));
        }
        if self.runs > 1 {
            details.push(format!("ran {} times until {}", self.runs, self.last_time));
        }
        details.extend(self.failure.clone());
        details
    }
}

/// A hash, domain, URL or address in the activity of an incident.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Indicator {
    /// What the value is.
    pub kind: IndicatorKind,
    /// The SHA-256, the domain, the URL, or the address without a port.
    pub value: String,
    /// Where the value has first occurred: the path of the hashed file, or the name of a program.
    pub source: String,
    /// Whether the value is probably on every host, as the hash of `cat` or a loopback address is.
    pub routine: bool,
}

string_enum! {
    /// What an indicator is.
    pub enum IndicatorKind {
        Hash = "hash",
        Url = "url",
        Domain = "domain",
        Address = "address",
    }
}

/// A file that an incident has changed or read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Cleanup {
    /// Why the file matters.
    pub kind: CleanupKind,
    /// The path, as the process has seen it.
    pub path: String,
    /// The host.
    pub hostname: String,
    /// The first command that has changed or read the file.
    pub command: String,
}

string_enum! {
    /// Why a file of an incident matters. A `secret` was read, and all others were written. `key`:
    /// authorized SSH keys. `job`: a scheduled job. `unit`: a service or timer. `account`: users,
    /// groups or rights. `startup`: read at each login or start of a program. `program`: it was also
    /// run, or has got the setuid bit. `copy`: a program such as `cp` has put a secret into it.
    pub enum CleanupKind {
        Key = "key",
        Job = "job",
        Unit = "unit",
        Account = "account",
        Startup = "startup",
        Program = "program",
        Secret = "secret",
        Copy = "copy",
    }
}

/// The processes of an incident's origin that run now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunningProcesses {
    /// When the agents were asked.
    pub checked_at: String,
    /// At most 100 processes of each host. Those that have alerted come first.
    pub processes: Vec<RunningProcess>,
    /// Number of processes, including those that are not listed.
    pub total: u64,
    /// Number of hosts that have answered.
    pub hosts_checked: usize,
    /// Whether all alerts of the incident were read. Otherwise `alerted` may be false for a process that
    /// has alerted, and hosts may not have been asked.
    pub alerts_complete: bool,
    /// The hosts of the incident whose processes are unknown.
    pub missing: Vec<MissingHost>,
    /// What each host that has answered lets a person do.
    pub response: Vec<HostResponse>,
}

/// A process that runs now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunningProcess {
    /// The host.
    pub hostname: String,
    /// The PID on the host.
    pub pid: u32,
    /// When the process was started.
    pub started_at: String,
    /// The effective user.
    pub user: String,
    /// The command line.
    pub command: String,
    /// The first eight IP sockets: `CLIENT->SERVER` for a connection, and otherwise the local address.
    pub sockets: Vec<String>,
    /// Whether the process has caused an alert of the incident.
    pub alerted: bool,
    /// Identifies the process on its host for a response, although its PID may be reused.
    pub id: String,
    /// The targets that its host permits for it.
    pub targets: Vec<ResponseTarget>,
}

/// A search of the journals of all agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewActivitySearch {
    /// A SHA-256, a domain, an IP address, or any text of a command line or a path: 3 to 512 bytes.
    /// A domain also finds its subdomains.
    pub text: String,
}

/// The result of a search of the journals.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActivitySearch {
    /// The result in one line, such as `on 3 hosts; 48 of 50 searched, back to 21 December`.
    pub summary: String,
    /// The matches, by host and then the latest first.
    pub matches: Vec<ActivityMatch>,
    /// The hosts that were searched. A user whose scope is not only about hosts gets only those with
    /// matches.
    pub searched: Vec<SearchedHost>,
    /// The hosts that were not searched. The list is empty for such a user.
    pub missing: Vec<MissingHost>,
    /// Whether all hosts were searched, and all of their matches are listed. It is false for such a user.
    pub complete: bool,
}

/// The entries of one origin that match a search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActivityMatch {
    /// The host.
    pub hostname: String,
    /// The origin, such as `login of carol from 192.0.2.7`. It is empty for the host itself.
    pub origin: String,
    /// Number of matching entries.
    pub entries: u64,
    /// The time of the first entry, by the clock of the host.
    pub first_seen: String,
    /// The time of the latest entry.
    pub last_seen: String,
    /// The effective user of the latest entry.
    pub user: String,
    /// Its command line, followed by its file, domain or address unless the command names that.
    pub activity: String,
}

/// A host whose journal was searched.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SearchedHost {
    /// The host.
    pub hostname: String,
    /// The time of the oldest entry that was searched.
    pub searched_since: String,
    /// Why the search may have missed something after that time, such as `its journal has gaps`.
    pub warnings: Vec<String>,
}
