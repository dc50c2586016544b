//! Turns the replicated state, and commands for it, into bytes that are stored or sent to other members, and back.
//!
//! Bytes always carry their **format**, a number. A release reads every format from 2 to [`FORMAT`]. It writes the format of the
//! cluster ([`State::format`](crate::State::format)): that of the previous release, until `tiercelctl cluster
//! finalize-upgrade` raises it to [`FORMAT`]. So members of both releases work together, and one that was upgraded can be
//! downgraded until then.
//!
//! Format 3 changes accounts and when findings reopen, and adds the messages about groups, the health of agents, and revocations.
//! Format 4 adds incidents with their threads, exceptions, and recurring silences.
//!
//! To change a stored type or the effect of a command, for example from format 4 to 5
//! (`tests/upgrade/next-format.patch` is a complete example):
//!
//! 1. Raise [`FORMAT`].
//! 2. Implement both functions of [`Stored`] for each type that contains the changed one: keep the old type in `codec/v4.rs`,
//!    and convert with `From`. A command that format 4 does not have is [`CodecError::NotFinalized`] there.
//! 3. Until [`State::format`](crate::State::format) is 5, apply commands exactly as the previous release does.
//! 4. Write the files of the new format: `TIERCEL_WRITE_FORMAT=1 cargo nextest run -p tiercel-state codec`.

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_health::Component;
use tiercel_proto::AlertId;

use super::apply::group_messages::GroupMessages;
use super::apply::threads::Threads;
use super::collections::expiring::Expiring;
use super::format::{
    ACCOUNTS_FORMAT, AGENT_HEALTH_FORMAT, GROUP_MESSAGES_FORMAT, INCIDENTS_FORMAT,
};
pub use super::format::{FORMAT, REVOCATIONS_FORMAT};
use super::triage::exceptions::Exceptions;
use super::triage::incidents::Incidents;
use super::{
    AccountChange, AgentChange, AgentReport, Author, Batch, Command, HeartbeatReport,
    IncidentLabels, Item, Recurrence, Revocations, State, UserAction,
};

/// The oldest format that is read.
const FIRST_FORMAT: u32 = 2;

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// A type whose bytes are stored or sent to members of another release.
pub trait Stored: Serialize + DeserializeOwned {
    /// Returns the bytes of the value in a format that this release writes.
    fn to_format(&self, _format: u32) -> Result<Vec<u8>, CodecError> {
        Ok(postcard::to_stdvec(self)?)
    }

    /// Reads bytes of a format that this release reads.
    fn from_format(_format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(postcard::from_bytes(bytes)?)
    }
}

/// The components of each report of an agent in a value. Since format 3, they follow the value.
type AgentHealth = Vec<Vec<Component>>;

fn set_health<'a>(reports: impl Iterator<Item = &'a mut AgentReport>, health: AgentHealth) {
    reports
        .zip(health)
        .for_each(|(report, components)| report.components = components);
}

/// Format 3 is the state of format 2, followed by the other fields.
#[derive(Deserialize)]
struct StateV3 {
    state: State,
    group_messages: GroupMessages,
    agent_health: AgentHealth,
    revocations: Revocations,
}

impl From<StateV3> for State {
    fn from(
        StateV3 {
            mut state,
            group_messages,
            agent_health,
            revocations,
        }: StateV3,
    ) -> Self {
        (state.group_messages, state.revocations) = (group_messages, revocations);
        set_health(state.agents.reports_mut(), agent_health);
        state
    }
}

/// Format 4 is the state of format 3, followed by the other fields.
#[derive(Deserialize)]
struct StateV4 {
    state: StateV3,
    incidents: Incidents,
    threads: Threads,
    exceptions: Exceptions,
    samples: Expiring<AlertId, Bytes>,
    counters: [u64; 3],
    /// Of each finding.
    spread_keys: Vec<u128>,
    /// Of each silence.
    recurrences: Vec<Option<Recurrence>>,
}

impl From<StateV4> for State {
    fn from(stored: StateV4) -> Self {
        let StateV4 {
            state,
            incidents,
            threads,
            exceptions,
            samples,
            counters,
            spread_keys,
            recurrences,
        } = stored;
        let mut state = Self::from(state);
        (
            state.incidents,
            state.threads,
            state.exceptions,
            state.samples,
        ) = (incidents, threads, exceptions, samples);
        [
            state.counters.expected,
            state.counters.incidents,
            state.counters.incidents_evicted,
        ] = counters;
        state.tracked_findings.set_spread_keys(spread_keys);
        state
            .silences
            .iter_mut()
            .zip(recurrences)
            .for_each(|(silence, recurrence)| silence.recurrence = recurrence);
        state
    }
}

