//! Encoding and size limits for messages between members.
//!
//! A member ignores fields that it doesn't know, so a new field only needs `#[serde(default)]`. A
//! new enum variant makes the call fail, so send one only after the upgrade is finalized.

use crate::protocol::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_state::codec::{CodecError, Encoded};
use tiercel_state::{Author, Command, MembershipChange, UserAction};

/// Maximum size of a message between peers. Each log entry must fit in a single message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;

/// Maximum size of a command. A command that doesn't fit in a message would block replication
/// forever, so it must never enter the log. Using half the message limit leaves room for the rest
/// of the message.
const COMMAND_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2;

/// Size of a snapshot chunk.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// Log entries from the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub(crate) append: AppendEntriesRequest<TypeConfig>,
    pub(crate) term_boundaries: Vec<LogId>,
}

/// A user action that a follower forwards to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UserActionRequest {
    pub(crate) author: Author,
    pub(crate) action: UserAction,
}

/// The header that precedes the snapshot data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) term_boundaries: Vec<LogId>,
}

/// Which log index a member requests from the leader.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum IndexRequest {
    /// The commit index, confirmed by a quorum.
    Committed,
    /// The index of the last entry, whether or not it is committed.
    LastEntry,
}

/// Encodes a command for the log in the given cluster format.
pub(crate) fn encode_command(format: u32, command: &Command) -> Result<Encoded, WireError> {
    // A `RaiseFormat` command is itself encoded in the new format, so that a member that was
    // downgraded to an older release cannot apply it.
    let format = if let Command::ChangeMembership {
        change: MembershipChange::RaiseFormat { format },
        ..
    } = command
    {
        *format
    } else {
        format
    };
    let encoded = command.encode(format).map_err(invalid_request)?;
    if encoded.raw_length() > COMMAND_BYTES_MAX {
        let message = format!(
            "command is {} bytes, which exceeds the limit of {COMMAND_BYTES_MAX}",
            encoded.raw_length()
        );
        return Err(WireError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(encoded)
}

pub(crate) fn invalid_request(error: CodecError) -> WireError {
    WireError::new(ErrorCode::InvalidRequest, error.to_string())
}

pub(crate) fn encode(message: &impl Serialize) -> Result<Bytes, WireError> {
    tiercel_codec::encode(message)
        .map(Bytes::from)
        .map_err(|error| {
            WireError::new(
                ErrorCode::Internal,
                format!("failed to encode message: {error}"),
            )
        })
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    tiercel_codec::decode(bytes).map_err(|error| {
        WireError::new(
            ErrorCode::InvalidRequest,
            format!("failed to decode message: {error}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tiercel_state::codec::FORMAT;
    use tiercel_state::{AttemptResult, Completion, NotificationId, Owner, UnixMillis};

    #[test]
    fn rejects_oversized_command() {
        let command = |error_bytes: usize| {
            let error = "x".repeat(error_bytes).into();
            let result = AttemptResult::Retry {
                due: UnixMillis(1),
                may_have_arrived: false,
                was_rejected: false,
                error,
            };
            let completions = vec![Completion {
                id: NotificationId(1),
                attempt: 1,
                result,
            }];
            Command::Complete {
                at: UnixMillis(1),
                owner: Owner {
                    term: 1,
                    member_id: 1,
                    run_id: 1,
                },
                completions,
            }
        };

        // The error message dominates the command's size. The other fields take at most 200 bytes.
        assert!(encode_command(FORMAT, &command(COMMAND_BYTES_MAX - 200)).is_ok());
        assert!(encode_command(FORMAT, &command(COMMAND_BYTES_MAX)).is_err());
    }
}
