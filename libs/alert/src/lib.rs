//! Alerts: the result of a match, with the fields of Falco's outputs.
//!
//! Agents, aggregators and the CLI share these types. Start with [`Alert`], [`Priority`] and
//! [`FieldValue`] in this file; `json.rs` reads and writes an alert in the JSON format of Falco.
//!
//! The rest of the crate decides which alerts belong together. [`Alert::identity`] computes the
//! [`Origin`] that all alerts of an incident share, and the [`Fingerprint`] that all alerts of a
//! finding share. A [`Redactor`] masks the secrets in an alert.

mod activity;
mod field_name;
mod fingerprint;
mod json;
pub mod lenient_json;
mod normalise;
mod origin;
mod parts;
mod redaction;
mod resource;
mod tactics;
mod token_bucket;

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use fingerprint::{Fingerprint, Identity, IncidentGroupKey, SpreadKey};
pub use json::{AlertParseError, JsonKeys, LIST_DEPTH_MAX};
pub use origin::{Origin, OriginKey, OriginKind};
pub use redaction::{MASK, Redactor, SecretPattern};
pub use tactics::Tactics;
pub use token_bucket::TokenBucket;

/// Text shared between the process table, events and alerts.
pub type Text = Arc<str>;

/// Nanoseconds since the Unix epoch (UTC).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

/// What an alert contains about a process, to show who started it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessSummary {
    /// PID on the host.
    pub pid: u32,
    /// Start time; zero if unknown.
    pub started_at: Timestamp,
    /// Path of the executable.
    pub exe_path: Text,
    /// Name and arguments.
    pub command_line: Text,
    /// Name of the effective user.
    pub user: Text,
    /// The field `proc.tree`. It is set only for the process that has caused the alert.
    pub tree: Option<Text>,
}

impl ProcessSummary {
    /// Returns whether both are the same process. The start times may differ by up to a second,
    /// because they depend on the clock of the host, which can be adjusted. That tolerance is safe:
    /// the kernel does not reuse a PID so quickly.
    pub fn is_same(&self, other: &Self) -> bool {
        self.pid == other.pid && self.started_near(other.started_at)
    }

    /// Returns whether this can be the start time of the process.
    pub fn started_near(&self, time: Timestamp) -> bool {
        self.started_at.0.abs_diff(time.0) < 1_000_000_000
    }
}

/// Falco's priorities. The number is the syslog severity; 0 is the most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum Priority {
    Emergency = 0,
    Alert = 1,
    Critical = 2,
    Error = 3,
    Warning = 4,
    Notice = 5,
    Informational = 6,
    Debug = 7,
}

/// A number that is not a [`Priority`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("priority {0} is not 0 to 7")]
pub struct PriorityOutOfRange(u8);

impl TryFrom<u8> for Priority {
    type Error = PriorityOutOfRange;

    fn try_from(number: u8) -> Result<Self, PriorityOutOfRange> {
        Self::from_number(number).ok_or(PriorityOutOfRange(number))
    }
}

impl From<Priority> for u8 {
    fn from(priority: Priority) -> Self {
        priority.number()
    }
}

impl Priority {
    /// All priorities, most severe first.
    pub const ALL: [Self; 8] = [
        Self::Emergency,
        Self::Alert,
        Self::Critical,
        Self::Error,
        Self::Warning,
        Self::Notice,
        Self::Informational,
        Self::Debug,
    ];