impl Stored for State {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        let health = Vec::from_iter(
            self.agents
                .iter()
                .map(|(_, agent)| &agent.report.components),
        );
        let bytes = match format {
            ..GROUP_MESSAGES_FORMAT => postcard::to_stdvec(self)?,
            _ => postcard::to_stdvec(&(self, &self.group_messages, health, &self.revocations))?,
        };
        let counters = [
            self.counters.expected,
            self.counters.incidents,
            self.counters.incidents_evicted,
        ];
        let spread_keys = Vec::from_iter(
            self.tracked_findings()
                .map(|(_, finding)| finding.spread_key),
        );
        let recurrences = Vec::from_iter(self.silences().map(|silence| silence.recurrence));
        let rest = (
            &self.incidents,
            &self.threads,
            &self.exceptions,
            &self.samples,
            counters,
            spread_keys,
            recurrences,
        );
        append_v4(bytes, &rest, format)
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(match format {
            ..GROUP_MESSAGES_FORMAT => postcard::from_bytes(bytes)?,
            GROUP_MESSAGES_FORMAT => postcard::from_bytes::<StateV3>(bytes)?.into(),
            _ => postcard::from_bytes::<StateV4>(bytes)?.into(),
        })
    }
}

/// Adds what follows a value since format 4.
fn append_v4(bytes: Vec<u8>, rest: &impl Serialize, format: u32) -> Result<Vec<u8>, CodecError> {
    Ok(if format < INCIDENTS_FORMAT {
        bytes
    } else {
        postcard::to_extend(rest, bytes)?
    })
}

/// Reads it.
fn read_v4<T: DeserializeOwned + Default>(rest: &[u8], format: u32) -> Result<T, CodecError> {
    Ok(if format < INCIDENTS_FORMAT {
        T::default()
    } else {
        postcard::from_bytes(rest)?
    })
}

/// Since format 4, the labels of each item follow the batches.
fn labels_of(batches: &[Batch]) -> Vec<Option<&Arc<IncidentLabels>>> {
    let items = batches.iter().flat_map(|batch| &batch.items);
    items
        .map(|item| {
            if let Item::Alert(alert) = item {
                alert.incident.as_ref()
            } else {
                None
            }
        })
        .collect()
}

fn set_labels(batches: &mut [Batch], labels: Vec<Option<Arc<IncidentLabels>>>) {
    for (item, labels) in batches
        .iter_mut()
        .flat_map(|batch| &mut batch.items)
        .zip(labels)
    {
        if let Item::Alert(alert) = item {
            alert.incident = labels;
        }
    }
}

impl Stored for Vec<Batch> {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        append_v4(postcard::to_stdvec(self)?, &labels_of(self), format)
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut batches, rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        set_labels(&mut batches, read_v4(rest, format)?);
        Ok(batches)
    }
}

impl Stored for Vec<HeartbeatReport> {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        let bytes = with_health(self, self.iter().map(|heartbeat| &heartbeat.report), format)?;
        let addresses = Vec::from_iter(self.iter().map(|heartbeat| heartbeat.address));
        Ok(if format < REVOCATIONS_FORMAT {
            bytes
        } else {
            postcard::to_extend(&addresses, bytes)?
        })
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut heartbeats, rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        let (health, addresses): (_, Vec<_>) = if format < REVOCATIONS_FORMAT {
            Default::default()
        } else {
            postcard::from_bytes(rest)?
        };
        set_health(
            heartbeats.iter_mut().map(|heartbeat| &mut heartbeat.report),
            health,
        );
        heartbeats
            .iter_mut()
            .zip(addresses)
            .for_each(|(heartbeat, address)| heartbeat.address = address);
        Ok(heartbeats)
    }
}

impl Stored for Command {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        if let Self::UserAction { action, .. } = self {
            return with_action(self, action, format);
        }
        if let Self::Admit(admission) = self {
            return append_v4(
                postcard::to_stdvec(self)?,
                &labels_of(&admission.batches),
                format,
            );
        }
        let Self::UpdateAgents(agents) = self else {
            return Ok(postcard::to_stdvec(self)?);
        };
        let reports = agents
            .updates
            .iter()
            .filter_map(|update| match &update.change {
                AgentChange::Heartbeat(report) => Some(report),
                AgentChange::Stopped | AgentChange::Missed { .. } => None,
            });
        with_health(self, reports, format)
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut command, rest) = postcard::take_from_bytes(bytes)?;
        if let Self::UpdateAgents(agents) = &mut command {
            let reports = agents
                .updates
                .iter_mut()
                .filter_map(|update| match &mut update.change {
                    AgentChange::Heartbeat(report) => Some(report),
                    AgentChange::Stopped | AgentChange::Missed { .. } => None,
                });
            set_health(reports, read_health(rest, format)?);
        } else if let Self::Admit(admission) = &mut command {
            set_labels(&mut admission.batches, read_v4(rest, format)?);
        } else if let Self::UserAction {
            action: UserAction::SetSilence(silence),
            ..
        } = &mut command
        {
            silence.recurrence = read_v4(rest, format)?;
        }
        Ok(command)
    }
}

