//! Type configuration of openraft, and short names for its types.

use std::fmt;

use crate::protocol::snapshot_file::SnapshotFile;
use serde::{Deserialize, Serialize};
use tiercel_state::Reply;
use tiercel_state::codec::Encoded;
use uuid::Uuid;

openraft::declare_raft_types!(
    /// Replicates [commands](tiercel_state::Command), encoded in the format of the cluster.
    pub TypeConfig:
        D = Encoded,
        R = Reply,
        NodeId = u64,
        Node = Member,
        SnapshotData = SnapshotFile,
);

/// ID of a node. It is assigned once and never reused.
pub type NodeId = u64;

/// Addresses and identity of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `host:port` for peers.
    pub raft: String,
    /// `host:port` for agents.
    pub ingest: String,
    /// Name in the certificate of the member. It is empty in a configuration, because only the node
    /// itself reports it.
    pub name: String,
    /// Identifies the disk; created with the log. A node that lost its disk also lost its votes,
    /// and its peers detect this by the changed value. Nil in a configuration.
    pub disk: Uuid,
}

impl Member {
    /// Creates a member with these addresses, without name and disk.
    pub fn at(raft: impl Into<String>, ingest: impl Into<String>) -> Self {
        Self {
            raft: raft.into(),
            ingest: ingest.into(),
            ..Self::default()
        }
    }
}

/// An address that is not `host:port`.
#[derive(Debug, thiserror::Error)]
#[error("expected host:port, found `{address}`")]
pub struct InvalidAddress {
    address: String,
}

/// Returns an error unless the text is `host:port`.
pub fn check_address(text: &str) -> Result<(), InvalidAddress> {
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains(char::is_whitespace) && port.parse::<u16>().is_ok()
    });
    if is_address {
        Ok(())
    } else {
        Err(InvalidAddress {
            address: text.to_owned(),
        })
    }
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} raft {} ingest {}",
            self.name, self.raft, self.ingest
        )
    }
}

/// An entry of the log.
pub type Entry = openraft::Entry<TypeConfig>;
/// Term and index of an entry.
pub type LogId = openraft::LogId<NodeId>;
/// The vote of a node in a term.
pub type Vote = openraft::Vote<NodeId>;
/// The members as of a log entry.
pub type Membership = openraft::StoredMembership<NodeId, Member>;
/// The last log entry and the members that a snapshot includes.
pub type SnapshotMeta = openraft::SnapshotMeta<NodeId, Member>;
/// A snapshot and its file.
pub type Snapshot = openraft::Snapshot<TypeConfig>;
/// A failed operation of the log or the state machine.
pub type StorageError = openraft::StorageError<NodeId>;
/// A failed call of openraft.
pub type RaftError<E = openraft::error::Infallible> = openraft::error::RaftError<NodeId, E>;
/// A running openraft node.
pub type Raft = openraft::Raft<TypeConfig>;
/// Metrics of a running openraft node.
pub(crate) type RaftMetrics = openraft::RaftMetrics<NodeId, Member>;
