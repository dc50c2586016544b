//! Actions of users. Like all changes they reach the state through the log.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use uuid::Uuid;

use super::{
    AccountChange, AgentTokenChange, BundleChange, Change, Decision, NewConfig, NewRevocation,
    NotificationId, RuleSet, SeenIncident, Silence, UnixMillis,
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
        /// What the author says about the decision, for the log of each incident.
        note: Text,
    },
    /// Resends dead letters.
    Resend {
        /// IDs of the notifications; those that are no dead letters are ignored.
        ids: Vec<NotificationId>,
    },
    /// Discards one receiver's dead letters. Unknown IDs are ignored.
    Discard {
        receiver: Text,
        notifications: Vec<NotificationId>,
        alerts: Vec<AlertId>,
    },
    /// Sends the pending notifications of a receiver now, not at the time of their next attempt.
    RetryNow {
        receiver: Text,
    },
    /// Removes an agent from the list. A running agent registers again with its next heartbeat, but
    /// an expired certificate of the agent is not renewed.
    RemoveAgent {
        agent: Text,
    },
    /// Makes a configuration the current version, if [`ConfigVersions`](crate::ConfigVersions)
    /// accepts it.
    ApplyConfig(NewConfig),
    /// Stores the rules of an agent. This is not added to the audit log: an agent could fill it.
    StoreRules(RuleSet),
    /// Changes a user, a session or a token.
    ChangeAccount(AccountChange),
    /// Changes a token with which hosts join as agents, or uses it.
    ChangeAgentToken(AgentTokenChange),
    /// Adds a change to the audit log that was made outside the replicated state, such as a backup.
    Record(Change),
    ChangeBundles(BundleChange),
    Revoke(NewRevocation),
    /// Advances the cluster's time to `time`, and confirms that a jump up to it is real. The clock
    /// that decides when old data is deleted then follows the jump at once.
    ConfirmTime {
        time: UnixMillis,
    },
    /// Records that an archive has accepted these alerts when they were sent again.
    ResentToArchive {
        receiver: Text,
        alerts: Vec<AlertId>,
    },
    /// Like [`Self::Record`], unless the same author has recorded the same change in the last minutes. A
    /// client that repeats a request after a failover then leaves one entry.
    RecordOnce(Change),
    /// Suspends or resumes response on all nodes. While it is suspended, nodes make only dry runs.
    SuspendResponse {
        is_suspended: bool,
    },
}
