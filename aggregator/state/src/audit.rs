//! The audit log, which records the changes made by users and programs.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::UnixMillis;

/// The audit log's capacity, enough for months on a busy team. When it's full, the oldest entry for
/// the most frequent author-action pair is evicted. With plain FIFO eviction, a viewer could flush
/// out everyone else's entries by saving a view a thousand times.
const ENTRIES_MAX: usize = 1_000;

/// The maximum length of each string in an entry. Every member keeps the log in memory, and a
/// single silence can have 64 KiB of matchers.
const TEXT_BYTES_MAX: usize = 512;

/// Who requested a change. Commands without an author are proposed by the leader itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// How the author authenticated.
    pub kind: AuthorKind,
    /// The certificate, user or token name.
    pub name: Text,
}

/// How an author authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum AuthorKind {
    /// A person or program with a client certificate.
    Certificate,
    /// A logged-in user.
    User,
    /// A person or program with a bearer token.
    Token,
    /// A cluster member acting automatically.
    Member,
    Agent,
    /// A person who followed a link in a notification.
    Link,
    /// A PagerDuty user.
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

    /// Returns the username. For a token named `user/token`, this is `user`.
    pub fn username(&self) -> &str {
        self.name
            .split_once('/')
            .map_or(&*self.name, |(user, _)| user)
    }
}

impl fmt::Display for Author {
    /// Writes the name and, except for certificates, users and links, the kind of author, as in
    /// `token ci`. Names can't contain spaces, so a token can't be mistaken for a user.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            AuthorKind::Certificate | AuthorKind::User | AuthorKind::Link => {
                formatter.write_str(&self.name)
            }
            AuthorKind::Token | AuthorKind::Member | AuthorKind::Agent => {
                write!(formatter, "{} {}", self.kind.name(), self.name)
            }
            AuthorKind::PagerDuty => write!(formatter, "{} (PagerDuty)", self.name),
        }
    }
}

/// Who created a join token, and when.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creator {
    pub author: Author,
    pub at: UnixMillis,
}

/// A change recorded in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// A verb and an object type, such as `expire silence`.
    pub action: Text,
    /// ID or name of the object.
    pub object: Text,
    /// The object before the change; empty if it did not exist.
    pub before: Text,
    /// The object after the change; empty if it no longer exists.
    pub after: Text,
}

impl Change {
    /// The action recorded when an agent joins. The object is the agent's name.
    pub const JOIN_AGENT: &str = "join agent";
    /// The actions recorded when a member leaves. The object is the member's name.
    pub const REMOVE_MEMBER: &str = "remove member";
    pub const REPLACE_MEMBER: &str = "replace member";

    /// Creates a change, truncating long strings.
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
        _ => format!("{}...", tiercel_alert::truncate(&text, TEXT_BYTES_MAX)).into(),
    }
}

/// An audit log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When the change was made.
    pub at: UnixMillis,
    /// Who made the change.
    pub author: Author,
    pub change: Change,
}

impl AuditEntry {
    /// Attributes a token's entries to its user, who can create any number of token names.
    fn author_and_action(&self) -> (&str, &str) {
        (self.author.username(), &self.change.action)
    }
}

/// The most recent changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AuditLog(VecDeque<AuditEntry>);

impl AuditLog {
    pub(super) fn record(&mut self, entry: AuditEntry) {
        if self.0.len() >= ENTRIES_MAX {
            self.evict_one();
        }
        self.0.push_back(entry);
    }

    /// Removes the oldest entry for the most frequent author-action pair.
    fn evict_one(&mut self) {
        let mut counts = BTreeMap::<_, usize>::new();
        for entry in &self.0 {
            *counts.entry(entry.author_and_action()).or_default() += 1;
        }
        let most_frequent = counts
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(pair, _)| pair);

        if let Some(oldest) = self
            .0
            .iter()
            .position(|entry| Some(entry.author_and_action()) == most_frequent)
        {
            self.0.remove(oldest);
        }
    }

    /// Returns the entries, newest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &AuditEntry> {
        self.0.iter().rev()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_count_and_size_are_limited() {
        // Record one entry too many, each with a string twice the size limit.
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

        // The newest entry comes first. Its string is truncated, with 3 extra bytes for the
        // ellipsis.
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
                .any(|entry| entry.author_and_action() == ("eve", "create silence")),
            "a flood should not evict other entries"
        );
    }

    #[test]
    fn many_tokens_cannot_evict_another_users_entries() {
        let entry = |kind, name: &str| AuditEntry {
            at: UnixMillis(0),
            author: Author::new(kind, name),
            change: Change::new("create silence", "", "", ""),
        };
        let mut log = AuditLog::default();
        log.record(entry(AuthorKind::User, "ada"));
        log.record(entry(AuthorKind::User, "ada"));

        for number in 0..ENTRIES_MAX {
            log.record(entry(AuthorKind::Token, &format!("eve/{number}")));
        }
        let kept = log.iter().filter(|entry| &*entry.author.name == "ada");
        assert_eq!(kept.count(), 2);
    }
}
