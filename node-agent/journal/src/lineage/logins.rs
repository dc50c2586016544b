//! Matches an attack's connections with the SSH logins that they opened.
//!
//! Any program can be an SSH client, on any port, so all outgoing connections are kept. The node at
//! the other end knows which of them were logins.

use std::net::IpAddr;

use tiercel_linux::is_private_address;
use tiercel_proto::journal_search::LoginMatch;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{Connection, JournalEntry, OutgoingConnection};

use super::Link;
use super::evidence::ip_address;
use super::gaps::Gaps;
use crate::facts::{facts, short_command};
use crate::outline::Outline;

/// Connections that are known to use SSH have the upper half of the limit to themselves.
const OUTGOING_MAX: usize = 48;
const PER_SERVER_MAX: usize = 8;

/// Whether a login is certainly the attack's, and whether a command comes after its startup.
type Rank = (bool, bool);

#[derive(Debug, Default)]
pub(super) struct Logins {
    /// The connections from the attack's other nodes.
    incoming: Vec<OutgoingConnection>,
    /// Those of them that have an exact match, which rules out every other login.
    exact: Vec<Connection>,
    pub(super) outgoing: Vec<OutgoingConnection>,
    /// The connections that opened a login on this node.
    pub(super) found: Vec<Connection>,
    /// The earliest entry among those with the best [`Rank`].
    pub(super) first_command: Option<(Rank, JournalEntry)>,
}

impl Logins {
    pub(super) fn new(incoming: &[OutgoingConnection]) -> Self {
        Self {
            incoming: incoming.to_vec(),
            ..Self::default()
        }
    }

    pub(super) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        entry.kind == Kind::Exec
            && entry.has_connection
            && !(self.incoming.is_empty() && self.outgoing.is_empty())
    }

    /// Must see all commands before [`Self::link`] sees the first.
    pub(super) fn note_exact_matches(&mut self, entry: &JournalEntry) {
        for connection in self.incoming.iter().flat_map(|source| &source.connection) {
            if connection.match_login(entry) == Some(LoginMatch::Exact)
                && !self.exact.contains(connection)
            {
                self.exact.push(connection.clone());
            }
        }
    }

    pub(super) fn note_outgoing(
        &mut self,
        entry: &JournalEntry,
        is_tracked: bool,
        gaps: &mut Gaps,
    ) {
        let connection = entry.connection.as_ref();
        let Some(connection) = connection.filter(|_| entry.kind() == Kind::Connect) else {
            return;
        };
        let known = self.outgoing.iter().flat_map(|known| &known.connection);
        if known.clone().any(|known| known == connection) {
            return;
        }

        let is_ssh = entry.target.ends_with(":22") || facts(entry).installed_name == "ssh";
        let has_room = if is_ssh {
            self.outgoing.len() < OUTGOING_MAX
        } else {
            let repeats = known.filter(|known| known.server == connection.server);
            self.outgoing.len() < OUTGOING_MAX / 2 && repeats.count() < PER_SERVER_MAX
        };
        if has_room {
            self.outgoing.push(OutgoingConnection {
                connection: Some(connection.clone()),
                is_tracked,
                is_ssh,
                command_line: short_command(entry),
            });
        } else if is_ssh || ip_address(&entry.target).is_some_and(may_be_other_node) {
            gaps.add_overflow("connections to other hosts");
        }
    }

    /// Links a command that runs in a login that the attack opened, from this node or another.
    pub(super) fn link(&mut self, entry: &JournalEntry) -> Option<Link> {
        let from_elsewhere = self.incoming.iter().map(|source| (source, true));
        let from_here = self.outgoing.iter().map(|source| (source, false));
        let matches = from_elsewhere
            .chain(from_here)
            .filter_map(|(source, may_use_nat)| {
                let connection = source.connection.as_ref()?;
                let quality = connection.match_login(entry)?;
                let is_plausible = quality == LoginMatch::Exact
                    || (may_use_nat && !self.exact.contains(connection));
                is_plausible.then_some((quality, source.is_tracked, connection))
            });
        let (quality, is_tracked, connection) =
            matches.max_by_key(|(quality, is_tracked, _)| (*quality, *is_tracked))?;

        if !self.found.contains(connection) {
            self.found.push(connection.clone());
        }
        let is_certain = quality == LoginMatch::Exact && is_tracked;
        let rank = (is_certain, !facts(entry).is_session_startup);
        if self
            .first_command
            .as_ref()
            .is_none_or(|(best, _)| rank > *best)
        {
            self.first_command = Some((rank, entry.clone()));
        }
        Some(if is_certain {
            Link::Descendant
        } else {
            let client = &connection.client;
            Link::Contact(format!("its login may be the attack's, from {client}").into())
        })
    }
}

fn may_be_other_node(address: IpAddr) -> bool {
    is_private_address(address) && !address.is_loopback()
}
