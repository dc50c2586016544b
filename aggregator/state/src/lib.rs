//! The replicated state machine: it applies committed commands and decides the outcome of each
//! alert.
//!
//! The code here does no I/O, reads no clock, uses no random numbers and does not depend on the
//! order of a hash map or on the configuration of this node: a command contains everything that a
//! decision needs. So replicas that applied the same commands have identical states.
//!
//! # Main types
//!
//! - [`State`] has all tables. [`State::apply`] is the way to change them.
//! - A [`Command`] is an entry of the Raft log. It yields a [`Reply`] for its proposer, and
//!   [`Effect`]s for this node: alerts for the history, and notifications to send.
//! - A [`StoredAlert`] is an alert that the leader has parsed and routed with the [`Router`].
//!   Each accepted alert gets exactly one [`AlertOutcome`].
//! - An [`Incident`] has the alerts of one origin, such as a login or a workload, divided into
//!   findings. It is the only thing that people decide about.
//! - A *conversation* is what one receiver is told about one subject, and a [`Notification`] is one
//!   message of it.
//!
//! # Where to start reading
//!
//! Begin with `command.rs` and `apply/mod.rs`. Then follow an alert through `apply/decide.rs` into
//! its incident (`triage/incident.rs`) and through `apply/notify.rs` into its conversations
//! (`delivery/conversation.rs`). `apply/send.rs` enqueues its notification, and `apply/delivery.rs`
//! records the result. Only `apply/` changes several tables together; the other folders define the
//! tables. Read [`codec`] before you change a stored type.

mod accounts;
mod alert;
mod apply;
mod audit;
mod cluster;
pub mod codec;
mod collections;
mod command;
mod counters;
mod delivery;
mod effect;
mod error;
mod fleet;
mod format;
mod keys;
mod notification;
mod policy;
mod routing;
mod spools;
mod suppress;
#[cfg(test)]
mod tests;
mod time;
mod triage;
mod user_action;

pub use accounts::{
    Access, AccountChange, ApiToken, Authenticated, LoginMethod, OidcIdentity, PasswordHash,
    SecretHash, User,
};
pub use alert::{
    Audience, COMPONENT_STATE_FIELD, DecodeAlertError, Grouping, Inhibition, Sender, SenderKind,
    StoredAlert, Target, decode_alert, internal_alert,
};
pub use apply::{
    Attempt, Backlog, Deliveries, Explanation, LastError, LoggedNotification, NewCluster,
    NotificationInfo, NotificationState, OpenClaim, State, direct_id,
};
pub use audit::{AuditEntry, Author, AuthorKind, Change};
pub use cluster::config::{ConfigVersion, ConfigVersions, NewConfig};
pub use cluster::expiry_clock::TimeJump;
pub use cluster::membership::{JoiningMember, Membership, MembershipChange, MembershipError};
pub use command::{Admission, Applied, Batch, BatchReply, Command, Item, Numbering, Reply};
pub use counters::Counters;
pub use delivery::archives::{ArchiveAlert, ArchiveProgress, ArchivedBatch, Archives};
pub use delivery::attempt::{AttemptResult, Completion, FailureReason, Owner};
pub use effect::{AlertOutcome, AlertSink, ArchiveCursor, Effect, Record};
pub use error::UserActionError;
pub use fleet::agent_tokens::{AgentToken, AgentTokenChange};
pub use fleet::agents::Presence;
pub use fleet::agents::{
    Agent, AgentChange, AgentReport, AgentState, AgentUpdate, AgentUpdates, Agents, EventRates,
    HeartbeatReport,
};
pub use fleet::revocations::{NewRevocation, Revocation, Revocations};
pub use fleet::rule_bundles::{
    Bundle, BundleChange, BundleReport, BundleResult, Rollout, RuleBundles, Stage,
};
pub use fleet::rule_sets::{RuleSet, RuleSets};
pub use keys::{GroupKey, InhibitionKey, MessageKey};
pub use notification::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentThread, LinkKey,
    Notification, NotificationEvent, NotificationId, RateLimitSummary,
};
pub use policy::Policy;
pub use routing::route::{GroupBy, InhibitRule, Route, RouteResult, Targets};
pub use routing::router::Router;
pub use routing::time_interval::{Period, TimeInterval};
pub use spools::{DIRECT_SPOOL, is_reserved, member_spool};
pub use suppress::silences::{Matchers, Recurrence, Silence, SilenceState};
pub use tiercel_alert::{Fingerprint, SpreadKey};
pub use time::{UnixMillis, rfc3339};
pub use triage::decision::{
    Classification, Decision, IncidentEvent, IncidentStatus, LogEntry, SeenIncident,
};
pub use triage::incident::{Contributor, Incident, IncidentRule, Place};
pub use user_action::UserAction;
