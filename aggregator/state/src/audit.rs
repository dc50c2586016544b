//! The audit log: every change that a person or program made, with its author.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::UnixMillis;

/// Limit for the audit log, enough for months of a busy team. Beyond it, the most frequent pair of
/// author and action loses its oldest entry. Otherwise a viewer could remove the traces of
/// everybody else by saving a view a thousand times.
const ENTRIES_MAX: usize = 1_000;

/// Limit for each text of an entry. Every member keeps all of them in memory, and the matchers of
/// one silence can have 64 KiB.
const TEXT_BYTES_MAX: usize = 512;

/// Who requested a change. Commands without an author are proposed by the leader itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// How the author authenticated.
    pub kind: AuthorKind,
    /// Name in the certificate, of the user, or of the token.
    pub name: Text,
}

/// How an author authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum AuthorKind {
    /// A person or program with a client certificate.
    Certificate,
    /// A person who has logged in.
    User,
    /// A person or program with a bearer token.
    Token,
    /// A member of the cluster that acts by itself.
    Member,
    Agent,
    /// A person who followed a link in a notification.
    Link,
    /// A person in PagerDuty.
    #[strum(serialize = "pagerduty")]
    PagerDuty,
}

impl AuthorKind {
    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Author {
    pub fn new(kind: AuthorKind, name: impl Into<Text>) -> Self {
        Self {
            kind,
            name: name.into(),
        }
    }

    /// Returns the name of the person. For a token, which is named `user/token`, that is the user.
    pub fn person(&self) -> &str {
        self.name
            .split_once('/')
            .map_or(&*self.name, |(user, _)| user)
    }
}

impl fmt::Display for Author {
    /// Writes the name, with the kind of author unless that is a certificate or a user. Names
    /// contain no spaces, so a token cannot pass for a person.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            AuthorKind::Certificate | AuthorKind::User => formatter.write_str(&self.name),
            AuthorKind::Token | AuthorKind::Member | AuthorKind::Agent | AuthorKind::Link => {
                write!(formatter, "{} {}", self.kind.name(), self.name)
            }
            AuthorKind::PagerDuty => write!(formatter, "{} (PagerDuty)", self.name),
        }
    }
}

/// A change as the audit log describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Verb and kind of the object, such as `expire silence`.
    pub action: Text,
    /// ID or name of the object.
    pub object: Text,
    /// The object before the change; empty if it did not exist.
    pub before: Text,
    /// The object after the change; empty if it no longer exists.
    pub after: Text,
}

impl Change {
    /// The action of an agent that joins. The object is the agent's name.
    pub const JOIN_AGENT: &str = "join agent";

    /// Describes a change. Long texts are truncated.
    pub fn new(
        action: &str,
        object: impl fmt::Display,
        before: impl fmt::Display,
        after: impl fmt::Display,
    ) -> Self {
        Self {
            action: action.into(),
            object: truncated(&object),
            before: truncated(&before),
            after: truncated(&after),
        }
    }
}

fn truncated(text: &dyn fmt::Display) -> Text {
    let text = text.to_string();
    match text.len() {
        0..=TEXT_BYTES_MAX => text.into(),
        _ => format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]).into(),
    }
}

/// One entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Time of the change.
    pub at: UnixMillis,
    /// Author of the change.
    pub author: Author,
    pub change: Change,
}

impl AuditEntry {
    fn kind(&self) -> (&str, &str) {
        (&self.author.name, &self.change.action)
    }
}

/// The latest changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AuditLog(VecDeque<AuditEntry>);

impl AuditLog {
    pub(super) fn record(&mut self, entry: AuditEntry) {
        if self.0.len() >= ENTRIES_MAX {
            self.evict_one();
        }
        self.0.push_back(entry);
    }

    /// Removes the oldest entry of the most frequent pair of author and action.
    fn evict_one(&mut self) {
        let mut counts = BTreeMap::<_, usize>::new();
        for entry in &self.0 {
            *counts.entry(entry.kind()).or_default() += 1;
        }
        let most_frequent = counts
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(kind, _)| kind);

        if let Some(oldest) = self
            .0
            .iter()
            .position(|entry| Some(entry.kind()) == most_frequent)
        {
            self.0.remove(oldest);
        }
    }

    /// Returns the entries, the latest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &AuditEntry> {
        self.0.iter().rev()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_and_size_of_entries_are_limited() {
        // Record one entry too many, each with a text of twice the allowed size.
        let mut log = AuditLog::default();
        for number in 0..=ENTRIES_MAX {
            let change = Change::new("create silence", number, "", "é".repeat(TEXT_BYTES_MAX));
            log.record(AuditEntry {
                at: UnixMillis(0),
                author: Author::new(AuthorKind::Token, "ci"),
                change,
            });
        }
        assert_eq!(log.iter().count(), ENTRIES_MAX);

        // The newest entry comes first, and its object is the last number, `ENTRIES_MAX`. Its text
        // is cut, and the mark for the cut takes 3 bytes.
        let latest = log.iter().next().unwrap();
        assert_eq!(
            (&*latest.change.object, latest.change.after.len()),
            ("1000", TEXT_BYTES_MAX + 3)
        );
        assert_eq!(latest.author.to_string(), "token ci");

        // A user cannot push an action out of the log by repeating another action.
        let entry = |name: &str, action: &str| AuditEntry {
            at: UnixMillis(0),
            author: Author::new(AuthorKind::User, name),
            change: Change::new(action, "", "", ""),
        };
        log.record(entry("eve", "create silence"));
        (0..ENTRIES_MAX).for_each(|_| log.record(entry("eve", "save view")));
        assert!(
            log.iter()
                .any(|entry| entry.kind() == ("eve", "create silence")),
            "a flood removes no other entries"
        );
    }
}
