//! Alerts: rule matches with Falco-compatible output fields.
//!
//! Agents, aggregators and the CLI share these types. Start with [`Alert`], [`Priority`] and
//! [`FieldValue`] in this file. `json.rs` reads and writes alerts in Falco's JSON format, and a
//! [`Redactor`] masks the secrets in an alert.
//!
//! Most other modules decide which alerts belong together. [`Alert::identity`] computes the
//! [`Origin`] shared by all alerts in an incident and the [`Fingerprint`] shared by all alerts in a
//! finding.
//!
//! This crate must not perform I/O or read the clock. The only workspace crates that it may depend
//! on are `tiercel-linux` and `tiercel-panic`.

mod activity;
mod cluster;
mod field_name;
mod fingerprint;
mod hash_input;
mod internal_rule;
mod json;
pub mod lenient_json;
mod normalize;
mod origin;
mod redaction;
mod resource;
mod tactics;
mod text;
mod token_bucket;

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use cluster::{CLUSTER_FIELD, split_cluster, with_cluster};
pub use fingerprint::{Fingerprint, Identity, IncidentGroupKey, RepeatKey, SpreadKey};
pub use internal_rule::{InternalRule, InternalRuleSpec, RaisedBy};
pub use json::{AlertParseError, FalcoDocument, JsonKeys, LIST_DEPTH_MAX};
pub use origin::{
    CLOUD_ID_FIELDS, CLOUD_USER_FIELDS, KUBERNETES_USER_BYTES_MAX, Origin, OriginKey, OriginKind,
    SharedSession,
};
pub use redaction::{MASK, Redactor, SecretPattern};
pub use tactics::Tactics;
pub use text::{split_at_boundary, truncate};
pub use token_bucket::TokenBucket;

/// Replaces content that caused a panic.
pub const OMITTED_CONTENT: &str = "(omitted because of an internal error in Tiercel)";

/// A string shared between the process table, events and alerts.
pub type Text = Arc<str>;

/// Nanoseconds since the Unix epoch (UTC).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

/// One process in an alert's ancestry.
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
    /// The `proc.tree` field. Only set for the process that triggered the alert.
    pub tree: Option<Text>,
}

impl ProcessSummary {
    /// Returns whether both summaries describe the same process. Start times may differ by up to a
    /// second because the host clock can be adjusted. The tolerance is safe because the kernel
    /// doesn't reuse PIDs that quickly.
    pub fn is_same_process(&self, other: &Self) -> bool {
        self.pid == other.pid && self.started_near(other.started_at)
    }

    /// Returns whether the process started within a second of `time`.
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

/// The error returned when a number isn't a valid [`Priority`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid priority {0}, expected 0 to 7")]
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

    /// Returns the name used in outputs.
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

    /// Strips the leading timestamp and this priority's name from an output line.
    pub fn strip_output_prefix(self, output: &str) -> &str {
        let mut suffixes = output
            .match_indices(':')
            .filter_map(|(at, _)| output.get(at..));
        suffixes
            .find_map(|rest| {
                rest.strip_prefix(": ")?
                    .strip_prefix(self.name())?
                    .strip_prefix(' ')
            })
            .unwrap_or(output)
    }

    /// Returns whether this priority is at least as severe as `other`.
    pub fn is_at_least(self, other: Self) -> bool {
        self <= other
    }

    /// Returns whether this priority is more severe than `other`.
    pub fn is_above(self, other: Self) -> bool {
        self < other
    }

    /// Returns the more severe of the two priorities.
    #[must_use]
    pub fn most_severe(self, other: Self) -> Self {
        self.min(other)
    }

    /// Returns the syslog severity.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns the priority for a syslog severity.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

/// A value in `output_fields`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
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
    /// The output fields, sorted by key.
    pub fields: Vec<(Text, FieldValue)>,
    /// The rule's tags, sorted and deduplicated.
    pub tags: Arc<[Text]>,
    /// The process that caused the event, followed by its ancestors, parent first. Not included in
    /// Falco's formats. Empty for non-syscall sources.
    pub processes: Vec<ProcessSummary>,
}

impl Alert {
    /// Returns the alert without anything that describes its event. This is what gets sent if
    /// processing the full alert panics.
    #[must_use]
    pub fn minimal(&self) -> Self {
        Self {
            output: format!("{} {OMITTED_CONTENT}", self.rule).into(),
            fields: Vec::new(),
            processes: Vec::new(),
            ..self.clone()
        }
    }

    /// Adds an output field, unless the alert already has a field with this name.
    pub fn add_field(&mut self, name: &str, value: FieldValue) {
        let position = self.fields.binary_search_by(|(key, _)| (**key).cmp(name));
        if let Err(index) = position {
            self.fields.insert(index, (name.into(), value));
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

    /// Returns whether a boolean output field is present and true.
    pub fn is_true(&self, name: &str) -> bool {
        self.field(name) == Some(&FieldValue::Bool(true))
    }
}

impl FieldValue {
    /// Returns the strings that conditions compare against: one for a scalar, one per item for a
    /// list, and none for a missing value.
    pub fn to_strings(&self) -> Vec<Cow<'_, str>> {
        match self {
            Self::Missing => Vec::new(),
            Self::Bool(value) => vec![value.to_string().into()],
            Self::Signed(value) => vec![value.to_string().into()],
            Self::Unsigned(value) => vec![value.to_string().into()],
            Self::Float(value) => vec![value.to_string().into()],
            Self::Text(text) => vec![Cow::Borrowed(text)],
            Self::List(items) => items.iter().flat_map(Self::to_strings).collect(),
        }
    }
}

impl std::fmt::Display for FieldValue {
    /// Formats the value as it appears in an output line.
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
