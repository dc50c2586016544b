//! Proposal results and errors.

use serde::{Deserialize, Serialize};

use crate::protocol::types::{Member, MemberId};
use futures::future::BoxFuture;
use tiercel_state::{Batch, BatchReply, HeartbeatReport};

/// The result of admitting alert batches, which means committing and applying them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitResult {
    /// Log index of the entry that contains the batches.
    pub log_index: u64,
    /// One reply for each batch.
    pub replies: Vec<BatchReply>,
}

/// A proposal that failed or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// This member is not the leader. Nothing was proposed.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<(MemberId, Member)>,
    },
    /// This member is the leader, but has lost contact with the quorum. Nothing was proposed.
    #[error("no quorum for {last_contact_ms}ms")]
    NoQuorum {
        /// Time since the last contact with a quorum, in milliseconds.
        last_contact_ms: u64,
    },
    /// Too many proposals are pending. Nothing was proposed.
    #[error("too many pending proposals; retry later")]
    Busy,
    /// The deadline passed or the connection failed. The proposal may have been committed, or may
    /// be committed later.
    #[error("no response in time; the proposal may have been committed")]
    Unknown,
    /// The member is shutting down. Nothing was proposed.
    #[error("member is shutting down")]
    Stopping,
}

/// Handles proposals forwarded by followers. This member must be the leader, because a proposal is
/// forwarded only once.
pub trait ProposalForwarding: Send + Sync + 'static {
    /// Proposes the alert batches, and returns after they are committed and applied.
    fn admit(&self, batches: Vec<Batch>) -> BoxFuture<'_, Result<AdmitResult, ProposeError>>;

    /// Records heartbeats that agents sent to a follower.
    fn record_heartbeats(&self, heartbeats: Vec<HeartbeatReport>) -> Result<(), ProposeError>;
}
