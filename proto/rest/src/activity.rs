//! Incident activity and journal searches.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::MissingHost;
use crate::string_enum::string_enum;

/// An incident's activity, reconstructed from alerts and host journals.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Activity {
    /// The commands, ordered by start time. Every entry in the incident's `timeline` belongs to at
    /// least one command. Shell builtins are not recorded.
    pub commands: Vec<Command>,
    /// The containers that the commands ran in, not counting background commands.
    pub containers: Vec<Container>,
    /// Known gaps in the recorded activity, one sentence each.
    pub gaps: Vec<String>,
    /// Indicators to search for on other hosts.
    pub indicators: Vec<Indicator>,
}

/// A container. Fields that are unknown or don't apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Container {
    /// The container's name, or its ID if the name is unknown.
    pub name: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The image's repository and tag.
    pub image: String,
    /// The image's digest.
    pub image_digest: String,
}

impl Container {
    /// Returns `POD/NAME`, or only the name outside Kubernetes.
    pub fn short_name(&self) -> String {
        format!("{}/{}", self.pod, self.name)
            .trim_matches('/')
            .to_owned()
    }

    /// Describes the container and its image.
    pub fn describe_with_image(&self) -> String {
        match format!("{}@{}", self.image, self.image_digest).trim_matches('@') {
            "" => self.to_string(),
            image => format!("{self}, image {image}"),
        }
    }
}

impl fmt::Display for Container {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = &self.namespace;
        match (&*self.name, &*self.pod) {
            (name, "") => write!(formatter, "container {name}"),
            ("", pod) => write!(formatter, "pod {namespace}/{pod}"),
            (name, pod) => write!(formatter, "container {name} of pod {namespace}/{pod}"),
        }
    }
}

/// Returns a phrase such as `on web-1` or `in container app of pod shop/cart-0`.
pub(crate) fn describe_location(hostname: &str, container: Option<&Container>) -> String {
    match container {
        None => format!("on {hostname}"),
        Some(container) if container.pod.is_empty() => format!("in {container} on {hostname}"),
        Some(container) => format!("in {container}"),
    }
}

string_enum! {
    /// How a process relates to an incident's lineage. `descendant`: a root of the lineage, or one
    /// of its descendants. `inferred`: not tracked, but there is strong evidence against it.
    /// `session_startup`: part of setting up a login. `server`: the server that was the entry
    /// point. `runtime`: the container runtime or a pod's sandbox. `probe`: a pod's probe or
    /// lifecycle hook. `unrelated`: not known to be involved.
    pub enum LineageRelation {
        Unrelated = "unrelated",
        Server = "server",
        SessionStartup = "session_startup",
        Descendant = "descendant",
        Inferred = "inferred",
        Runtime = "runtime",
        Probe = "probe",
    }
}

/// One or more runs of the same command. Each list holds at most 20 items.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Command {
    /// When the first run started, according to the host's clock.
    pub time: String,
    /// When the last run started.
    pub last_time: String,
    /// Number of runs.
    pub runs: u64,
    /// The host.
    pub hostname: String,
    /// The container that the process ran in, if any.
    pub container: Option<Container>,
    /// The PID of the last run on the host. Absent if the alert has no process.
    pub pid: Option<u32>,
    /// The index of the command that started this one, or of the nearest ancestor that is listed.
    /// It always comes earlier in the list.
    pub parent: Option<usize>,
    /// For a command without a `parent`, the command lines of its known ancestors, oldest first.
    pub ancestors: Vec<String>,
    /// The effective user.
    pub user: String,
    /// The command line, or a description of the alert if the alert has no process.
    pub command: String,
    /// Whether the activity comes from a process that was already running, such as a shell that
    /// writes a file with `echo`. If true, `time` is the start time of the activity rather than of
    /// the process.
    pub started_earlier: bool,
    /// Path to the script, or to the executable if there is no script. Empty if unknown.
    pub program: String,
    /// How the process relates to the incident's lineage.
    pub relation: LineageRelation,
    /// The reason for an inferred link, such as `started from /tmp/x, which PID 412 wrote`.
    pub evidence: Option<String>,
    /// How the last run exited if it failed, such as `exit status 1` or `signal 9`.
    pub failure: Option<String>,
    /// The findings that the command triggered, as indexes into the incident's `timeline`.
    pub findings: Vec<usize>,
    /// Addresses and ports that the command connected to or tried to connect to.
    pub connections: Vec<String>,
    /// Bytes sent over TCP, by address and port. A connection that is missing here wasn't measured,
    /// as with UDP, or sent nothing. Each figure can lag behind by 5%.
    pub bytes_sent: BTreeMap<String, u64>,
    /// The command's SSH connections, as `CLIENT->SERVER@UNIX_MILLIS`. Search the journals for one
    /// to find the login that it led to.
    pub ssh_connections: Vec<String>,
    /// Addresses and ports that the command listened on.
    pub listeners: Vec<String>,
    /// Domains that the command resolved.
    pub domains: Vec<String>,
    /// Files that the command wrote.
    pub written: Vec<String>,
    /// Well-known credential files that the command read. Includes only reads captured by the
    /// agent's rules.
    pub secrets: Vec<String>,
    /// Number of connections, domains and files omitted from the lists.
    pub omitted: u64,
}

