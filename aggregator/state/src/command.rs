//! Commands: the only way to change the replicated state.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use uuid::Uuid;

use crate::alert::StoredAlert;
use crate::audit::Author;
use crate::cluster::membership::{MembershipChange, MembershipError};
use crate::delivery::archives::ArchivedBatch;
use crate::delivery::attempt::{Completion, Owner};
use crate::effect::Effect;
use crate::error::UserActionError;
use crate::fleet::agents::AgentUpdates;
use crate::fleet::producers::ItemSpan;
use crate::notification::{LinkKey, NotificationId};
use crate::policy::Policy;
use crate::time::UnixMillis;
use crate::user_action::UserAction;

/// A command in the Raft log. Changes requested by a user, program or member have an [`Author`];
/// the rest originate with the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster ID. A no-op if it's already set.
    InitCluster {
        cluster_id: Uuid,
        /// The cluster's initial format version.
        format: u32,
        /// The key used to sign links in notifications.
        link_key: LinkKey,
    },
    /// Accepts alerts.
    Admit(Admission),
    /// Claims pending notifications, each for one delivery attempt.
    Claim {
        at: UnixMillis,
        /// The leader that will send the notifications.
        owner: Owner,
        /// The attempt's timeout, after which another leader may expire the claim.
        timeout_ms: u64,
        ids: Vec<NotificationId>,
    },
    /// Records the results of delivery attempts.
    Complete {
        at: UnixMillis,
        /// The leader that made the attempts.
        owner: Owner,
        completions: Vec<Completion>,
    },
    /// Expires a previous leader's timed-out claims. The results of those delivery attempts remain
    /// unknown.
    ExpireClaims {
        at: UnixMillis,
        /// Notifications to retry, each with the expired claim's attempt number.
        to_retry: Vec<(NotificationId, u32)>,
        /// Notifications to fail because their receivers use at-most-once delivery.
        to_fail: Vec<(NotificationId, u32)>,
    },
    /// Advances the state's clock.
    Tick {
        /// The new time.
        at: UnixMillis,
    },
    /// Changes the cluster's membership or format.
    ChangeMembership {
        at: UnixMillis,
        /// Who requested it.
        author: Author,
        change: MembershipChange,
    },
    /// Applies a user action.
    UserAction {
        /// When the leader received the action.
        at: UnixMillis,
        /// Who requested it.
        author: Author,
        action: UserAction,
    },
    /// Applies agent status changes.
    UpdateAgents(AgentUpdates),
    /// Enqueues a watchdog notification.
    SendWatchdog {
        at: UnixMillis,
        /// The notification's content and receivers.
        alert: Box<StoredAlert>,
    },
    /// Advances an archive's cursor.
    AdvanceArchive {
        at: UnixMillis,
        batch: ArchivedBatch,
    },
    /// Records the names of the configured receivers, and announces the ones that were removed. A
    /// no-op if the names are unchanged.
    UpdateReceivers {
        names: BTreeSet<Text>,
        /// An alert about each removed receiver.
        alerts: Admission,
        /// A notification to each removed receiver.
        last_messages: Vec<StoredAlert>,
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
                to_retry, to_fail, ..
            } => {
                write!(
                    formatter,
                    "expire {} claims",
                    to_retry.len() + to_fail.len()
                )
            }
            Self::Tick { at } => write!(formatter, "tick {at}"),
            Self::ChangeMembership { author, .. } => {
                write!(formatter, "change membership for {author}")
            }
            Self::UserAction { author, .. } => write!(formatter, "user action by {author}"),
            Self::UpdateAgents(agent_updates) => {
                write!(formatter, "update {} agents", agent_updates.updates.len())
            }
            Self::SendWatchdog { at, .. } => write!(formatter, "send watchdog at {at}"),
            Self::UpdateReceivers { names, .. } => {
                write!(formatter, "update {} receivers", names.len())
            }
            Self::AdvanceArchive { batch, .. } => {
                write!(formatter, "advance archive {}", batch.receiver)
            }
        }
    }
}

/// Batches that arrived at about the same time and are committed together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// When the leader received the batches.
    pub received_at: UnixMillis,
    /// The leader's policy. It's included in the command so that all members apply the same limits.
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

/// The source of a batch's sequence numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Numbering {
    /// An agent's spool. Retransmissions are detected by sequence number.
    Spool {
        node: Text,
        spool: SpoolId,
        /// Changes every time the sender restarts.
        generation: Generation,
        lane: Lane,
        /// The first item's sequence number.
        first: Sequence,
        /// The timestamp of the alert preceding this batch, if the sender provided it.
        previous_time_nanos: Option<u64>,
    },
    /// A source without sequence numbers. The state assigns them.
    Direct,
    /// Process activity from an agent's journal, sent in the form of alerts. The state numbers
    /// these items separately from real alerts.
    Activity,
}

/// One item in a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly all items are alerts")]
pub enum Item {
    Alert(StoredAlert),
    /// Alerts that the agent dropped.
    Skip {
        /// How many sequence numbers were skipped. At least 1.
        count: u64,
        /// Why they were dropped.
        reason: Text,
    },
    /// An invalid alert. It still consumes a sequence number so that the lane doesn't get stuck.
    Invalid {
        /// Why it is invalid.
        reason: Text,
    },
}

impl Item {
    /// Returns how many sequence numbers the item covers.
    pub fn sequence_count(&self) -> u64 {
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
            sequence_count: self.sequence_count(),
            time_nanos,
        }
    }
}

/// The reply to a command's proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Replies to the batches, in order.
    Admitted(Vec<BatchReply>),
    /// The granted claims and their attempt numbers.
    Claimed(Vec<(NotificationId, u32)>),
    /// The command has no return value.
    Done,
    /// The affected member ID or new format version, or why the change was rejected.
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
        /// The last sequence number stored or, for direct batches, assigned.
        through: Sequence,
    },
    /// The batch ends before `through`, the last stored sequence number. It's a retransmission if
    /// the sender's alert at `through` has the timestamp `time_nanos`, and a conflict otherwise.
    Unverified { through: Sequence, time_nanos: u64 },
    /// Items before the batch are missing. Nothing was stored.
    Gap {
        /// The next sequence number that the cluster expects.
        expected: Sequence,
    },
    /// The IDs belong to other alerts, or to another agent. Nothing was stored.
    Conflict,
    /// The cluster is already tracking the maximum number of spools. Nothing was stored.
    Full,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq)]
pub struct ApplyResult {
    /// Reply to the proposer.
    pub reply: Reply,
    /// Side effects for this member to perform.
    pub effects: Vec<Effect>,
}
