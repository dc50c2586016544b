//! Turns the replicated state, and commands for it, into bytes that are stored or sent to other members, and back.
//!
//! Bytes always carry their **format**, a number. A release reads every format from 2 to [`FORMAT`]. It writes the format of the
//! cluster ([`State::format`](crate::State::format)): that of the previous release, until `tiercelctl cluster
//! finalize-upgrade` raises it to [`FORMAT`]. So members of both releases work together, and one that was upgraded can be
//! downgraded until then.
//!
//! Format 3 changes accounts and when findings reopen, and adds the messages about groups, the health of agents, and revocations.
//!
//! To change a stored type or the effect of a command, for example from format 3 to 4
//! (`tests/upgrade/next-format.patch` is a complete example):
//!
//! 1. Raise [`FORMAT`].
//! 2. Implement both functions of [`Stored`] for each type that contains the changed one: keep the old type in `codec/v3.rs`,
//!    and convert with `From`. A command that format 3 does not have is [`CodecError::NotFinalized`] there.
//! 3. Until [`State::format`](crate::State::format) is 4, apply commands exactly as the previous release does.
//! 4. Write the files of the new format: `TIERCEL_WRITE_FORMAT=1 cargo nextest run -p tiercel-state codec`.

#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_health::Component;

use super::apply::group_messages::GroupMessages;
use super::format::{ACCOUNTS_FORMAT, AGENT_HEALTH_FORMAT, GROUP_MESSAGES_FORMAT};
pub use super::format::{FORMAT, REVOCATIONS_FORMAT};
use super::{
    AccountChange, AgentChange, AgentReport, Author, Batch, Command, HeartbeatReport, Revocations, State, UserAction,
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
    reports.zip(health).for_each(|(report, components)| report.components = components);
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
    fn from(StateV3 { mut state, group_messages, agent_health, revocations }: StateV3) -> Self {
        (state.group_messages, state.revocations) = (group_messages, revocations);
        set_health(state.agents.reports_mut(), agent_health);
        state
    }
}

impl Stored for State {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        let health = Vec::from_iter(self.agents.iter().map(|(_, agent)| &agent.report.components));
        Ok(match format {
            ..GROUP_MESSAGES_FORMAT => postcard::to_stdvec(self)?,
            _ => postcard::to_stdvec(&(self, &self.group_messages, health, &self.revocations))?,
        })
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(match format {
            ..GROUP_MESSAGES_FORMAT => postcard::from_bytes(bytes)?,
            _ => postcard::from_bytes::<StateV3>(bytes)?.into(),
        })
    }
}

impl Stored for Vec<Batch> {}

impl Stored for Vec<HeartbeatReport> {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        let bytes = with_health(self, self.iter().map(|heartbeat| &heartbeat.report), format)?;
        let addresses = Vec::from_iter(self.iter().map(|heartbeat| heartbeat.address));
        Ok(if format < REVOCATIONS_FORMAT { bytes } else { postcard::to_extend(&addresses, bytes)? })
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut heartbeats, rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        let (health, addresses): (_, Vec<_>) =
            if format < REVOCATIONS_FORMAT { Default::default() } else { postcard::from_bytes(rest)? };
        set_health(heartbeats.iter_mut().map(|heartbeat| &mut heartbeat.report), health);
        heartbeats.iter_mut().zip(addresses).for_each(|(heartbeat, address)| heartbeat.address = address);
        Ok(heartbeats)
    }
}

impl Stored for Command {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        if let Self::UserAction { action, .. } = self {
            check_action(action, format)?;
        }
        let Self::UpdateAgents(agents) = self else { return Ok(postcard::to_stdvec(self)?) };
        let reports = agents.updates.iter().filter_map(|update| match &update.change {
            AgentChange::Heartbeat(report) => Some(report),
            AgentChange::Stopped | AgentChange::Missed { .. } => None,
        });
        with_health(self, reports, format)
    }

    fn from_format(format: u32, bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut command, rest) = postcard::take_from_bytes(bytes)?;
        if let Self::UpdateAgents(agents) = &mut command {
            let reports = agents.updates.iter_mut().filter_map(|update| match &mut update.change {
                AgentChange::Heartbeat(report) => Some(report),
                AgentChange::Stopped | AgentChange::Missed { .. } => None,
            });
            set_health(reports, read_health(rest, format)?);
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
        _ => postcard::to_stdvec(&(value, Vec::from_iter(reports.map(|report| &report.components))))?,
    })
}

fn read_health(bytes: &[u8], format: u32) -> Result<AgentHealth, CodecError> {
    Ok(if format < AGENT_HEALTH_FORMAT { AgentHealth::new() } else { postcard::from_bytes(bytes)? })
}

impl Stored for (Author, UserAction) {
    fn to_format(&self, format: u32) -> Result<Vec<u8>, CodecError> {
        check_action(&self.1, format)?;
        Ok(postcard::to_stdvec(self)?)
    }
}

/// Returns an error if the format does not have the action.
fn check_action(action: &UserAction, format: u32) -> Result<(), CodecError> {
    let is_oidc = matches!(action, UserAction::ChangeAccount(AccountChange::LogInWithOidc { .. }));
    let is_revocation = matches!(action, UserAction::Revoke(_));
    let is_new = is_oidc && format < ACCOUNTS_FORMAT || is_revocation && format < REVOCATIONS_FORMAT;
    if is_new { Err(CodecError::NotFinalized(format)) } else { Ok(()) }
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
    #[error("the cluster has format {0}, which lacks this command; run `tiercelctl cluster finalize-upgrade` first")]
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
    #[error("it has format {0}, which only early development builds wrote; start with an empty `data_dir`")]
    Unreleased(u32),
}

impl UnknownFormat {
    /// `release` names the writer in the error, such as `release 0.2.0`.
    pub fn check(found: u32, release: impl fmt::Display) -> Result<(), Self> {
        match found {
            ..FIRST_FORMAT => Err(Self::Unreleased(found)),
            FIRST_FORMAT..=FORMAT => Ok(()),
            _ => Err(Self::Newer { found, release: release.to_string() }),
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
        let encoded = Self { format, bytes: Bytes::new() };
        encoded.check()?;
        if format + 1 < FORMAT {
            return Err(CodecError::SkippedRelease(format));
        }
        Ok(Self { bytes: value.to_format(format)?.into(), ..encoded })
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
        write!(formatter, "{} bytes in format {}", self.bytes.len(), self.format)
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
