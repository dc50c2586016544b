//! Cluster changes requested by operators. Any member accepts them and forwards them to the leader.

use crate::protocol::join_token::JoinToken;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::MemberId;
use serde::{Deserialize, Serialize};
use tiercel_state::{Author, MembershipError};
use uuid::Uuid;

/// A change to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Create a join token for a new member.
    Add {
        /// The name in the new member's certificate.
        name: String,
        /// The address that peers connect to.
        raft: String,
        /// The address that agents connect to.
        ingest: String,
        /// Whether the token can be exchanged for the cluster's keys.
        needs_keys: bool,
    },
    /// Admit a new member that presents its join token. Sent by the new member itself.
    Join {
        /// The ID in the join token.
        member_id: MemberId,
        /// SHA-256 of the secret in the join token.
        token_hash: [u8; 32],
        name: String,
        /// The new member's disk ID.
        disk_id: Uuid,
    },
    /// Promote a learner to a voter. The learner must have caught up with the log.
    Promote {
        /// The learner.
        member_id: MemberId,
        /// Skip the check that enough voters respond.
        force: bool,
    },
    /// Remove a member, or cancel an unused join token.
    Remove {
        /// The current or joining member.
        member_id: MemberId,
        /// Skip the checks that enough voters respond and that no alert history would be lost.
        force: bool,
    },
    /// Atomically replace a voter with a learner that has caught up.
    Replace {
        /// The voter to remove.
        old: MemberId,
        /// The learner to promote.
        new: MemberId,
        /// Skip the checks that enough voters respond and that no alert history would be lost.
        force: bool,
    },
    /// Transfer leadership to another voter.
    TransferLeadership {
        /// The new leader. Defaults to the reachable follower with the longest log.
        to: Option<MemberId>,
    },
    /// Finalize an upgrade: use the newest data format that all members support.
    FinalizeUpgrade,
    /// Change a member's addresses.
    ChangeAddresses {
        /// The member to update.
        member_id: MemberId,
        /// The new address that peers connect to.
        raft: String,
        /// The new address that agents connect to.
        ingest: String,
        /// Skip the check that enough voters respond.
        force: bool,
    },
}

/// An operation that a member forwards to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OperationRequest {
    pub(crate) author: Author,
    pub(crate) operation: Operation,
}

/// Result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Description of the result for the operator.
    pub message: String,
    /// The affected member.
    pub member_id: Option<MemberId>,
    /// The secret join token for a new member.
    pub token: Option<JoinToken>,
}

impl Outcome {
    /// Creates a cluster-wide outcome.
    pub(crate) fn for_cluster(message: String) -> Self {
        Self {
            message,
            member_id: None,
            token: None,
        }
    }

    /// Creates an outcome for one member.
    pub(crate) fn for_member(member_id: MemberId, message: String) -> Self {
        Self {
            message,
            member_id: Some(member_id),
            token: None,
        }
    }
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OperationError {
    /// The operation isn't possible in the cluster's current state. Nothing was changed.
    #[error("{reason}")]
    Rejected {
        reason: String,
        /// The next step for the operator.
        hint: String,
    },
    /// The operation is temporarily unavailable, for example during an election. Nothing was
    /// changed.
    #[error("{reason}")]
    Unavailable { reason: String },
    /// The leader changed or did not respond in time. The change may have been applied.
    #[error(
        "the leader did not respond in time, but the change may have been applied; check \
         `tiercelctl cluster status` before retrying"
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
            "`tiercelctl cluster status` lists current and joining members",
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
