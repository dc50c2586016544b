//! Addresses messages to other members, and rejects those for another node, disk or cluster.

use crate::protocol::types::{Member, NodeId};
use crate::protocol::wire::{decode, encode};
use crate::protocol::wire::{encode_command, invalid};
use crate::state_machine::SharedState;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_state::Command;
use tiercel_state::codec::{Encoded, Stored};
use uuid::Uuid;

/// A message with its destination. The destination protects against swapped addresses, against
/// nodes that lost their votes with their disk, and against messages of other clusters.
#[derive(Debug, Serialize, Deserialize)]
struct Addressed<T> {
    cluster: Option<Uuid>,
    to: NodeId,
    disk: Uuid,
    message: T,
}

/// Identity and state of this node.
#[derive(Debug, Clone)]
pub struct LocalNode {
    pub node: NodeId,
    /// The ID of the disk of this node, which is created with its log.
    pub disk: Uuid,
    /// The state that the node has applied.
    pub state: SharedState,
}

impl LocalNode {
    /// Returns the cluster of this node, or `None` if the node has not applied the first entry of a
    /// cluster yet.
    pub(crate) fn cluster(&self) -> Option<Uuid> {
        self.state.read().state.cluster_id()
    }

    /// Encodes a message for a peer.
    pub(crate) fn seal(
        &self,
        to: NodeId,
        member: &Member,
        message: &impl Serialize,
    ) -> Result<Bytes, WireError> {
        self.check_quarantine()?;
        encode(&Addressed {
            cluster: self.cluster(),
            to,
            disk: member.disk,
            message,
        })
    }

    /// Decodes a message, and rejects it if it is for another node, disk or cluster.
    pub(crate) fn open<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, WireError> {
        self.check_quarantine()?;
        let Addressed {
            cluster,
            to,
            disk,
            message,
        } = decode(bytes)?;

        let rejected = |text: String| Err(WireError::new(ErrorCode::InvalidRequest, text));
        if to != self.node {
            return rejected(format!(
                "message is for node {to}, this is node {}",
                self.node
            ));
        }
        if disk != self.disk {
            return rejected(format!(
                "message is for an earlier data directory of node {to}"
            ));
        }
        match (cluster, self.cluster()) {
            (Some(theirs), Some(ours)) if theirs != ours => rejected(format!(
                "message is for cluster {theirs}, this is a node of cluster {ours}"
            )),
            (Some(_) | None, Some(_) | None) => Ok(message),
        }
    }

    /// Encodes a command in the format of the cluster.
    pub(crate) fn encode_command(&self, command: &Command) -> Result<Encoded, WireError> {
        encode_command(self.state.read().state.format(), command)
    }

    /// Encodes a message whose type may change in the next release, in the format of the cluster.
    pub(crate) fn seal_stored(
        &self,
        to: NodeId,
        member: &Member,
        value: &impl Stored,
    ) -> Result<Bytes, WireError> {
        let format = self.state.read().state.format();
        self.seal(to, member, &Encoded::new(format, value).map_err(invalid)?)
    }

    /// Decodes a message of [`seal_stored`](Self::seal_stored).
    pub(crate) fn open_stored<T: Stored>(&self, bytes: &[u8]) -> Result<T, WireError> {
        self.open::<Encoded>(bytes)?.decode().map_err(invalid)
    }

    /// Returns an error if this node is quarantined. It then neither sends nor accepts messages, so
    /// it cannot vote, lead or follow.
    fn check_quarantine(&self) -> Result<(), WireError> {
        if self.state.divergence.quarantine_reason().is_none() {
            return Ok(());
        }
        let text = format!(
            "node {} is quarantined; `tiercelctl cluster doctor` shows the reason",
            self.node
        );
        Err(WireError::new(ErrorCode::Unavailable, text))
    }
}
