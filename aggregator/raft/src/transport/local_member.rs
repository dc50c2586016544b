//! Wraps outgoing messages in an envelope that identifies the recipient, and rejects incoming
//! messages that are meant for another member, disk or cluster.

use crate::protocol::types::{Member, MemberId};
use crate::protocol::wire::{decode, encode};
use crate::protocol::wire::{encode_command, invalid_request};
use crate::state_machine::SharedState;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_state::codec::Encoded;
use tiercel_state::{Batch, Command};
use uuid::Uuid;

/// A message and its intended recipient. Checking the recipient guards against swapped addresses,
/// traffic from other clusters, and members that lost their disk and no longer know how they voted.
#[derive(Debug, Serialize, Deserialize)]
struct Envelope<T> {
    cluster: Option<Uuid>,
    to: MemberId,
    disk: Uuid,
    message: T,
}

/// This member's identity and state.
#[derive(Debug, Clone)]
pub struct LocalMember {
    pub member_id: MemberId,
    /// Identifies this member's data directory. Generated when the log is created.
    pub disk: Uuid,
    /// The applied state.
    pub state: SharedState,
}

impl LocalMember {
    /// Returns the cluster ID, or `None` until this member has applied the entry that assigns it.
    pub(crate) fn cluster_id(&self) -> Option<Uuid> {
        self.state.read().state.cluster_id()
    }

    /// Encodes a message in an envelope addressed to a peer.
    pub(crate) fn seal(
        &self,
        to: MemberId,
        member: &Member,
        message: &impl Serialize,
    ) -> Result<Bytes, WireError> {
        self.check_quarantine()?;
        encode(&Envelope {
            cluster: self.cluster_id(),
            to,
            disk: member.disk_id,
            message,
        })
    }

    /// Decodes a message, rejecting it if it is for another member, disk or cluster.
    pub(crate) fn open<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, WireError> {
        self.check_quarantine()?;
        let Envelope {
            cluster,
            to,
            disk,
            message,
        } = decode(bytes)?;

        let rejected = |reason: String| Err(WireError::new(ErrorCode::InvalidRequest, reason));
        if to != self.member_id {
            return rejected(format!(
                "message is for member {to}, but this is member {}",
                self.member_id
            ));
        }
        if disk != self.disk {
            return rejected(format!(
                "message is for member {to}'s previous data directory"
            ));
        }
        match (cluster, self.cluster_id()) {
            (Some(theirs), Some(ours)) if theirs != ours => rejected(format!(
                "message is for cluster {theirs}, but this member belongs to cluster {ours}"
            )),
            (Some(_) | None, Some(_) | None) => Ok(message),
        }
    }

    /// Encodes a command in the cluster's current data format.
    pub(crate) fn encode_command(&self, command: &Command) -> Result<Encoded, WireError> {
        encode_command(self.state.read().state.format(), command)
    }

    /// Like [`seal`](Self::seal), but compresses the alerts.
    pub(crate) fn seal_batches(
        &self,
        to: MemberId,
        member: &Member,
        batches: &[Batch],
    ) -> Result<Bytes, WireError> {
        let format = self.state.read().state.format();
        let encoded = Batch::encode_all(batches, format).map_err(invalid_request)?;
        self.seal(to, member, &encoded)
    }

    /// Decodes a message from [`seal_batches`](Self::seal_batches).
    pub(crate) fn open_batches(&self, bytes: &[u8]) -> Result<Vec<Batch>, WireError> {
        Batch::decode_all(&self.open(bytes)?).map_err(invalid_request)
    }

    /// Fails if this member is quarantined. Blocking its Raft messages in both directions keeps it
    /// from voting, leading or following.
    fn check_quarantine(&self) -> Result<(), WireError> {
        if self.state.divergence.quarantine_reason().is_none() {
            return Ok(());
        }
        let message = format!(
            "member {} is quarantined; run `tiercelctl cluster doctor` for details",
            self.member_id
        );
        Err(WireError::new(ErrorCode::Unavailable, message))
    }
}