fn with_health<'a>(
    value: &impl Serialize,
    reports: impl Iterator<Item = &'a AgentReport>,
    format: u32,
) -> Result<Vec<u8>, CodecError> {
    Ok(match format {
        ..AGENT_HEALTH_FORMAT => postcard::to_stdvec(value)?,
        _ => postcard::to_stdvec(&(
            value,
            Vec::from_iter(reports.map(|report| &report.components)),
        ))?,
    })
}

fn read_health(bytes: &[u8], format: u32) -> Result<AgentHealth, CodecError> {
    Ok(if format < AGENT_HEALTH_FORMAT {
        AgentHealth::new()
    } else {
        postcard::from_bytes(bytes)?
    })
}

impl Stored for (Author, UserAction) {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        with_action(self, &self.1, format)
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let ((author, mut action), rest) = postcard::take_from_bytes(bytes)?;
        if let UserAction::SetSilence(silence) = &mut action {
            silence.recurrence = read_v4(rest, format)?;
        }
        Ok((author, action))
    }
}

/// Encodes a value that contains the action. Returns an error if the format does not have the action.
fn with_action(
    value: &impl Serialize,
    action: &UserAction,
    format: u32,
) -> Result<Vec<u8>, CodecError> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "every format has the others"
    )]
    let since = match action {
        UserAction::ChangeAccount(AccountChange::LogInWithOidc { .. }) => ACCOUNTS_FORMAT,
        UserAction::Revoke(_) => REVOCATIONS_FORMAT,
        UserAction::ChangeException { .. } => INCIDENTS_FORMAT,
        UserAction::SetSilence(silence) if silence.recurrence.is_some() => INCIDENTS_FORMAT,
        _ => FIRST_FORMAT,
    };
    if format < since {
        return Err(CodecError::NotFinalized(format));
    }
    let bytes = postcard::to_stdvec(value)?;
    if let UserAction::SetSilence(silence) = action {
        append_v4(bytes, &silence.recurrence, format)
    } else {
        Ok(bytes)
    }
}

/// A value that cannot be turned into bytes or back.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    UnknownFormat(#[from] UnknownFormat),
    /// The cluster still has a format that only earlier releases write.
    #[error(
        "the cluster has format {0}, which this release cannot write; install the previous release on all members and run `tiercelctl cluster finalize-upgrade` first"
    )]
    SkippedRelease(u32),
    /// Members of the previous release could not apply the command.
    #[error(
        "the cluster has format {0}, which lacks this command; run `tiercelctl cluster finalize-upgrade` first"
    )]
    NotFinalized(u32),
    /// The value or its bytes are damaged.
    #[error(transparent)]
    Postcard(#[from] postcard::Error),
}

/// Bytes in a format that this release does not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnknownFormat {
    #[error(
        "it has format {found}, but this release ({RELEASE}) reads formats up to {FORMAT}; install {release} or a newer release"
    )]
    Newer { found: u32, release: String },
    #[error(
        "it has format {0}, which only early development builds wrote; start with an empty `data_dir`"
    )]
    Unreleased(u32),
}

impl UnknownFormat {
    /// `release` names the writer in the error, such as `release 0.2.0`.
    pub fn check(found: u32, release: impl fmt::Display) -> Result<(), Self> {
        match found {
            ..FIRST_FORMAT => Err(Self::Unreleased(found)),
            FIRST_FORMAT..=FORMAT => Ok(()),
            _ => Err(Self::Newer {
                found,
                release: release.to_string(),
            }),
        }
    }
}

/// The bytes of a [`Stored`] value with their format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoded {
    format: u32,
    bytes: Bytes,
}

impl Encoded {
    /// Encodes a value in that format.
    pub fn new<T: Stored>(format: u32, value: &T) -> Result<Self, CodecError> {
        let encoded = Self {
            format,
            bytes: Bytes::new(),
        };
        encoded.check()?;
        if format + 1 < FORMAT {
            return Err(CodecError::SkippedRelease(format));
        }
        Ok(Self {
            bytes: value.to_format(format)?.into(),
            ..encoded
        })
    }

    pub fn decode<T: Stored>(&self) -> Result<T, CodecError> {
        self.check()?;
        T::from_format(self.format, &self.bytes)
    }

    /// Returns an error if this release cannot decode the value.
    pub fn check(&self) -> Result<(), UnknownFormat> {
        UnknownFormat::check(self.format, "the release of the other members")
    }

    /// The format of the bytes.
    pub fn format(&self) -> u32 {
        self.format
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl fmt::Display for Encoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} bytes in format {}",
            self.bytes.len(),
            self.format
        )
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
