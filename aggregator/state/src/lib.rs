//! The replicated state machine, which applies committed commands and determines each alert's
//! outcome.
//!
//! This crate is deterministic. It doesn't perform I/O or depend on clocks, randomness, hash map
//! order or local configuration. Each command carries all the input it needs, so replicas that
//! apply the same commands end up in the same state.
//!
//! # Main types
//!
//! - [`State`] holds all the tables, and [`State::apply`] modifies them.
//! - A [`Command`] is a Raft log entry. It produces a [`Reply`] for the proposer and [`Effect`]s
//!   for the local member, such as alerts to write to the history and notifications to send.
//! - A [`StoredAlert`] is an alert that a member has parsed and routed with the [`Router`]. Each
//!   accepted alert gets exactly one [`AlertOutcome`].
//! - An [`Incident`] holds the alerts from one origin, such as a login or a workload, grouped into
//!   findings. Incidents are the unit of triage.
//! - A *conversation* tracks what one receiver has been sent about one subject. Each message in it
//!   is a [`Notification`].
//!
//! # Where to start reading
//!
//! Start with `command.rs` and `apply/mod.rs`. Then follow an alert through `apply/decide.rs` into
//! its incident (`triage/incident.rs`) and through `apply/notify.rs` into its conversations
//! (`delivery/conversation.rs`). `apply/send.rs` enqueues the notification, and `apply/delivery.rs`
//! records the result. Only `apply/` makes changes that span tables; the other directories define
//! the tables. Read [`codec`] before you change a stored type.
//!
//! # Other modules
//!
//! - `routing` selects an alert's receivers before the alert is proposed.
//! - `suppress` implements silences, inhibition and rate limits. An index narrows the silences down
//!   to the few that could match an alert.
//! - `apply/messages.rs` tracks posted messages so that they can be updated later.
//! - `apply/activity.rs` assigns journal activity to incidents, and `apply/responses.rs` adds
//!   response records to incident logs.
//! - `fleet/rule_bundles` decides which bundle version each node gets.
//! - `cluster/expiry_clock.rs` prevents a jump in cluster time from deleting data.
//! - `collections/quotas.rs` implements per-sender quotas.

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
mod exec;
mod fleet;
mod format;
mod handover;
mod keys;
mod notification;
mod outage;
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
pub use audit::{AuditEntry, Author, AuthorKind, Change, Creator};
pub use cluster::config::{ConfigOwner, ConfigSource, ConfigVersion, ConfigVersions, NewConfig};
pub use cluster::expiry_clock::TimeJump;
pub use cluster::membership::{JoiningMember, Membership, MembershipChange, MembershipError};
pub use cluster::secrets::Secrets;
pub use command::{Admission, ApplyResult, Batch, BatchReply, Command, Item, Numbering, Reply};
pub use counters::Counters;
pub use delivery::archives::{ArchiveAlert, ArchiveProgress, ArchivedBatch, Archives};
pub use delivery::attempt::{AttemptResult, Completion, FailureReason, Owner};
pub use effect::{AlertOutcome, AlertSink, ArchiveCursor, Effect, Record};
pub use error::UserActionError;
pub use exec::Exec;
pub use fleet::agent_tokens::{
    AgentReplacement, AgentToken, AgentTokenChange, AgentTokens, EnrollmentRejection, IssuedToken,
    TokenLimit, TokenStatus,
};
pub use fleet::agents::Presence;
pub use fleet::agents::{
    Absence, Agent, AgentChange, AgentReport, AgentState, AgentUpdate, AgentUpdates, Agents,
    Coverage, EventRates, HeartbeatReport, StopCause,
};
pub use fleet::revocations::{NewRevocation, Revocation, Revocations};
pub use fleet::rule_bundles::{
    Bundle, BundleChange, BundleReport, BundleResult, Rollout, RuleBundles, Stage,
};
pub use fleet::rule_sets::{RuleSet, RuleSets};
pub use fleet::watches::{Watch, WatchChange, Watches};
pub use handover::{KeyGrant, KeyHandover};
pub use keys::{GroupKey, InhibitionKey, MessageKey};
pub use notification::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentChange, IncidentThread,
    LinkKey, Notification, NotificationEvent, NotificationId, RateLimitSummary,
};
pub use outage::ReportedOutage;
pub use policy::Policy;
pub use routing::route::{GroupBy, InhibitRule, Route, RouteResult, Targets};
pub use routing::router::Router;
pub use routing::time_interval::{Period, TimeInterval};
pub use spools::{DIRECT_SPOOL, is_reserved, member_spool};
pub use suppress::silences::{Matchers, Recurrence, Silence, SilenceState};
pub use tiercel_alert::{Fingerprint, SpreadKey};
pub use time::{UnixMillis, rfc3339};
pub use triage::decision::{
    Attribution, Classification, Decision, IncidentEvent, IncidentStatus, LogEntry, Seen,
    SeenIncident,
};
pub use triage::incident::{Contributor, Incident, IncidentLocation, IncidentRule};
pub use user_action::UserAction;

/// The combined limits of the tables that grow with alerts: incidents, dead letters, and one
/// receiver's backlog. They can't depend on a machine's memory, because replicas must be identical.
pub const ALERT_TABLES_BYTES_MAX: usize = triage::incidents::LIMITS.total()
    + delivery::conversations::LIMITS.total()
    + delivery::dead_letters::BYTES_MAX;
