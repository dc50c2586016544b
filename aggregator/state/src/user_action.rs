//! User actions. Like all other state changes, they are applied through the Raft log.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use uuid::Uuid;

use super::{
    AccountChange, AgentReplacement, AgentTokenChange, BundleChange, Change, Decision,
    EnrollmentRejection, KeyHandover, NewConfig, NewRevocation, NotificationId, RuleSet,
    SecretHash, SeenIncident, Silence, UnixMillis, WatchChange,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserAction {
    /// Adds a silence, or updates the one with the same ID.
    SetSilence(Silence),
    /// Expires a silence immediately.
    ExpireSilence {
        /// ID of the silence.
        id: Uuid,
    },
    /// Acknowledges, resolves, reopens, assigns or comments on incidents.
    Decide {
        /// Incidents that no longer exist are ignored.
        incidents: Vec<SeenIncident>,
        decision: Decision,
        /// The author's note, which is added to each incident's log.
        note: Text,
    },
    /// Queues dead letters for another delivery attempt.
    ResendDeadLetters {
        /// Notification IDs. Any that aren't dead letters are ignored.
        ids: Vec<NotificationId>,
    },
    /// Discards one receiver's dead letters. Unknown IDs are ignored.
    DiscardDeadLetters {
        receiver: Text,
        notifications: Vec<NotificationId>,
        alerts: Vec<AlertId>,
    },
    /// Retries a receiver's pending notifications immediately, skipping the backoff.
    RetryNow {
        receiver: Text,
    },
    /// Removes an agent from the registry. A running agent re-registers with its next heartbeat,
    /// but can no longer renew an expired certificate.
    RemoveAgent {
        agent: Text,
    },
    /// Makes a configuration the current version, if [`ConfigVersions`](crate::ConfigVersions)
    /// accepts it.
    ApplyConfig(NewConfig),
    /// Stores an agent's rules. This isn't audited, because an agent could flood the audit log.
    StoreRules(RuleSet),
    /// Changes a user, a session or a token.
    ChangeAccount(AccountChange),
    /// Changes an agent join token.
    ChangeAgentToken(AgentTokenChange),
    /// Records that an agent was issued a certificate, and adds it to the registry. With a join
    /// token, the name must be new.
    EnrollAgent {
        agent: Text,
        /// The join token to redeem, or `None` if Kubernetes vouched for the node.
        token_hash: Option<SecretHash>,
    },
    /// Like [`Self::EnrollAgent`], for a name that another host has used.
    ReplaceAgent(Box<AgentReplacement>),
    /// Records that a host with one of the cluster's join tokens couldn't enroll. This isn't audited,
    /// because the host could flood the audit log.
    RejectEnrollment {
        agent: Text,
        token_hash: SecretHash,
        reason: EnrollmentRejection,
    },
    /// Adds an audit log entry for an action outside the replicated state, such as a backup.
    Audit(Change),
    ChangeBundles(BundleChange),
    Revoke(NewRevocation),
    /// Advances cluster time to `time`. This also confirms that the jump isn't caused by a bad
    /// clock, so retention uses the new time immediately.
    ConfirmTime {
        time: UnixMillis,
    },
    /// Records that an archive accepted these resent alerts.
    ResentToArchive {
        receiver: Text,
        alerts: Vec<AlertId>,
    },
    /// Like [`Self::Audit`], but skipped if the same author recorded the same change in the last
    /// few minutes. This deduplicates requests that are retried after a failover.
    AuditOnce(Change),
    /// Suspends or resumes response actions on all nodes. While they are suspended, nodes perform
    /// only dry runs.
    SuspendResponse {
        is_suspended: bool,
    },
    /// Gives someone access to the cluster's keys and raises an alert.
    HandOverKeys(Box<KeyHandover>),
    ChangeWatches(WatchChange),
    /// Ends a restored cluster's [hold](crate::State::is_on_hold), if any.
    ResumeCluster,
    /// Adds or rotates a secret. The proposing member has the revision's value.
    StoreSecret {
        name: Text,
        revision: Uuid,
    },
}
