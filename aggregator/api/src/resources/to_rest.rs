//! Conversions from internal types to their REST API equivalents.

use tiercel_alert::{OriginKind, Priority};
use tiercel_rest as rest;
use tiercel_state::{
    AgentState, AlertOutcome, AuthorKind, Classification, FailureReason, IncidentStatus,
    LoginMethod, NotificationInfo, NotificationState, SenderKind, SilenceState, State, rfc3339,
};
use tiercel_tls::ClientRole;

use crate::member::inputs::RejectionReason;

pub(crate) fn priority(priority: Priority) -> rest::Priority {
    match priority {
        Priority::Emergency => rest::Priority::Emergency,
        Priority::Alert => rest::Priority::Alert,
        Priority::Critical => rest::Priority::Critical,
        Priority::Error => rest::Priority::Error,
        Priority::Warning => rest::Priority::Warning,
        Priority::Notice => rest::Priority::Notice,
        Priority::Informational => rest::Priority::Informational,
        Priority::Debug => rest::Priority::Debug,
    }
}

pub(crate) fn incident_status(status: IncidentStatus) -> rest::IncidentStatus {
    match status {
        IncidentStatus::Open => rest::IncidentStatus::Open,
        IncidentStatus::Acknowledged => rest::IncidentStatus::Acknowledged,
        IncidentStatus::Resolved => rest::IncidentStatus::Resolved,
        IncidentStatus::Expired => rest::IncidentStatus::Expired,
    }
}

pub(crate) fn origin_kind(kind: OriginKind) -> rest::OriginKind {
    match kind {
        OriginKind::Login => rest::OriginKind::Login,
        OriginKind::Job => rest::OriginKind::Job,
        OriginKind::Service => rest::OriginKind::Service,
        OriginKind::Workload => rest::OriginKind::Workload,
        OriginKind::ExecSession => rest::OriginKind::ExecSession,
        OriginKind::Container => rest::OriginKind::Container,
        OriginKind::KubernetesUser => rest::OriginKind::KubernetesUser,
        OriginKind::CloudUser => rest::OriginKind::CloudUser,
        OriginKind::Host => rest::OriginKind::Host,
        OriginKind::Component => rest::OriginKind::Component,
        OriginKind::Overflow => rest::OriginKind::Overflow,
    }
}

pub(crate) fn classification(classification: Classification) -> rest::Classification {
    match classification {
        Classification::TruePositive => rest::Classification::TruePositive,
        Classification::Benign => rest::Classification::Benign,
        Classification::FalsePositive => rest::Classification::FalsePositive,
    }
}

pub(crate) fn outcome(outcome: &AlertOutcome) -> rest::OutcomeKind {
    match outcome {
        AlertOutcome::Notified { .. } => rest::OutcomeKind::Notified,
        AlertOutcome::Duplicate { .. } => rest::OutcomeKind::Duplicate,
        AlertOutcome::RateLimited => rest::OutcomeKind::RateLimited,
        AlertOutcome::NoRoute => rest::OutcomeKind::NoRoute,
        AlertOutcome::Acknowledged { .. } => rest::OutcomeKind::Acknowledged,
        AlertOutcome::Inhibited { .. } => rest::OutcomeKind::Inhibited,
        AlertOutcome::Silenced { .. } => rest::OutcomeKind::Silenced,
        AlertOutcome::Muted { .. } => rest::OutcomeKind::Muted,
    }
}

pub(crate) fn sender_kind(kind: SenderKind) -> rest::SenderKind {
    match kind {
        SenderKind::Agent => rest::SenderKind::Agent,
        SenderKind::HttpInput => rest::SenderKind::HttpInput,
        SenderKind::Cluster => rest::SenderKind::Cluster,
    }
}

pub(crate) fn silence_state(state: SilenceState) -> rest::SilenceState {
    match state {
        SilenceState::Pending => rest::SilenceState::Pending,
        SilenceState::Active => rest::SilenceState::Active,
        SilenceState::Expired => rest::SilenceState::Expired,
    }
}

pub(crate) fn notification(info: &NotificationInfo) -> rest::Notification {
    rest::Notification {
        id: info.id.0,
        receiver: info.receiver.to_string(),
        summary: info.summary.clone(),
        state: notification_state(info.state),
        created_at: rfc3339(info.created_at),
        at: rfc3339(info.at),
        attempts: info.attempts,
        error: info.error.as_deref().map(str::to_owned),
    }
}

