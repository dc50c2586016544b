//! Requests and responses of the REST API `/api/v1`, and of the silences in `/api/v2`.
//!
//! The descriptions are part of the OpenAPI document. Times are RFC 3339 strings in UTC. Clients ignore unknown fields and
//! use defaults for missing ones, so that they work with servers of another release.

#![warn(missing_docs)]

mod accounts;
mod agents;
mod alerts;
mod bundles;
mod cluster;
mod config;
mod exceptions;
mod findings;
mod incidents;
mod notifications;
mod processes;
mod revocations;
mod rules;
mod search;
mod silences;
mod status;
mod string_enum;

pub use accounts::{
    LinkLogin, Login, LoginMethod, LoginOptions, NewToken, NewUser, OidcIdentity, PasswordChange,
    PasswordLink, PasswordReset, Role, Secret, Session, Token, TokenAdded, Tokens, User,
    UserChange, Users,
};
pub use agents::{
    Agent, AgentAdded, AgentState, AgentToken, AgentTokens, Agents, NewAgent, NewAgentToken,
};
pub use alerts::{
    Alert, Alerts, Duplicate, Group, MatchedRoute, OtherRoute, Outcome, OutcomeKind, Priority,
    RouteTest, Sender, SenderKind,
};
pub use bundles::{
    NewRuleBundle, Rollback, RolloutState, RuleBundle, RuleBundleAdded, RuleBundleDiff, RuleBundles,
};
pub use cluster::{
    Addresses, AuditEntry, AuditLog, Author, AuthorKind, Force, HealthReport, NewMember,
    NodeHealth, Replacement, Response, Snapshot, TransferTarget,
};
pub use config::{Config, ConfigChange, ConfigQuery, ConfigVersion, ConfigVersions, NewConfig};
pub use exceptions::{
    Exception, ExceptionField, ExceptionOperator, ExceptionPreview, Exceptions, NewException,
};
pub use findings::{
    Classification, Duplicates, Finding, FindingStatus, Findings, NewNote, NewStatus, NewView,
    Note, NoteSubjectKind, Notes, StreamEvent, StreamStatus, TargetStatus, View, Views,
};
pub use incidents::{
    Artifact, ArtifactKind, Artifacts, ChangedFindings, Incident, IncidentDetails, IncidentFinding,
    IncidentStatus, Incidents, Notified, Queue, QueueItem, QueueRow, QueueRowKind, QueueSection,
    TimelineEntry,
};
pub use notifications::{
    AlertNotification, AlertNotifications, Attempt, FailureReason, HeldDecision, HeldPolicy,
    LocalAttempts, Notification, NotificationState, Notifications, Receiver, ReceiverMode,
    ReceiverTest, Receivers, Resend, ResendAlerts, Resent, Route, Routes, Step, StepKind,
};
pub use processes::{Process, ProcessAlert, ProcessTree};
pub use revocations::{CertificateRole, NewRevocation, Revocation, Revocations};
pub use rules::{Macro, Rule, RuleDefinition, RuleDetails, Rules};
pub use search::{
    Condition, ConditionCheck, ConditionError, ConditionErrorCode, Facet, FacetValue, Facets,
    Field, FieldArgument, FieldType, Fields, Histogram, MinimumPriority, PageQuery, SearchQuery,
};
pub use silences::{
    Matcher, NewSilence, Preview, Recurrence, Silence, SilenceAdded, SilenceState, SilenceStatus,
    TopResource, TopRule,
};
pub use status::{
    Component, ComponentState, Counters, History, JoiningMember, Member, Node,
    NotificationCounters, RaftRole, RejectedAlert, RejectionReason, Status,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// Response to a failed request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorResponse {
    /// The error.
    pub error: ErrorDetails,
}

/// Reason why a request failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetails {
    /// Code for programs.
    pub code: ErrorCode,
    /// Message for people.
    pub message: String,
    /// Next step.
    pub hint: String,
}

string_enum! {
    /// Kind of an error, for programs.
    pub enum ErrorCode {
        InvalidParameter = "invalid_parameter",
        Unauthorized = "unauthorized",
        LoginFailed = "login_failed",
        PasswordChangeRequired = "password_change_required",
        TooManyLogins = "too_many_logins",
        NotFound = "not_found",
        MethodNotAllowed = "method_not_allowed",
        Forbidden = "forbidden",
        Rejected = "rejected",
        Unavailable = "unavailable",
        UnknownOutcome = "unknown_outcome",
        Internal = "internal",
    }
}

/// Response without content.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}
