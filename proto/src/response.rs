//! What agents and the cluster share about response: the actions, their targets, and their records.
//!
//! A [`Record`] travels as an alert with the source [`SOURCE`], so it reaches the local outputs, the
//! spool, the history and the archives. The cluster puts it into the log of its incident.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, FieldValue, Text};

use crate::journal::shorten;

/// The rule and the source of the alert that carries a record.
pub const RULE: &str = "Tiercel response";
pub const SOURCE: &str = "response";

/// Limits for the texts of a record, which every member keeps in memory.
const NAME_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 600;

/// Defines an enum whose values have names in configuration files, messages and metrics.
macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];
            pub const NAMES: &[&str] = &[$($text),+];

            pub fn name(self) -> &'static str {
                Self::NAMES[self as usize]
            }

            pub fn parse(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.name() == name)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.pad(self.name())
            }
        }
    };
}

named_enum! {
    /// The actions, in the order in which a policy takes them.
    Action {
        /// Copies the program of a process, and facts about it, to a directory of the node.
        Collect = "collect",
        /// Drops the packets of a cgroup.
        Isolate = "isolate",
        /// Freezes a cgroup.
        Pause = "pause",
        Kill = "kill",
    }
}

named_enum! {
    /// What an action hits, given the process that has alerted or that a person has chosen.
    Target {
        /// The process and its descendants.
        Process = "process",
        /// All processes with the same login as their origin.
        Login = "login",
        Container = "container",
    }
}

named_enum! {
    /// How a request has ended.
    Outcome {
        Applied = "applied",
        /// All checks have passed, but this was a dry run.
        WouldApply = "would_apply",
        /// The target no longer exists.
        Gone = "gone",
        Refused = "refused",
        /// The kernel or the privileges of the agent do not permit the action.
        Unsupported = "unsupported",
        Failed = "failed",
        Undone = "undone",
        Expired = "expired",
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
    /// The rule whose alert has triggered a policy.
    pub rule: String,
    /// The person who has asked, with the reason given and the ID of the incident.
    pub author: String,
    pub note: String,
    pub incident: String,
    /// The number of decisions that the record stands for. The agent combines repetitions of a
    /// decision into one record.
    pub count: u64,
}

impl Record {
    /// Begins the record of a request. It counts as refused until another outcome is set.
    pub fn new(id: String, action: Action) -> Self {
        Self {
            id,
            action,
            outcome: Outcome::Refused,
            target: String::new(),
            detail: String::new(),
            rule: String::new(),
            author: String::new(),
            note: String::new(),
            incident: String::new(),
            count: 1,
        }
    }

    /// Cuts all texts to their limits.
    pub fn shorten(&mut self) {
        for name in [
            &mut self.id,
            &mut self.rule,
            &mut self.author,
            &mut self.incident,
        ] {
            shorten(name, NAME_BYTES_MAX);
        }
        for text in [&mut self.target, &mut self.detail, &mut self.note] {
            shorten(text, TEXT_BYTES_MAX);
        }
    }

    /// Returns the number of bytes in all texts.
    pub fn text_bytes(&self) -> usize {
        self.texts().iter().map(|(_, text)| text.len()).sum()
    }

    /// Returns the output fields of the alert that carries the record.
    pub fn fields(&self) -> Vec<(Text, FieldValue)> {
        let texts = self
            .texts()
            .into_iter()
            .filter(|(_, text)| !text.is_empty());
        let texts = texts.map(|(name, text)| (name.into(), FieldValue::Text(text.into())));
        let count = ("response.count".into(), FieldValue::Unsigned(self.count));
        texts.chain([count]).collect()
    }

    fn texts(&self) -> [(&'static str, &str); 9] {
        [
            ("response.action", self.action.name()),
            ("response.author", &self.author),
            ("response.detail", &self.detail),
            ("response.id", &self.id),
            ("response.incident", &self.incident),
            ("response.note", &self.note),
            ("response.result", self.outcome.name()),
            ("response.rule", &self.rule),
            ("response.target", &self.target),
        ]
    }

    /// Returns the record that an alert carries, if it is such an alert.
    pub fn of(alert: &Alert) -> Option<Self> {
        if &*alert.source != SOURCE {
            return None;
        }

        let text = |name| alert.text(name).unwrap_or_default().to_owned();
        let count = alert.field("response.count")?.to_string();
        let mut record = Self {
            id: text("response.id"),
            action: Action::parse(alert.text("response.action")?)?,
            outcome: Outcome::parse(alert.text("response.result")?)?,
            target: text("response.target"),
            detail: text("response.detail"),
            rule: text("response.rule"),
            author: text("response.author"),
            note: text("response.note"),
            incident: text("response.incident"),
            count: count.parse().ok()?,
        };
        record.shorten();
        Some(record)
    }

    /// Says what has happened, such as `killed container shop`, without who has asked for it.
    pub fn describe(&self) -> String {
        let Self { action, target, .. } = self;
        let mut text = match self.outcome {
            Outcome::Applied => format!("{} {target}", action.past_tense()),
            Outcome::WouldApply => format!("would {action} {target}"),
            Outcome::Gone => format!("did not {action} {target}, which is gone"),
            Outcome::Refused => format!("refused to {action} {target}"),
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

    /// Names the person or the policy that has asked.
    pub fn requester(&self) -> String {
        if self.rule.is_empty() {
            self.author.clone()
        } else {
            format!("the policy for {}", self.rule)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::OriginFields;

    #[test]
    fn record_survives_its_alert_and_other_sources_carry_none() {
        let record = Record {
            outcome: Outcome::WouldApply,
            target: "container shop".to_owned(),
            detail: "the policy is a dry run".to_owned(),
            rule: "Miner".to_owned(),
            count: 3,
            ..Record::new("a1".to_owned(), Action::Kill)
        };
        assert_eq!(
            record.describe(),
            "would kill container shop: the policy is a dry run (3 times)"
        );

        let mut alert = OriginFields::default().to_alert("web-1");
        for (name, value) in record.fields() {
            alert.add_field(&name, value);
        }
        assert_eq!(Record::of(&alert), None);

        alert.source = SOURCE.into();
        assert_eq!(Record::of(&alert), Some(record));
    }
}
