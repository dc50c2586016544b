//! Types for response actions, such as killing a process, shared by agents and the cluster.
//!
//! An agent reports the outcome of each requested action in a [`Record`]. The record is attached to
//! an alert ([`v1::Alert::response`]), so it is spooled, acked and deduplicated along with that
//! alert. The alert's text is a human-readable description of the record and is never parsed. Local
//! outputs, the history and archives get the alert; the incident log gets the structured record.

use std::fmt;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use tiercel_alert::{FieldValue, Text};

use crate::journal::truncate_with_ellipsis;
use crate::v1::{self, response_record};

/// Size limits for a record's strings. The limits are needed because every cluster member keeps
/// records in memory.
const NAME_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 600;

/// A required protobuf value is unset, or comes from a later release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("missing or unknown {0}")]
pub struct UnknownValue(&'static str);

/// Defines the validated form of a protobuf enum, without the `Unspecified` variant. The enum
/// converts to and from both its wire number and the name used in configuration files and metrics.
macro_rules! wire_enum {
    ($(#[$doc:meta])* $name:ident: $wire:ident { $($(#[$variant_doc:meta])* $variant:ident,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[derive(Display, EnumString, IntoStaticStr, VariantNames)]
        #[strum(serialize_all = "snake_case")]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            pub const NAMES: &[&str] = Self::VARIANTS;

            pub fn name(self) -> &'static str {
                self.into()
            }
        }

        impl From<$name> for i32 {
            fn from(value: $name) -> Self {
                match value {
                    $($name::$variant => v1::$wire::$variant.into(),)+
                }
            }
        }

        impl TryFrom<i32> for $name {
            type Error = UnknownValue;

            fn try_from(number: i32) -> Result<Self, UnknownValue> {
                match v1::$wire::try_from(number) {
                    $(Ok(v1::$wire::$variant) => Ok(Self::$variant),)+
                    Ok(v1::$wire::Unspecified) | Err(_) => Err(UnknownValue(stringify!($wire))),
                }
            }
        }
    };
}

wire_enum! {
    /// A response action. Policies run actions in the order listed here.
    Action: ResponseAction {
        /// Saves a process's executable and metadata to a directory on the node.
        Collect,
        /// Drops a cgroup's network traffic.
        Isolate,
        /// Freezes a cgroup.
        Pause,
        Kill,
    }
}

wire_enum! {
    /// What an action applies to.
    Target: ResponseTarget {
        /// The process and its descendants.
        Process,
        /// A login's sessions and all of their descendants.
        Login,
        Container,
        /// The processes that a user chose from an incident's lists. Not available to policies.
        Lineage,
    }
}

wire_enum! {
    /// The outcome of a request.
    Outcome: ResponseOutcome {
        /// The action was taken, and its effect was verified.
        Applied,
        /// All checks passed, but this was a dry run.
        WouldApply,
        /// The target no longer exists.
        Gone,
        Rejected,
        /// The kernel doesn't support the action, or the agent has insufficient privileges.
        Unsupported,
        Failed,
        /// A user lifted the pause or isolation through the cluster.
        Undone,
        /// The pause or isolation ended for any other reason. The record's requester is the one
        /// who started it.
        Expired,
        /// The action was taken, but something survived or can start again.
        Incomplete,
    }
}

impl Action {
    /// Returns whether the action lasts until it is undone or expires.
    pub fn is_reversible(self) -> bool {
        matches!(self, Self::Isolate | Self::Pause)
    }

    pub fn supports_target(self, target: Target) -> bool {
        match self {
            Self::Collect => target == Target::Process,
            Self::Isolate => target == Target::Container,
            Self::Pause => matches!(target, Target::Login | Target::Container),
            Self::Kill => true,
        }
    }

    fn past_tense(self) -> &'static str {
        match self {
            Self::Collect => "collected",
            Self::Isolate => "isolated",
            Self::Pause => "paused",
            Self::Kill => "killed",
        }
    }
}

