//! Search terms and entry IDs. Agents match terms against their journals, and aggregators match
//! them against stored incident activity.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use tiercel_alert::split_at_boundary;

use crate::journal::is_sha256;
use crate::v1::journal_entry::Kind;
use crate::v1::{Connection, EntryId, JournalEntry};

/// How far a journal excerpt extends on each side of its entry.
pub const EXCERPT_MINUTES: u64 = 30;

/// The tolerated clock difference between two hosts that recorded the same addresses and ports.
pub const EXACT_SKEW_MILLIS_MAX: u64 = 300_000;

/// The tolerated difference if the hosts recorded different addresses or ports, as they do with
/// NAT. The time is then the main evidence.
const POSSIBLE_SKEW_MILLIS_MAX: u64 = 5_000;

/// A hash, domain, address or arbitrary string to search for.
#[derive(Debug)]
pub struct Needle {
    /// The term as given, plus its canonical form if it's a hash, domain or IP address. The journal
    /// records the canonical form, such as a lowercase hash.
    forms: Vec<String>,
    /// Whether to match whole words only, so that `192.0.2.1` doesn't match `192.0.2.17`.
    whole_word: bool,
}

impl Needle {
    /// Compiles a search term.
    pub fn new(text: &str) -> Self {
        let address = text.parse::<IpAddr>().ok();
        let whole_word = is_domain(text) || is_sha256(text) || address.is_some();

        let canonical = address.map_or_else(|| text.to_lowercase(), |address| address.to_string());
        let mut forms = vec![text.to_owned()];
        if whole_word && canonical != text {
            forms.push(canonical);
        }
        Self { forms, whole_word }
    }

    /// Returns the spellings of the term. Every match contains one of them.
    pub fn forms(&self) -> &[String] {
        &self.forms
    }

    /// Returns whether `text` contains the term.
    pub fn matches(&self, text: &str) -> bool {
        self.forms.iter().any(|form| {
            text.match_indices(form.as_str()).any(|(start, _)| {
                let (before, rest) = split_at_boundary(text, start);
                let (_, after) = split_at_boundary(rest, form.len());
                let after = after.strip_prefix('.').unwrap_or(after);

                // Allow a preceding dot, so that subdomains match.
                !self.whole_word
                    || !(before.ends_with(is_word_char) || after.starts_with(is_word_char))
            })
        })
    }

    /// Returns whether any of an entry's searchable fields contains the term.
    pub fn matches_entry(&self, entry: &JournalEntry) -> bool {
        let fields = entry.searchable_fields();
        entry.id().is_some() && fields.iter().any(|text| self.matches(text))
    }
}

/// A top-level domain starts with a letter, so a versioned name such as `pad-1.0` isn't a domain.
fn is_domain(text: &str) -> bool {
    let (_, last_label) = text.rsplit_once('.').unwrap_or_default();
    last_label.starts_with(|ch: char| ch.is_ascii_alphabetic())
        && !text.starts_with('.')
        && text.chars().all(|ch| is_word_char(ch) || ch == '.')
}

fn is_word_char(ch: char) -> bool {
    ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_')
}

/// How well a login matches an outgoing SSH connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoginMatch {
    /// The time matches, and so does either the server or the client port.
    Possible,
    /// Both addresses, both ports and the time match.
    Exact,
}

impl Connection {
    /// Creates a connection. IPv4-mapped addresses are converted, so that both ends record the same
    /// text.
    pub fn new(client: SocketAddr, server: SocketAddr, opened_unix_millis: u64) -> Self {
        let format =
            |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port()).to_string();
        Self {
            client: format(client),
            server: format(server),
            opened_unix_millis,
        }
    }

    /// Parses a search term of the form `CLIENT->SERVER@UNIX_MILLIS`.
    pub fn parse(text: &str) -> Option<Self> {
        let (client, rest) = text.split_once("->")?;
        let (server, time) = rest.split_once('@')?;
        Some(Self::new(
            client.parse().ok()?,
            server.parse().ok()?,
            time.parse().ok()?,
        ))
    }

    /// Compares this outgoing connection to the login that `entry` belongs to.
    pub fn match_login(&self, entry: &JournalEntry) -> Option<LoginMatch> {
        let login = entry.login_connection()?;
        let skew = self.opened_unix_millis.abs_diff(login.opened_unix_millis);
        if self.client == login.client && self.server == login.server {
            return (skew <= EXACT_SKEW_MILLIS_MAX).then_some(LoginMatch::Exact);
        }

        let has_same_port = self.client.rsplit(':').next() == login.client.rsplit(':').next();
        let is_similar = self.server == login.server || has_same_port;
        (is_similar && skew <= POSSIBLE_SKEW_MILLIS_MAX).then_some(LoginMatch::Possible)
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}->{}@{}",
            self.client, self.server, self.opened_unix_millis
        )
    }
}

impl EntryId {
    /// Parses an ID of the form `UNIX_MICROS-PID`.
    pub fn parse(text: &str) -> Option<Self> {
        let (time, pid) = text.split_once('-')?;
        Some(Self {
            time_unix_micros: time.parse().ok()?,
            pid: pid.parse().ok()?,
        })
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.time_unix_micros, self.pid)
    }
}

impl JournalEntry {
    /// Returns the entry's ID. Exits, uploads, gaps and lineage records have none, because they
    /// aren't listed as commands.
    pub fn id(&self) -> Option<EntryId> {
        let has_command = !matches!(
            self.kind(),
            Kind::Gap | Kind::Eviction | Kind::Exit | Kind::Upload | Kind::Lineage
        );
        has_command.then_some(EntryId {
            time_unix_micros: self.time_unix_micros,
            pid: self.pid,
        })
    }

    /// Returns the connection of the SSH login that ran this command.
    pub fn login_connection(&self) -> Option<&Connection> {
        self.connection
            .as_ref()
            .filter(|_| self.kind() == Kind::Exec)
    }

    /// Returns the connection that this entry records, if it goes to port 22 or was made by `ssh`.
    pub fn outgoing_ssh_connection(&self) -> Option<&Connection> {
        let is_ssh = self.target.ends_with(":22") || self.command_line.starts_with("ssh ");
        self.connection
            .as_ref()
            .filter(|_| is_ssh && self.kind() == Kind::Connect)
    }
}