fn notification_state(state: NotificationState) -> rest::NotificationState {
    match state {
        NotificationState::Pending => rest::NotificationState::Pending,
        NotificationState::Sending => rest::NotificationState::Sending,
        NotificationState::Failed => rest::NotificationState::Failed,
    }
}

pub(crate) fn failure_reason(reason: FailureReason) -> rest::FailureReason {
    match reason {
        FailureReason::Rejected => rest::FailureReason::Rejected,
        FailureReason::Expired => rest::FailureReason::Expired,
        FailureReason::Restored => rest::FailureReason::Restored,
        FailureReason::ResultUnknown => rest::FailureReason::ResultUnknown,
    }
}

pub(crate) fn rejection_reason(reason: RejectionReason) -> rest::RejectionReason {
    match reason {
        RejectionReason::Token => rest::RejectionReason::Token,
        RejectionReason::Method => rest::RejectionReason::Method,
        RejectionReason::Body => rest::RejectionReason::Body,
        RejectionReason::Json => rest::RejectionReason::Json,
        RejectionReason::Alert => rest::RejectionReason::Alert,
        RejectionReason::NotStored => rest::RejectionReason::NotStored,
    }
}

pub(crate) fn coverage(state: &State) -> rest::Coverage {
    let coverage = state.coverage();
    let unlisted = state.agents().unlisted_clusters().into_iter();
    rest::Coverage {
        protected: coverage.protected,
        expected: coverage.expected,
        unlisted_clusters: unlisted.map(str::to_owned).collect(),
    }
}

pub(crate) fn agent_state(state: AgentState) -> rest::AgentState {
    match state {
        AgentState::Connected => rest::AgentState::Connected,
        AgentState::Offline => rest::AgentState::Offline,
        AgentState::Pending => rest::AgentState::Pending,
        AgentState::Rejected => rest::AgentState::Rejected,
        AgentState::Stopped => rest::AgentState::Stopped,
    }
}

pub(crate) fn component_state(state: tiercel_health::State) -> rest::ComponentState {
    match state {
        tiercel_health::State::Ok => rest::ComponentState::Ok,
        tiercel_health::State::Degraded => rest::ComponentState::Degraded,
        tiercel_health::State::Failed => rest::ComponentState::Failed,
    }
}

pub(crate) fn raft_role(role: tiercel_raft::Role) -> rest::RaftRole {
    match role {
        tiercel_raft::Role::Leader => rest::RaftRole::Leader,
        tiercel_raft::Role::Follower => rest::RaftRole::Follower,
        tiercel_raft::Role::Candidate => rest::RaftRole::Candidate,
        tiercel_raft::Role::Learner => rest::RaftRole::Learner,
        tiercel_raft::Role::Stopping => rest::RaftRole::Stopping,
    }
}

pub(crate) fn certificate_role(role: tiercel_tls::Role) -> rest::CertificateRole {
    match role {
        tiercel_tls::Role::Agent => rest::CertificateRole::Agent,
        tiercel_tls::Role::Aggregator => rest::CertificateRole::Aggregator,
        tiercel_tls::Role::Client => rest::CertificateRole::Client,
    }
}

pub(crate) fn role(role: ClientRole) -> rest::Role {
    match role {
        ClientRole::Viewer => rest::Role::Viewer,
        ClientRole::Analyst => rest::Role::Analyst,
        ClientRole::Responder => rest::Role::Responder,
        ClientRole::Admin => rest::Role::Admin,
    }
}

pub(crate) fn author_kind(kind: AuthorKind) -> rest::AuthorKind {
    match kind {
        AuthorKind::Certificate => rest::AuthorKind::Certificate,
        AuthorKind::User => rest::AuthorKind::User,
        AuthorKind::Token => rest::AuthorKind::Token,
        AuthorKind::Member => rest::AuthorKind::Member,
        AuthorKind::Agent => rest::AuthorKind::Agent,
        AuthorKind::Link => rest::AuthorKind::Link,
        AuthorKind::PagerDuty => rest::AuthorKind::PagerDuty,
    }
}

pub(crate) fn login_method(method: &LoginMethod) -> rest::LoginMethod {
    match method {
        LoginMethod::None => rest::LoginMethod::None,
        LoginMethod::Password(_) => rest::LoginMethod::Password,
        LoginMethod::Link { .. } => rest::LoginMethod::Link,
        LoginMethod::Oidc(_) => rest::LoginMethod::Oidc,
    }
}