impl Outcome {
    /// Returns whether anything changed on the node.
    pub fn has_effect(self) -> bool {
        matches!(
            self,
            Self::Applied | Self::Incomplete | Self::Undone | Self::Expired
        )
    }
}

/// Who requested an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requester {
    /// A policy on the node, triggered by an alert from `rule`.
    Policy { rule: String },
    User {
        author: String,
        /// The reason that the user gave.
        note: String,
        /// The ID of the incident that the user acted on.
        incident: String,
    },
}

impl fmt::Display for Requester {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy { rule } => write!(formatter, "the policy for {rule}"),
            Self::User { author, .. } => formatter.write_str(author),
        }
    }
}

impl From<v1::Requester> for Requester {
    fn from(user: v1::Requester) -> Self {
        Self::User {
            author: user.author,
            note: user.note,
            incident: user.incident,
        }
    }
}

/// The outcome of one requested action, as reported by the agent. Strings that don't apply are
/// empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The request ID. Undo and expiry records reuse the ID of the original action.
    pub id: String,
    pub action: Action,
    pub outcome: Outcome,
    /// A description of the target, such as `container shop`.
    pub target: String,
    /// Why no action was taken, or additional details about the action.
    pub detail: String,
    pub requester: Requester,
    /// The number of requests that this record represents. The agent coalesces repeated outcomes
    /// into one record.
    pub count: u64,
}

impl Record {
    /// Creates a record for a request. The outcome is `Rejected` until the caller changes it.
    pub fn new(id: String, action: Action, requester: Requester) -> Self {
        Self {
            id,
            action,
            outcome: Outcome::Rejected,
            target: String::new(),
            detail: String::new(),
            requester,
            count: 1,
        }
    }

    /// Truncates all strings to their size limits.
    pub fn truncate(&mut self) {
        truncate_with_ellipsis(&mut self.id, NAME_BYTES_MAX);
        truncate_with_ellipsis(&mut self.target, TEXT_BYTES_MAX);
        truncate_with_ellipsis(&mut self.detail, TEXT_BYTES_MAX);

        match &mut self.requester {
            Requester::Policy { rule } => truncate_with_ellipsis(rule, NAME_BYTES_MAX),
            Requester::User {
                author,
                note,
                incident,
            } => {
                truncate_with_ellipsis(author, NAME_BYTES_MAX);
                truncate_with_ellipsis(note, TEXT_BYTES_MAX);
                truncate_with_ellipsis(incident, NAME_BYTES_MAX);
            }
        }
    }

    /// Returns the total size of the record's strings in bytes.
    pub fn text_bytes(&self) -> usize {
        self.string_fields()
            .iter()
            .map(|(_, text)| text.len())
            .sum()
    }

    /// Returns the output fields of the alert that describes the record.
    pub fn fields(&self) -> Vec<(Text, FieldValue)> {
        let is_about_requester = |name: &str| matches!(name, "response.author" | "response.note");
        let fields = self
            .string_fields()
            .into_iter()
            .filter(|(name, _)| self.outcome != Outcome::Expired || !is_about_requester(name))
            .filter(|(_, text)| !text.is_empty());
        let fields = fields.map(|(name, text)| (name.into(), FieldValue::Text(text.into())));
        let count = ("response.count".into(), FieldValue::Unsigned(self.count));
        fields.chain([count]).collect()
    }

    fn string_fields(&self) -> Vec<(&'static str, &str)> {
        let mut fields = vec![
            ("response.action", self.action.name()),
            ("response.detail", &self.detail),
            ("response.id", &self.id),
            ("response.result", self.outcome.name()),
            ("response.target", &self.target),
        ];
        match &self.requester {
            Requester::Policy { rule } => fields.push(("response.rule", rule)),
            Requester::User {
                author,
                note,
                incident,
            } => {
                fields.push(("response.author", author));
                fields.push(("response.incident", incident));
                fields.push(("response.note", note));
            }
        }
        fields
    }