impl Command {
    /// Returns a phrase that names the container or host.
    pub fn location(&self) -> String {
        describe_location(&self.hostname, self.container.as_ref())
    }

    /// Returns whether the command triggered no alert and is login startup or outside the lineage.
    pub fn is_background(&self) -> bool {
        use LineageRelation::{Probe, Runtime, Server, SessionStartup, Unrelated};
        self.findings.is_empty()
            && matches!(
                self.relation,
                Unrelated | Server | SessionStartup | Runtime | Probe
            )
    }

    /// Returns whether the given file or address appears in the command line, or in the command's
    /// files, connections or listeners.
    pub fn mentions(&self, object: &str) -> bool {
        let lists = [
            &self.secrets,
            &self.connections,
            &self.listeners,
            &self.written,
        ];
        self.command.contains(object) || lists.into_iter().flatten().any(|item| item == object)
    }

    /// Describes the command's activity in phrases such as `connected to 192.0.2.7:80`.
    pub fn details(&self) -> Vec<String> {
        let lists = [
            ("read", &self.secrets),
            ("resolved", &self.domains),
            ("connected to", &self.describe_connections()),
            ("opened SSH connection", &self.ssh_connections),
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
            details.push(format!(
                "ran {} times, last at {}",
                self.runs, self.last_time
            ));
        }
        details.extend(self.failure.clone());
        details.extend(self.evidence.iter().map(|text| format!("inferred: {text}")));
        details
    }

    /// Lists each connection with the amount sent, such as `192.0.2.7:80 (2.1 MB sent)`.
    fn describe_connections(&self) -> Vec<String> {
        let unlisted = self
            .bytes_sent
            .keys()
            .filter(|address| !self.connections.contains(address));
        let addresses = self.connections.iter().chain(unlisted);
        addresses
            .map(|address| match self.bytes_sent.get(address) {
                Some(bytes) => format!("{address} ({})", describe_sent(*bytes)),
                None => format!("{address} (not measured)"),
            })
            .collect()
    }
}

fn describe_sent(bytes: u64) -> String {
    let units = [(1_000_000_000, "GB"), (1_000_000, "MB"), (1_000, "kB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{}.{} {unit} sent", bytes / size, bytes % size * 10 / size),
        None => format!("{bytes} B sent"),
    }
}

/// A hash, domain, URL or address found in an incident's activity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Indicator {
    /// The indicator type.
    pub kind: IndicatorKind,
    /// The SHA-256 hash, domain, URL, or address without the port.
    pub value: String,
    /// Where the value was first seen: the path of the hashed file, or a program name.
    pub source: String,
    /// Whether the value is likely to appear on every host, such as the hash of `cat` or a loopback
    /// address.
    pub routine: bool,
    /// For an address, the bytes that the incident's processes sent there over TCP, if any were
    /// measured.
    pub bytes_sent: Option<u64>,
}

