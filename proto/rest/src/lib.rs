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

pub use accounts::{
    LinkLogin, Login, LoginOptions, NewToken, NewUser, OidcIdentity, PasswordChange, PasswordLink,
    PasswordReset, Role, Secret, Session, Token, TokenAdded, Tokens, User, UserChange, Users,
};
pub use agents::{Agent, AgentAdded, AgentToken, AgentTokens, Agents, NewAgent, NewAgentToken};
pub use alerts::{
    Alert, Alerts, Duplicate, Group, MatchedRoute, OtherRoute, Outcome, RouteTest, Sender,
};
pub use bundles::{
    NewRuleBundle, Rollback, RuleBundle, RuleBundleAdded, RuleBundleDiff, RuleBundles,
};
pub use cluster::{
    Addresses, AuditEntry, AuditLog, Author, Force, HealthReport, NewMember, NodeHealth,
    Replacement, Response, Snapshot, TransferTarget,
};
pub use config::{Config, ConfigChange, ConfigQuery, ConfigVersion, ConfigVersions, NewConfig};
pub use exceptions::{Exception, ExceptionField, ExceptionPreview, Exceptions, NewException};
pub use findings::{
    Duplicates, Finding, Findings, NewNote, NewStatus, NewView, Note, Notes, StreamEvent,
    StreamStatus, View, Views,
};
pub use incidents::{
    Artifact, Artifacts, ChangedFindings, Incident, IncidentDetails, IncidentFinding,
    IncidentStatus, Incidents, Notified, Queue, QueueItem, QueueRow, QueueSection, TimelineEntry,
};
pub use notifications::{
    AlertNotification, AlertNotifications, Attempt, HeldPolicy, LocalAttempts, Notification,
    Notifications, Receiver, ReceiverTest, Receivers, Resend, ResendAlerts, Resent, Route, Routes,
    Step,
};
pub use processes::{Process, ProcessAlert, ProcessTree};
pub use revocations::{NewRevocation, Revocation, Revocations};
pub use rules::{Macro, Rule, RuleDefinition, RuleDetails, Rules};
pub use search::{
    Condition, ConditionCheck, ConditionError, Facet, FacetValue, Facets, Field, Fields, Histogram,
    PageQuery, Priority, SearchQuery,
};
pub use silences::{
    Matcher, NewSilence, Preview, Recurrence, Silence, SilenceAdded, SilenceStatus, TopResource,
    TopRule,
};
pub use status::{
    Component, Counters, History, JoiningMember, Member, Node, NotificationCounters, RejectedAlert,
    Status,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    pub code: String,
    /// Message for people.
    pub message: String,
    /// Next step.
    pub hint: String,
}

/// Response without content.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}
