//! Exceptions from rules, which analysts propose. They have no effect in the cluster, which sends
//! the signed ones to the agents.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_detection::search::quote;
use tiercel_proto::exception::checksum;
use tiercel_proto::v1;

use crate::{AgentState, Agents, Author, Change, UnixMillis, UserActionError, rfc3339};

/// Limit for exceptions, which have at most 8 KiB each.
const EXCEPTIONS_MAX: usize = 1_000;

/// Limit for the content of all signed exceptions, which an agent can get in one message.
const SIGNED_BYTES_MAX: usize = 1 << 20;

/// Alerts that a rule should not raise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exception {
    pub rule: Text,
    /// Whether the rule is a correlation, which is another kind of item in a rule file.
    pub is_correlation: bool,
    /// An alert must match all of these fields.
    pub fields: Vec<ExceptionField>,
    /// The names of the agents to which the exception is limited; empty for all agents.
    pub hosts: Vec<Text>,
    pub expires_at: Option<UnixMillis>,
    pub reason: Text,
    pub author: Text,
    pub proposed_at: UnixMillis,
    pub accepted_by: Option<Text>,
    pub signed: Option<ExceptionSignature>,
}

/// The parts of a [`v1::SignedException`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionSignature {
    pub content: Bytes,
    pub signature: Bytes,
}

/// On how many agents an exception is in force.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reach {
    /// The connected agents that the exception is for.
    pub nodes: usize,
    /// Those of them that have confirmed it in a heartbeat.
    pub in_force: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionField {
    pub name: Text,
    /// `=`, `startswith` or `endswith`.
    pub operator: Text,
    /// One value, or with `=` several alternatives.
    pub values: Vec<Text>,
}

impl ExceptionField {
    /// Returns the operator in a condition, which is `in` for several values.
    pub fn operator_for_values(&self) -> &str {
        if self.values.len() > 1 {
            "in"
        } else {
            &self.operator
        }
    }

    fn condition(&self) -> String {
        let values = Vec::from_iter(self.values.iter().map(|value| quote(value)));
        let operand = match &values[..] {
            [value] => value.clone(),
            several => format!("({})", several.join(", ")),
        };
        format!("{} {} {operand}", self.name, self.operator_for_values())
    }
}

impl Exception {
    /// Returns the condition that the fields stand for, in rules and in searches.
    pub fn condition(&self) -> String {
        let tests = self.fields.iter().map(ExceptionField::condition);
        tests.collect::<Vec<_>>().join(" and ")
    }

    pub fn has_expired(&self, now: UnixMillis) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Returns whether a signed message excludes exactly what this exception does.
    pub fn is_described_by(&self, message: &v1::Exception) -> bool {
        *message.rule == *self.rule
            && message.condition == self.condition()
            && message
                .hosts
                .iter()
                .map(String::as_str)
                .eq(self.hosts.iter().map(|host| &**host))
            && message.expires_unix_millis == self.expires_at.map(|end| end.0)
    }

    fn is_for(&self, agent: &str) -> bool {
        self.hosts.is_empty() || self.hosts.iter().any(|host| **host == *agent)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExceptionChange {
    /// Adds an exception. The state replaces its author and time by those of the action.
    Propose(Exception),
    Accept,
    Remove,
    /// Stores a signature, and accepts the exception if nobody has yet.
    Sign(ExceptionSignature),
}

/// All exceptions by ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exceptions(pub(crate) BTreeMap<Text, Exception>);

impl Exceptions {
    pub fn get(&self, id: &str) -> Option<&Exception> {
        self.0.get(id)
    }

    /// Returns the message with all exceptions that an agent must apply now. An agent does not learn
    /// what is excluded on other hosts.
    pub fn message_for(&self, agent: &str, now: UnixMillis) -> v1::UseExceptions {
        let exceptions = self
            .signed_for(agent, now)
            .map(|(id, signed)| v1::SignedException {
                id: id.to_string(),
                content: signed.content.clone(),
                signature: signed.signature.clone(),
            });
        v1::UseExceptions {
            exceptions: exceptions.collect(),
        }
    }

    /// Returns the checksum that an agent reports when it has received [`Self::message_for`].
    pub fn checksum_for(&self, agent: &str, now: UnixMillis) -> u64 {
        checksum(
            self.signed_for(agent, now)
                .map(|(_, signed)| &*signed.signature),
        )
    }

    /// Returns all exceptions with their IDs, and on how many agents each is in force. An agent
    /// that does not have the current exceptions yet counts for none of them.
    pub fn with_reach(&self, agents: &Agents, now: UnixMillis) -> Vec<(&Text, &Exception, Reach)> {
        let mut all = Vec::from_iter(self.0.iter().map(|(id, it)| (id, it, Reach::default())));

        for (name, agent) in agents
            .iter()
            .filter(|(_, it)| it.state == AgentState::Connected)
        {
            let report = &agent.report;
            let is_current = report.exceptions_checksum == self.checksum_for(name, now);
            for (id, exception, reach) in all.iter_mut().filter(|(_, it, _)| it.is_for(name)) {
                let is_sent = exception.signed.is_some() && !exception.has_expired(now);
                let is_rejected = report.rejected_exceptions.contains(id);
                reach.nodes += 1;
                reach.in_force += usize::from(is_sent && is_current && !is_rejected);
            }
        }
        all
    }

    fn signed_for(
        &self,
        agent: &str,
        now: UnixMillis,
    ) -> impl Iterator<Item = (&Text, &ExceptionSignature)> {
        self.0
            .iter()
            .filter(move |(_, exception)| exception.is_for(agent) && !exception.has_expired(now))
            .filter_map(|(id, exception)| Some((id, exception.signed.as_ref()?)))
    }

    fn signed_bytes(&self) -> usize {
        let signed = self
            .0
            .values()
            .filter_map(|exception| exception.signed.as_ref());
        signed.map(|signed| signed.content.len()).sum()
    }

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
                    signed: None,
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
            ExceptionChange::Sign(signed)
                if self.signed_bytes() + signed.content.len() > SIGNED_BYTES_MAX =>
            {
                return Err(UserActionError::TooMany);
            }
            ExceptionChange::Sign(signed) => {
                let exception = self.0.get_mut(&id).ok_or(UserActionError::Unknown)?;
                exception.accepted_by.get_or_insert(author);
                exception.signed = Some(signed);
                ("sign exception", exception.clone())
            }
            ExceptionChange::Remove => (
                "remove exception",
                self.0.remove(&id).ok_or(UserActionError::Unknown)?,
            ),
        };

        let before = "";
        let mut after = format!("{}: {}", exception.rule, exception.condition());
        if !exception.hosts.is_empty() {
            after.push_str(&format!("; on {}", exception.hosts.join(", ")));
        }
        if let Some(end) = exception.expires_at {
            after.push_str(&format!("; until {}", rfc3339(end)));
        }
        Ok(Change::new(action, id, before, after))
    }
}
