//! Exceptions from rules, which analysts propose. They have no effect in the cluster: accepted
//! exceptions are printed as a rule file for the agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_detection::search::quote;

use crate::{Author, Change, UnixMillis, UserActionError};

/// Limit for exceptions, which have at most 8 KiB each.
const EXCEPTIONS_MAX: usize = 1_000;

/// Events for which a rule should raise no alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exception {
    pub rule: Text,
    /// Whether the rule is a correlation, which is another kind of item in a rule file.
    pub is_correlation: bool,
    /// An event must match all of these fields.
    pub fields: Vec<ExceptionField>,
    pub reason: Text,
    pub author: Text,
    pub proposed_at: UnixMillis,
    pub accepted_by: Option<Text>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionField {
    pub name: Text,
    /// `=`, `startswith` or `endswith`.
    pub operator: Text,
    pub value: Text,
}

impl Exception {
    /// Returns the condition that the fields stand for, in rules and in searches.
    pub fn condition(&self) -> String {
        let tests = self
            .fields
            .iter()
            .map(|field| format!("{} {} {}", field.name, field.operator, quote(&field.value)));
        tests.collect::<Vec<_>>().join(" and ")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExceptionChange {
    /// Adds an exception. The state replaces its author and time by those of the action.
    Propose(Exception),
    Accept,
    Remove,
}

/// All exceptions by ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Exceptions(pub(crate) BTreeMap<Text, Exception>);

impl Exceptions {
    /// Applies a change and describes it for the audit log.
    pub(crate) fn apply(
        &mut self,
        id: Text,
        change: ExceptionChange,
        author: &Author,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        let author: Text = author.to_string().into();
        let (action, exception) = match change {
            ExceptionChange::Propose(_) if self.0.contains_key(&id) => {
                return Err(UserActionError::Exists);
            }
            ExceptionChange::Propose(_) if self.0.len() >= EXCEPTIONS_MAX => {
                return Err(UserActionError::TooMany);
            }
            ExceptionChange::Propose(exception) => {
                let exception = Exception {
                    author,
                    proposed_at: now,
                    accepted_by: None,
                    ..exception
                };
                (
                    "propose exception",
                    self.0.entry(id.clone()).or_insert(exception).clone(),
                )
            }
            ExceptionChange::Accept => {
                let exception = self.0.get_mut(&id).ok_or(UserActionError::Unknown)?;
                exception.accepted_by = Some(author);
                ("accept exception", exception.clone())
            }
            ExceptionChange::Remove => (
                "remove exception",
                self.0.remove(&id).ok_or(UserActionError::Unknown)?,
            ),
        };

        let before = "";
        let after = format!("{}: {}", exception.rule, exception.condition());
        Ok(Change::new(action, id, before, after))
    }
}
