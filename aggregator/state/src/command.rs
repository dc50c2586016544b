//! Commands: the only way to change the replicated state.

use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use uuid::Uuid;

use crate::delivery::attempt::{Completion, Owner};
use crate::fleet::producers::ItemSpan;
use crate::{
    AgentUpdates, ArchivedBatch, Author, Effect, LinkKey, MembershipChange, MembershipError,
    NotificationId, Policy, StoredAlert, UnixMillis, UserAction, UserActionError,
};

/// A command in the Raft log. Changes that a person, a program or a member requested have an
/// [`Author`]; the leader proposes all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster ID. Only the first such command has an effect.
    InitCluster {
        cluster_id: Uuid,
        /// The first format of the cluster.
        format: u32,
        /// Signs links in notifications.
        link_key: LinkKey,
    },
    /// Accepts alerts.
    Admit(Admission),
    /// Claims pending notifications, each for one delivery attempt.
    Claim {
        /// Time of the command.
        at: UnixMillis,
        /// The leader that will send them.
        owner: Owner,
        /// Time limit for the attempt. When it has passed, another leader may expire the claim.
        valid_ms: u64,
        /// Notifications to claim.
        ids: Vec<NotificationId>,
    },
    /// Records the results of delivery attempts.
    Complete {
        /// Time of the command.
        at: UnixMillis,
        /// The leader that sent them.
        owner: Owner,
        /// The results.
        completions: Vec<Completion>,
    },
    /// Expires claims of a previous leader whose time limit has passed. Their results remain
    /// unknown.
    ExpireClaims {
        /// Time of the command.
        at: UnixMillis,
        /// Notifications to retry, each with the attempt whose claim expires.
        attempts: Vec<(NotificationId, u32)>,
        /// Notifications to fail because their receivers use at-most-once delivery.
        failed: Vec<(NotificationId, u32)>,
    },
    /// Advances the time of the state.
    Tick {
        /// The new time.
        at: UnixMillis,
    },
    /// Changes the members of the cluster or its format.
    ChangeMembership {
        /// Time of the command.
        at: UnixMillis,
        /// Who requested it.
        author: Author,
        change: MembershipChange,
    },
    /// Applies the action of a user.
    UserAction {
        /// When the leader received the action.
        at: UnixMillis,
        /// Who requested it.
        author: Author,
        action: UserAction,
    },
    /// Applies changes of agents.
    UpdateAgents(AgentUpdates),
    /// Enqueues a watchdog notification.
    SendWatchdog {
        /// Time of the command.
        at: UnixMillis,
        /// Content and receivers of the notification.
        alert: StoredAlert,
    },
    /// Advances the cursor of an archive.
    AdvanceArchive {
        at: UnixMillis,
        /// The result of the batch.
        batch: ArchivedBatch,
    },
}

impl fmt::Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InitCluster { cluster_id, .. } => write!(formatter, "init cluster {cluster_id}"),
            Self::Admit(admission) => {
                write!(formatter, "admit {} batches", admission.batches.len())
            }
            Self::Claim { ids, .. } => write!(formatter, "claim {} notifications", ids.len()),
            Self::Complete { completions, .. } => {
                write!(formatter, "complete {} attempts", completions.len())
            }
            Self::ExpireClaims {
                attempts, failed, ..
            } => {
                write!(formatter, "expire {} claims", attempts.len() + failed.len())
            }
            Self::Tick { at } => write!(formatter, "tick {at}"),
            Self::ChangeMembership { author, .. } => {
                write!(formatter, "change membership for {author}")
            }
            Self::UserAction { author, .. } => write!(formatter, "user action of {author}"),
            Self::UpdateAgents(agent_updates) => {
                write!(formatter, "update {} agents", agent_updates.updates.len())
            }
            Self::SendWatchdog { at, .. } => write!(formatter, "send watchdog at {at}"),
            Self::AdvanceArchive { batch, .. } => {
                write!(formatter, "advance archive {}", batch.receiver)
            }
        }
    }
}