    /// Returns the name in outputs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Emergency => "Emergency",
            Self::Alert => "Alert",
            Self::Critical => "Critical",
            Self::Error => "Error",
            Self::Warning => "Warning",
            Self::Notice => "Notice",
            Self::Informational => "Informational",
            Self::Debug => "Debug",
        }
    }

    /// Returns the priority with this name, ignoring case. `INFO` is an alias of `INFORMATIONAL`.
    pub fn from_name(name: &str) -> Option<Self> {
        if name.eq_ignore_ascii_case("info") {
            return Some(Self::Informational);
        }
        Self::ALL
            .into_iter()
            .find(|priority| priority.name().eq_ignore_ascii_case(name))
    }

    /// Returns an output of this priority without the time and the priority at its beginning.
    pub fn message_of(self, output: &str) -> &str {
        let mut rests = output.match_indices(':').map(|(at, _)| &output[at..]);
        rests
            .find_map(|rest| {
                rest.strip_prefix(": ")?
                    .strip_prefix(self.name())?
                    .strip_prefix(' ')
            })
            .unwrap_or(output)
    }

    /// Returns whether this priority is as severe as `other`, or more severe.
    pub fn is_at_least(self, other: Self) -> bool {
        self <= other
    }

    /// Returns whether this priority is more severe than `other`.
    pub fn is_above(self, other: Self) -> bool {
        self < other
    }

    /// Returns the more severe of both priorities.
    #[must_use]
    pub fn most_severe(self, other: Self) -> Self {
        self.min(other)
    }

    /// Returns the syslog severity.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns the priority of a syslog severity.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

/// A value of `output_fields`.
#[derive(Debug, Clone, PartialEq)]
pub enum FieldValue {
    /// The event does not have the field; `null` in JSON, `<NA>` in text.
    Missing,
    /// A boolean.
    Bool(bool),
    /// A signed number.
    Signed(i64),
    /// An unsigned number.
    Unsigned(u64),
    /// A floating-point number.
    Float(f64),
    Text(Text),
    List(Vec<FieldValue>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Alert {
    pub time: Timestamp,
    pub rule: Text,
    pub priority: Priority,
    /// Event source: `syscall`, `k8s_audit`, `internal`, ...
    pub source: Text,
    pub hostname: Text,
    /// The complete line as Falco prints it: time, priority and message.
    pub output: Text,
    /// The fields of the output, sorted by key.
    pub fields: Vec<(Text, FieldValue)>,
    /// Tags of the rule, sorted and without duplicates.
    pub tags: Arc<[Text]>,
    /// The process that caused the event, and the ones that started it, parent first. Falco's
    /// formats do not contain them; empty for other sources than system calls.
    pub processes: Vec<ProcessSummary>,
}

impl Alert {
    /// Adds an output field, unless the alert already has a field with this name.
    pub fn add_field(&mut self, name: &str, value: FieldValue) {
        let found = self.fields.binary_search_by(|(key, _)| (**key).cmp(name));
        if let Err(place) = found {
            self.fields.insert(place, (name.into(), value));
        }
    }

    /// Returns the value of an output field; `None` if the output does not contain it.
    pub fn field(&self, name: &str) -> Option<&FieldValue> {
        let index = self
            .fields
            .binary_search_by(|(key, _)| (**key).cmp(name))
            .ok()?;
        Some(&self.fields[index].1)
    }
}

impl FieldValue {
    /// Returns the value as text as conditions compare it, or all items of a list; nothing for a
    /// missing value.
    pub fn texts(&self) -> Vec<Cow<'_, str>> {
        match self {
            Self::Missing => Vec::new(),
            Self::Bool(value) => vec![value.to_string().into()],
            Self::Signed(value) => vec![value.to_string().into()],
            Self::Unsigned(value) => vec![value.to_string().into()],
            Self::Float(value) => vec![value.to_string().into()],
            Self::Text(text) => vec![Cow::Borrowed(text)],
            Self::List(items) => items.iter().flat_map(Self::texts).collect(),
        }
    }
}

impl std::fmt::Display for FieldValue {
    /// Writes the value as in the text of an output.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Missing => f.write_str("<NA>"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Signed(value) => write!(f, "{value}"),
            Self::Unsigned(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value:.1}"),
            Self::Text(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str("(")?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if index > 0 { "," } else { "" })?;
                }
                f.write_str(")")
            }
        }
    }
}