impl Indicator {
    /// Returns the source, and the amount sent if it's known.
    pub fn details(&self) -> String {
        match self.bytes_sent {
            Some(bytes) => format!("{}, {}", self.source, describe_sent(bytes)),
            None => self.source.clone(),
        }
    }
}

string_enum! {
    /// The type of an indicator.
    pub enum IndicatorKind {
        Hash = "hash",
        Url = "url",
        Domain = "domain",
        Address = "address",
    }
}

/// Searches the journals of all agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewActivitySearch {
    /// A SHA-256 hash, a domain, an IP address, or a substring of a command line or path. Must be 3
    /// to 512 bytes long. A domain also matches its subdomains. One of a command's
    /// `ssh_connections` matches the login that it led to.
    pub text: String,
}

/// The result of a journal search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActivitySearch {
    /// A one-line summary, such as `found on 3 hosts; searched 48 of 50 hosts back to Dec 21`.
    pub summary: String,
    /// The matches, sorted by host, then newest first.
    pub matches: Vec<ActivityMatch>,
    /// The hosts that were searched. If the caller's scope filters on anything other than hosts,
    /// only hosts with matches are listed.
    pub searched: Vec<SearchedHost>,
    /// The hosts that were not searched. Empty if the caller's scope filters on anything other than
    /// hosts.
    pub missing: Vec<MissingHost>,
    /// Whether all hosts were searched and all matches are listed. Always false if the caller's
    /// scope filters on anything other than hosts.
    pub complete: bool,
}

/// The matching journal entries from one origin.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActivityMatch {
    /// The host.
    pub hostname: String,
    /// The latest entry's container, if any.
    pub container: Option<Container>,
    /// The origin, such as `login by carol from 192.0.2.7`. Empty if the origin is the host itself.
    pub origin: String,
    /// Number of matching entries.
    pub entries: u64,
    /// The time of the first entry, according to the host's clock.
    pub first_seen: String,
    /// The time of the latest entry.
    pub last_seen: String,
    /// The effective user of the latest entry.
    pub user: String,
    /// The latest entry's command line, followed by its file, domain or address if the command line
    /// doesn't already include it.
    pub activity: String,
    /// The latest entry's ID, for reading the surrounding activity or flagging it.
    pub entry: String,
    /// The origin's latest unresolved incident, if the caller can see it.
    pub incident: Option<String>,
    /// Whether this login matches only part of the SSH connection that was searched for.
    pub uncertain: bool,
}

/// A host whose journal was searched.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SearchedHost {
    /// The host.
    pub hostname: String,
    /// The time of the oldest entry that was searched.
    pub searched_since: String,
    /// Reasons why the search may have missed entries after `searched_since`, such as
    /// `its journal has gaps`.
    pub warnings: Vec<String>,
}

/// The result of searching the activity that the cluster stores for unresolved incidents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentMatches {
    /// The matching incidents, most urgent first.
    pub matches: Vec<IncidentMatch>,
    /// Whether all stored activity was searched and all matches are listed.
    pub complete: bool,
}

/// An incident whose activity contains a search term.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IncidentMatch {
    /// The incident's ID.
    pub incident: String,
    /// The incident's name, such as `web-1, service nginx`.
    pub name: String,
    /// The first matching command.
    pub activity: String,
}

/// Identifies an entry in a host's journal.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EntryReference {
    /// The host.
    pub hostname: String,
    /// The `entry` value from a search result.
    pub entry: String,
}

/// An origin's activity around one journal entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JournalExcerpt {
    /// The requested entry and its origin.
    pub hit: ActivityMatch,
    /// The commands, ordered by start time.
    pub commands: Vec<Command>,
    /// The index of the command that the requested entry belongs to.
    pub hit_index: Option<usize>,
    /// The excerpt's limits and known gaps, one sentence each.
    pub gaps: Vec<String>,
    /// The entry to request for earlier activity that didn't fit.
    pub earlier: Option<String>,
    /// The entry to request for later activity that didn't fit.
    pub later: Option<String>,
}

/// The result of flagging a journal entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FlaggedEntry {
    /// The ID of the incident that the entry's alert opened or joined.
    pub incident: String,
}