    /// Describes what happened, such as `killed container shop`. Doesn't include the requester.
    pub fn describe(&self) -> String {
        let Self { action, target, .. } = self;
        let mut text = match self.outcome {
            Outcome::Applied => format!("{} {target}", action.past_tense()),
            Outcome::Incomplete => {
                format!("tried to {action} {target}, but could not confirm that it has stopped")
            }
            Outcome::WouldApply => format!("would {action} {target}"),
            Outcome::Gone => format!("did not {action} {target} because it no longer exists"),
            Outcome::Rejected => format!("refused to {action} {target}"),
            Outcome::Unsupported => format!("cannot {action} {target}"),
            Outcome::Failed => format!("failed to {action} {target}"),
            Outcome::Undone | Outcome::Expired => {
                format!("{target} is no longer {}", action.past_tense())
            }
        };

        if !self.detail.is_empty() {
            text += &format!(": {}", self.detail);
        }
        if self.count > 1 {
            text += &format!(" ({} times)", self.count);
        }
        text
    }
}

impl From<Record> for v1::ResponseRecord {
    fn from(mut record: Record) -> Self {
        record.truncate();
        let requester = match record.requester {
            Requester::Policy { rule } => response_record::Requester::PolicyRule(rule),
            Requester::User {
                author,
                note,
                incident,
            } => response_record::Requester::User(v1::Requester {
                author,
                note,
                incident,
            }),
        };

        Self {
            id: record.id,
            action: record.action.into(),
            outcome: record.outcome.into(),
            target_description: record.target,
            detail: record.detail,
            requester: Some(requester),
            count: record.count,
        }
    }
}

impl TryFrom<v1::ResponseRecord> for Record {
    type Error = UnknownValue;

    /// Validates a received record and truncates its strings.
    fn try_from(message: v1::ResponseRecord) -> Result<Self, UnknownValue> {
        let requester = match message.requester.ok_or(UnknownValue("requester"))? {
            response_record::Requester::PolicyRule(rule) => Requester::Policy { rule },
            response_record::Requester::User(user) => user.into(),
        };

        let mut record = Self {
            id: message.id,
            action: message.action.try_into()?,
            outcome: message.outcome.try_into()?,
            target: message.target_description,
            detail: message.detail,
            requester,
            count: message.count,
        };
        record.truncate();
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        let rule = "Miner".to_owned();
        Record {
            outcome: Outcome::WouldApply,
            target: "container shop".to_owned(),
            detail: "the policy is in dry-run mode".to_owned(),
            count: 3,
            ..Record::new("a1".to_owned(), Action::Kill, Requester::Policy { rule })
        }
    }

    #[test]
    fn record_round_trips() {
        assert_eq!(
            record().describe(),
            "would kill container shop: the policy is in dry-run mode (3 times)"
        );

        let requester = Requester::User {
            author: "ada".to_owned(),
            note: "mines coins".to_owned(),
            incident: "7".to_owned(),
        };
        let manual = Record {
            requester,
            ..record()
        };
        for record in [record(), manual] {
            let message = v1::ResponseRecord::from(record.clone());
            assert_eq!(Record::try_from(message), Ok(record));
        }
    }

    #[test]
    fn received_record_is_validated_and_bounded() {
        let parse = |change: fn(&mut v1::ResponseRecord)| {
            let mut message = record().into();
            change(&mut message);
            Record::try_from(message)
        };

        assert_eq!(
            parse(|message| message.action = 0),
            Err(UnknownValue("ResponseAction"))
        );
        assert_eq!(
            parse(|message| message.outcome = 99),
            Err(UnknownValue("ResponseOutcome"))
        );
        assert_eq!(
            parse(|message| message.requester = None),
            Err(UnknownValue("requester"))
        );

        let long = parse(|message| message.detail = "x".repeat(1 << 20)).unwrap();
        assert_eq!(long.detail, "x".repeat(TEXT_BYTES_MAX) + "…");
    }
}
