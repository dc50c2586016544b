//! Request and response types for the `/api/v1` REST API and the `/api/v2` silences API.
//!
//! The aggregator serves these types, and `tiercelctl` and the agent consume them. The crate
//! contains almost no logic, and each module covers one resource. Start with [`Alert`], [`Finding`]
//! and [`Incident`], which build on each other. Types named `New...` are request bodies. Failed
//! requests return an [`ErrorResponse`].
//!
//! Doc comments become descriptions in the OpenAPI document, which is used to generate the web UI's
//! types. Timestamps are RFC 3339 strings in UTC.
//!
//! Clients must work with older and newer servers, so they ignore unknown fields, use defaults for
//! missing fields, and preserve unrecognized string enum values in the `Unknown` variant.

#![warn(missing_docs)]

mod accounts;
mod activity;
mod agents;
mod alerts;
mod assessment;
mod bundles;
mod cluster;
mod common;
mod config;
mod findings;
mod incidents;
mod notifications;
mod processes;
mod response;
mod revocations;
mod rules;
mod search;
mod silences;
mod status;
mod string_enum;

pub use accounts::{
    LinkLogin, Login, LoginMethod, LoginOptions, NewToken, NewUser, OidcIdentity, PasswordChange,
    PasswordLink, PasswordReset, Role, Session, Token, TokenAdded, Tokens, User, UserChange, Users,
};
pub use activity::{
    Activity, ActivityMatch, ActivitySearch, Command, Container, EntryReference, FlaggedEntry,
    IncidentMatch, IncidentMatches, Indicator, IndicatorKind, JournalExcerpt, LineageRelation,
    NewActivitySearch, SearchedHost,
};
pub use agents::{
    Agent, AgentAdded, AgentState, AgentToken, AgentTokens, Agents, Coverage, MissingHost,
    NewAgent, NewAgentToken, agent_join_command,
};
pub use alerts::{
    Alert, Alerts, Duplicate, MatchedRoute, Outcome, OutcomeKind, Priority, RouteGroup, RouteTest,
    Sender, SenderKind, SkippedRoute,
};
pub use assessment::{
    Assessment, AssessmentStatus, BLIND_SPOTS, Effect, EffectKind, RunningProcess,
};
pub use bundles::{
    NewRuleBundle, Rollback, RolloutState, RuleBundle, RuleBundleAdded, RuleBundleDiff, RuleBundles,
};
pub use cluster::{
    API_PORT, AuditEntry, AuditLog, Author, AuthorKind, BACKUP_WARNING_HEADER, ClusterChange,
    ConfirmedTime, HealthReport, INGEST_PORT, MemberAddresses, MemberHealth, MemberKeys,
    MemberKeysRequest, MembershipOptions, NewMember, ON_HOLD_HINT, RAFT_PORT, Replacement,
    Snapshot, TimeConfirmation, TransferTarget,
};
pub use common::{Empty, ErrorCode, ErrorDetails, ErrorResponse, Secret};
pub use config::{
    Config, ConfigChange, ConfigOwner, ConfigQuery, ConfigVersion, ConfigVersions, FILE_OWNER_HINT,
    NewConfig, NewConfigOwner, NewSecret, SHARED_CONFIG_KEYS, StoredSecret,
};
pub use findings::{Duplicates, Finding, FindingIncident, Findings, StreamEvent, StreamStatus};
pub use incidents::decisions::{
    DecisionAction, DecisionResult, NewDecision, NewSilenceProposal, SeenIncident, SilenceProposal,
};
pub use incidents::queue::{IncidentGroup, OmittedGroups, Queue, QueueCounts, QueueIncident};
pub use incidents::watches::{NewWatches, Watch, WatchCandidate, WatchCandidates, Watches};
pub use incidents::{
    Advice, Classification, Incident, IncidentDetails, IncidentRule, IncidentStatus, Incidents,
    LogEntry, LogEntryKind, Origin, OriginKind, RelatedIncident, Relation, TimelineEntry,
};
pub use notifications::{
    AlertNotification, AlertNotifications, Attempt, DeadLetter, DeadLetterSelection, DeadLetters,
    DiscardResult, FailureReason, LocalAttempts, MemberTest, Notification, NotificationState,
    Notifications, Receiver, ReceiverMode, ReceiverTest, Receivers, ResendResult, Route, Routes,
    Step, StepKind,
};
pub use processes::{Process, ProcessAlert, ProcessTree};
pub use response::{
    ActiveAction, HostKill, HostResponse, KillResult, NamedTarget, NewKill, NewResponse,
    PreviewedProcess, ResponseAction, ResponseOutcome, ResponseResult, ResponseTarget, Suspension,
    TargetProcess, UndoRequest,
};
pub use revocations::{CertificateRole, NewRevocation, Revocation, Revocations};
pub use rules::{Macro, Rule, RuleDefinition, RuleDetails, Rules, Verdicts};
pub use search::{
    Condition, ConditionCheck, ConditionError, ConditionErrorCode, Facet, FacetValue, Facets,
    Field, FieldArgument, FieldType, Fields, Histogram, MinimumPriority, PageQuery, SearchQuery,
};
pub use silences::{
    Matcher, NO_END, NewSilence, Preview, Recurrence, Silence, SilenceAdded, SilenceState,
    SilenceStatus, TopResource, TopRule,
};
pub use status::{
    Component, ComponentState, Counters, History, JoiningMember, LocalMember, Member,
    NotificationCounters, RaftRole, RejectedAlert, RejectionReason, Status,
};
