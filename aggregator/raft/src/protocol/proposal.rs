//! Results of proposals.

use serde::{Deserialize, Serialize};

use crate::protocol::types::{Member, NodeId};
use futures::future::BoxFuture;
use tiercel_state::{Batch, BatchReply, HeartbeatReport};

/// Result of batches that were committed and applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// Log index of the entry that contains the batches.
    pub log_index: u64,
    /// One reply for each batch.
    pub replies: Vec<BatchReply>,
}

/// Why a proposal has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// This node is not the leader. Nothing was proposed.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if there is one.
        leader: Option<(NodeId, Member)>,
    },
    /// This node is the leader, but has no recent contact with a quorum. Nothing was proposed.
    #[error("no quorum for {last_contact_ms} ms")]
    NoQuorum {
        /// Time since the last contact with a quorum, in milliseconds.
        last_contact_ms: u64,
    },
    /// Too many proposals are pending. Nothing was proposed.
    #[error("too many pending proposals, retry later")]
    Busy,
    /// The deadline passed or the connection failed. The proposal may have been committed, or may
    /// still be.
    #[error("no result in time, the proposal may have been committed")]
    Unknown,
    /// The node is stopping. Nothing was proposed.
    #[error("node is stopping")]
    Stopping,
}

/// Accepts proposals that a follower forwards. This node must be the leader, because a proposal is
/// forwarded only once.
pub trait ProposalForwarding: Send + Sync + 'static {
    /// Proposes the batches, and returns after they are committed and applied.
    fn admit(&self, batches: Vec<Batch>) -> BoxFuture<'_, Result<Admitted, ProposeError>>;

    /// Records heartbeats that agents sent to a follower.
    fn record_heartbeats(&self, heartbeats: Vec<HeartbeatReport>) -> Result<(), ProposeError>;
}
