//! Changes of the cluster that operators request. Any member accepts them and forwards them to the
//! leader.

use crate::protocol::join_token::JoinToken;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::NodeId;
use serde::{Deserialize, Serialize};
use tiercel_state::{Author, MembershipError};
use uuid::Uuid;

/// A change of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Create a join token for a new member.
    Add {
        /// The name in the certificate of the new member.
        name: String,
        /// The address of the new member for peers.
        raft: String,
        /// The address of the new member for agents.
        ingest: String,
    },
    /// Admit a node that presents its join token. The node itself sends this request.
    Join {
        /// The ID in the join token.
        node: NodeId,
        /// SHA-256 of the secret in the join token.
        token: [u8; 32],
        name: String,
        /// Identifies the disk of the node.
        disk: Uuid,
    },
    /// Promote a learner to a voter. The learner must have caught up with the log.
    Promote {
        /// The learner.
        node: NodeId,
        /// Skip the check that enough voters respond.
        force: bool,
    },
    /// Remove a member, or cancel the join token of a node that has not joined yet.
    Remove {
        /// The member or the joining node.
        node: NodeId,
        /// Skip the check that enough voters respond.
        force: bool,
    },
    /// Replace a voter by a learner that has caught up, in one step.
    Replace {
        /// The voter to remove.
        old: NodeId,
        /// The learner to promote.
        new: NodeId,
        /// Skip the check that enough voters respond.
        force: bool,
    },
    /// Transfer leadership to another voter.
    Transfer {
        /// The new leader; by default the reachable voter with the highest match index.
        to: Option<NodeId>,
    },
    /// Finalize an upgrade: use the newest data format that all members support.
    FinalizeUpgrade,
    /// Change the addresses of a member.
    ChangeAddresses {
        /// The member.
        node: NodeId,
        /// The new address of the member for peers.
        raft: String,
        /// The new address of the member for agents.
        ingest: String,
        /// Skip the check that enough voters respond.
        force: bool,
    },
}

/// An operation that a member forwards to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OperateRequest {
    pub(crate) by: Author,
    pub(crate) operation: Operation,
}

/// Result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Description of the result for the operator.
    pub message: String,
    /// The affected node.
    pub node: Option<NodeId>,
    /// The join token for a new member. It is a secret.
    pub token: Option<JoinToken>,
}

impl Outcome {
    /// Creates an outcome that concerns the whole cluster.
    pub(crate) fn of_cluster(message: String) -> Self {
        Self {
            message,
            node: None,
            token: None,
        }
    }

    /// Creates an outcome that concerns one node.
    pub(crate) fn of_node(node: NodeId, message: String) -> Self {
        Self {
            message,
            node: Some(node),
            token: None,
        }
    }
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OperationError {
    /// The operation is not possible in the current state of the cluster. Nothing was changed.
    #[error("{reason}")]
    Rejected {
        reason: String,
        /// The next step for the operator.
        hint: String,
    },
    /// The operation is temporarily not possible, for example during an election. Nothing was
    /// changed.
    #[error("{reason}")]
    Unavailable { reason: String },
    /// The leader changed or did not respond in time. The change may have been applied.
    #[error(
        "the leader did not respond in time, the change may have been applied; check `tiercelctl cluster status` before you retry"
    )]
    Unknown,
}

impl OperationError {
    pub(crate) fn rejected(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Rejected {
            reason: reason.into(),
            hint: hint.into(),
        }
    }

    pub(crate) fn unreachable(error: impl std::fmt::Display) -> Self {
        Self::Unavailable {
            reason: format!("failed to reach the leader: {error}"),
        }
    }
}

impl From<MembershipError> for OperationError {
    fn from(error: MembershipError) -> Self {
        Self::rejected(
            error.to_string(),
            "`tiercelctl cluster status` lists members and joining nodes",
        )
    }
}

impl From<ProposeError> for OperationError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unknown => Self::Unknown,
            ProposeError::NotLeader { .. }
            | ProposeError::NoQuorum { .. }
            | ProposeError::Busy
            | ProposeError::Stopping => Self::Unavailable {
                reason: error.to_string(),
            },
        }
    }
}