/// Batches that arrived at about the same time and are committed together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// When the leader received them.
    pub received_at: UnixMillis,
    /// Limits of the leader. They are part of the command, so all replicas apply the same limits to
    /// an alert.
    pub policy: Policy,
    pub batches: Vec<Batch>,
}

/// Consecutive items from one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub numbering: Numbering,
    /// The items in order.
    pub items: Vec<Item>,
}

/// Where the sequence numbers of the alerts in a batch come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Numbering {
    /// The spool of an agent. Retransmitted alerts are detected by their sequence.
    Spool {
        node: Text,
        spool: SpoolId,
        /// The number of the sender's start.
        generation: Generation,
        lane: Lane,
        /// Sequence of the first item.
        first: Sequence,
        /// The time of the sender's alert before the first item, if the sender has named it.
        previous_time_nanos: Option<u64>,
    },
    /// A source without sequence numbers, such as Falco's HTTP output. The state assigns the
    /// numbers.
    Direct,
    /// The items are no alerts, but activity in the form of alerts. The state numbers it separately.
    Activity,
}

/// One item of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all items are alerts")]
pub enum Item {
    Alert(StoredAlert),
    /// Alerts that the agent dropped.
    Skip {
        /// Number of skipped sequences, at least 1.
        count: u64,
        /// Why they were dropped.
        reason: Text,
    },
    /// An item that is no valid alert. It uses a sequence, so the lane does not get stuck.
    Invalid {
        /// Why it is invalid.
        reason: Text,
    },
}

impl Item {
    /// Number of sequences that the item covers.
    pub fn sequences(&self) -> u64 {
        match self {
            Self::Alert(_) | Self::Invalid { .. } => 1,
            Self::Skip { count, .. } => *count,
        }
    }

    pub(crate) fn span(&self) -> ItemSpan {
        let time_nanos = match self {
            Self::Alert(alert) => Some(alert.time_nanos),
            Self::Skip { .. } | Self::Invalid { .. } => None,
        };
        ItemSpan {
            sequences: self.sequences(),
            time_nanos,
        }
    }
}

/// The reply to the proposer of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Replies to the batches, in order.
    Admitted(Vec<BatchReply>),
    /// The granted claims, each with the number of its attempt.
    Claimed(Vec<(NotificationId, u32)>),
    /// No result.
    Done,
    /// The affected node ID, or why the change was rejected.
    MembershipChanged(Result<u64, MembershipError>),
    /// Whether the action was applied.
    UserAction(Result<(), UserActionError>),
}

impl fmt::Display for Reply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admitted(batches) => write!(formatter, "admitted {} batches", batches.len()),
            Self::Claimed(claims) => write!(formatter, "claimed {} notifications", claims.len()),
            Self::Done | Self::UserAction(Ok(())) => formatter.write_str("done"),
            Self::MembershipChanged(Ok(_)) => formatter.write_str("membership changed"),
            Self::MembershipChanged(Err(error)) => write!(formatter, "rejected: {error}"),
            Self::UserAction(Err(error)) => write!(formatter, "rejected: {error}"),
        }
    }
}

/// Whether a batch was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchReply {
    /// All items up to `through` are stored.
    Accepted {
        /// Last stored sequence; for direct batches the last assigned number.
        through: Sequence,
    },
    /// The batch ends before `through`, the last stored sequence. It is a retransmission if the
    /// sender's alert with that sequence has this time, and otherwise a conflict.
    Unverified { through: Sequence, time_nanos: u64 },
    /// Items before the batch are missing. Nothing was stored.
    Gap {
        /// The next sequence that the cluster expects.
        expected: Sequence,
    },
    /// The IDs belong to other alerts, or to another agent. Nothing was stored.
    Conflict,
    /// The limit for spools is reached. Nothing was stored.
    Full,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// Reply to the proposer.
    pub reply: Reply,
    /// Actions for this node.
    pub effects: Vec<Effect>,
}
