//! The replicated state machine: it applies committed commands and decides the outcome of each alert.
//!
//! The code here does no I/O, reads no clock, uses no random numbers and does not depend on the order of a hash map or
//! on the configuration of this node: a command contains everything that a decision needs. So replicas that applied the
//! same commands have identical states.

mod accounts;
mod agent_tokens;
mod agents;
mod alert;
mod archives;
mod audit;
pub mod codec;
mod command;
mod config;
mod counters;
mod dead_letters;
mod effect;
mod error;
mod expiring;
mod findings;
mod format;
mod groups;
mod inhibition;
mod membership;
mod notes;
mod notification;
mod outbox;
mod persistent_map;
mod policy;
mod producers;
mod rate_limit_summaries;
mod rate_limits;
mod receiver_sets;
mod route;
mod rule_bundles;
mod rule_sets;
mod silences;
mod spreads;
mod state;
#[cfg(test)]
mod tests;
mod time;
mod time_interval;
mod tracked_findings;
mod user_action;
mod views;

pub use accounts::{Access, AccountChange, ApiToken, Authenticated, LoginMethod, PasswordHash, SecretHash, User};
pub use agent_tokens::{AgentToken, AgentTokenChange};
pub use agents::{
    Agent, AgentChange, AgentReport, AgentState, AgentUpdate, AgentUpdates, Agents, EventRates, HeartbeatReport,
};
use alert::PendingFinding;
pub use alert::{DecodeAlertError, Grouping, Inhibition, Sender, SenderKind, StoredAlert, Target, decode_alert};
pub use archives::{ArchiveAlert, ArchiveCursor, ArchiveProgress, ArchivedBatch, Archives};
pub use audit::{AuditEntry, Author, AuthorKind, Change};
pub use command::{
    Admission, Applied, AttemptResult, Batch, BatchReply, Command, Completion, FailureReason, Item, Origin, Owner,
    Reply,
};
pub use config::{ConfigVersion, ConfigVersions, NewConfig};
pub use counters::Counters;
pub use effect::{AlertOutcome, Effect, Record};
pub use error::UserActionError;
pub use membership::{JoiningMember, Membership, MembershipChange, MembershipError};
pub use notes::{Note, NoteSubject};
pub use notification::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, LinkKey, Notification, NotificationEvent,
    NotificationId, RateLimitSummary,
};
pub use policy::{PendingPolicy, PendingPolicyError, Policy};
pub use route::{GroupBy, InhibitRule, Route, RouteResult, Targets};
pub use rule_bundles::{BUNDLES_FORMAT, Bundle, BundleChange, BundleReport, BundleResult, Rollout, RuleBundles, Stage};
pub use rule_sets::{RuleSet, RuleSets};
pub use silences::{Matchers, Silence, SilenceState};
pub use state::{
    Attempt, Backlog, DIRECT_SPOOL, Deliveries, Explanation, LastError, LoggedNotification, NewCluster,
    NotificationInfo, NotificationState, OpenClaim, State, direct_id, is_reserved, member_spool,
};
pub use time::UnixMillis;
pub use time_interval::{Period, TimeInterval};
pub use tracked_findings::{
    Acknowledgement, Classification, Decision, FindingStatus, NewStatus, Resolution, TrackedFinding,
};
pub use user_action::UserAction;
pub use views::View;
