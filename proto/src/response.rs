//! What agents and the cluster share about response: the actions, their targets, and their records.
//!
//! A [`Record`] is attached to an alert that describes it ([`v1::Alert::response`]), so it is
//! spooled, acked and deduplicated like any alert. Local outputs, the history and archives get the
//! description; the incident log gets the record. Nothing ever parses the description.

use std::fmt;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use tiercel_alert::{FieldValue, Text};

use crate::journal::shorten;
use crate::v1::{self, response_record};

/// Limits for the texts of a record, which every member keeps in memory.
const NAME_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 600;

/// A required protobuf value is unset, or comes from a later release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("missing or unknown {0}")]
pub struct UnknownValue(&'static str);

/// Defines the validated form of a protobuf enum, which has no `Unspecified` variant. It converts
/// to and from the number on the wire, and the name in configuration files and metrics.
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
    /// The actions, in the order in which a policy takes them.
    Action: ResponseAction {
        /// Copies the program of a process, and facts about it, to a directory of the node.
        Collect,
        /// Drops the packets of a cgroup.
        Isolate,
        /// Freezes a cgroup.
        Pause,
        Kill,
    }
}

wire_enum! {
    /// What an action hits, given the process that has alerted or that a person has chosen.
    Target: ResponseTarget {
        /// The process and its descendants.
        Process,
        /// All processes with the same login as their origin.
        Login,
        Container,
    }
}

wire_enum! {
    /// How a request has ended.
    Outcome: ResponseOutcome {
        Applied,
        /// All checks have passed, but this was a dry run.
        WouldApply,
        /// The target no longer exists.
        Gone,
        Rejected,
        /// The kernel or the privileges of the agent do not permit the action.
        Unsupported,
        Failed,
        Undone,
        Expired,
    }
}

impl Action {
    /// Returns whether the action lasts until it is undone or expires.
    pub fn is_reversible(self) -> bool {
        matches!(self, Self::Isolate | Self::Pause)
    }

    pub fn can_hit(self, target: Target) -> bool {
        match self {
            Self::Collect => target == Target::Process,
            Self::Isolate | Self::Pause => target != Target::Process,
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
    /// Returns whether something has changed on the node.
    pub fn has_effect(self) -> bool {
        matches!(self, Self::Applied | Self::Undone | Self::Expired)
    }
}

/// Who asked for an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requester {
    /// A policy on the node, triggered by an alert from `rule`.
    Policy { rule: String },
    User {
        author: String,
        /// The reason that the person gave.
        note: String,
        /// The ID of the incident that the person acted on.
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

/// One decision of a node. Texts that do not apply are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The ID of the request. The record of an undo or an expiry has the ID of its action.
    pub id: String,
    pub action: Action,
    pub outcome: Outcome,
    /// What was to be hit, such as `container shop`.
    pub target: String,
    /// Why nothing was done, or further facts about what was done.
    pub detail: String,
    pub requester: Requester,
    /// The number of decisions that the record stands for. The agent combines repetitions of a
    /// decision into one record.
    pub count: u64,
}

impl Record {
    /// Begins the record of a request. It counts as rejected until another outcome is set.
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

    /// Cuts all texts to their limits.
    pub fn shorten(&mut self) {
        shorten(&mut self.id, NAME_BYTES_MAX);
        shorten(&mut self.target, TEXT_BYTES_MAX);
        shorten(&mut self.detail, TEXT_BYTES_MAX);

        match &mut self.requester {
            Requester::Policy { rule } => shorten(rule, NAME_BYTES_MAX),
            Requester::User {
                author,
                note,
                incident,
            } => {
                shorten(author, NAME_BYTES_MAX);
                shorten(note, TEXT_BYTES_MAX);
                shorten(incident, NAME_BYTES_MAX);
            }
        }
    }

    /// Returns the number of bytes in all texts.
    pub fn text_bytes(&self) -> usize {
        self.texts().iter().map(|(_, text)| text.len()).sum()
    }

    /// Returns the output fields of the alert that describes the record.
    pub fn fields(&self) -> Vec<(Text, FieldValue)> {
        let texts = self
            .texts()
            .into_iter()
            .filter(|(_, text)| !text.is_empty());
        let texts = texts.map(|(name, text)| (name.into(), FieldValue::Text(text.into())));
        let count = ("response.count".into(), FieldValue::Unsigned(self.count));
        texts.chain([count]).collect()
    }

    fn texts(&self) -> Vec<(&'static str, &str)> {
        let mut texts = vec![
            ("response.action", self.action.name()),
            ("response.detail", &self.detail),
            ("response.id", &self.id),
            ("response.result", self.outcome.name()),
            ("response.target", &self.target),
        ];
        match &self.requester {
            Requester::Policy { rule } => texts.push(("response.rule", rule)),
            Requester::User {
                author,
                note,
                incident,
            } => {
                texts.push(("response.author", author));
                texts.push(("response.incident", incident));
                texts.push(("response.note", note));
            }
        }
        texts
    }

    /// Says what has happened, such as `killed container shop`, without who has asked for it.
    pub fn describe(&self) -> String {
        let Self { action, target, .. } = self;
        let mut text = match self.outcome {
            Outcome::Applied => format!("{} {target}", action.past_tense()),
            Outcome::WouldApply => format!("would {action} {target}"),
            Outcome::Gone => format!("did not {action} {target}, which is gone"),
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
        record.shorten();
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

    /// Validates a received record, and cuts its texts to their limits.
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
        record.shorten();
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
            detail: "the policy is a dry run".to_owned(),
            count: 3,
            ..Record::new("a1".to_owned(), Action::Kill, Requester::Policy { rule })
        }
    }

    #[test]
    fn record_survives_its_message() {
        assert_eq!(
            record().describe(),
            "would kill container shop: the policy is a dry run (3 times)"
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
            parse(|it| it.action = 0),
            Err(UnknownValue("ResponseAction"))
        );
        assert_eq!(
            parse(|it| it.outcome = 99),
            Err(UnknownValue("ResponseOutcome"))
        );
        assert_eq!(
            parse(|it| it.requester = None),
            Err(UnknownValue("requester"))
        );

        let long = parse(|it| it.detail = "x".repeat(1 << 20)).unwrap();
        assert_eq!(long.detail, "x".repeat(TEXT_BYTES_MAX) + "…");
    }
}
