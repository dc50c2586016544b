//! REST API errors. Each has a machine-readable code and a human-readable message and hint.

use std::time::Duration;

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tiercel_history::HistoryError;
use tiercel_http_server::Json;
use tiercel_proto::error::Chain;
use tiercel_raft::ProposeError;
use tiercel_rest::{ErrorCode, ErrorDetails, ErrorResponse};
use tiercel_state::UserActionError;

/// An error returned by a request handler.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    #[error("{message}")]
    InvalidParameter {
        /// The parameter's name and why it is invalid.
        message: String,
        /// Describes the expected value.
        hint: String,
    },
    /// The request has no valid credentials.
    #[error("{message}")]
    Unauthorized { message: &'static str },
    /// The password or one-time link is invalid.
    #[error("{message}")]
    LoginFailed { message: &'static str },
    /// The password is correct but must be changed before the user can log in.
    #[error("the initial password must be changed")]
    PasswordChangeRequired,
    /// There are too many failed or pending logins.
    #[error("too many login attempts; retry in {}s", retry_after.as_secs().max(1))]
    TooManyLogins {
        /// How long to wait before the next attempt.
        retry_after: Duration,
    },
    /// The object does not exist.
    #[error("{message}")]
    NotFound {
        /// Names the object that was not found.
        message: String,
        /// Where to find existing objects.
        hint: &'static str,
    },
    /// The path exists, but not for this method.
    #[error("method {method} is not allowed for this path")]
    MethodNotAllowed { method: String },
    /// The caller doesn't have the required permission.
    #[error("{message}")]
    Forbidden {
        /// Names the missing permission.
        message: String,
        /// Explains how to get the permission.
        hint: String,
    },
    /// The change conflicts with the cluster's current state.
    #[error("{message}")]
    Rejected {
        message: String,
        /// Suggests what to do next.
        hint: String,
    },
    /// The user tried to resolve an incident with findings that they haven't seen.
    #[error("{message}")]
    UnseenFindings { message: String },
    /// The cluster is currently unable to commit changes.
    #[error("{message}")]
    Unavailable { message: String },
    /// The alert database is unreachable or returned an unexpected response.
    #[error("{message}")]
    DatabaseUnavailable {
        message: String,
        /// Suggests what to do next.
        hint: &'static str,
    },
    #[error("timed out waiting for the leader; the change may still have been applied")]
    UnknownOutcome,
    /// An internal error. The details are logged.
    #[error("{message}")]
    Internal {
        /// Describes the operation that failed.
        message: &'static str,
    },
}

impl ApiError {
    /// Creates an error for an invalid parameter.
    pub(crate) fn invalid_parameter(
        name: &str,
        reason: impl std::fmt::Display,
        hint: impl Into<String>,
    ) -> Self {
        Self::InvalidParameter {
            message: format!("parameter {name}: {reason}"),
            hint: hint.into(),
        }
    }

    fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidParameter { .. } => ErrorCode::InvalidParameter,
            Self::Unauthorized { .. } => ErrorCode::Unauthorized,
            Self::LoginFailed { .. } => ErrorCode::LoginFailed,
            Self::PasswordChangeRequired => ErrorCode::PasswordChangeRequired,
            Self::TooManyLogins { .. } => ErrorCode::TooManyLogins,
            Self::NotFound { .. } => ErrorCode::NotFound,
            Self::MethodNotAllowed { .. } => ErrorCode::MethodNotAllowed,
            Self::Forbidden { .. } => ErrorCode::Forbidden,
            Self::Rejected { .. } => ErrorCode::Rejected,
            Self::UnseenFindings { .. } => ErrorCode::UnseenFindings,
            Self::Unavailable { .. } | Self::DatabaseUnavailable { .. } => ErrorCode::Unavailable,
            Self::UnknownOutcome => ErrorCode::UnknownOutcome,
            Self::Internal { .. } => ErrorCode::Internal,
        }
    }

    /// Returns a suggestion for fixing the error.
    pub(crate) fn hint(&self) -> &str {
        match self {
            Self::InvalidParameter { hint, .. } => hint,
            Self::Unauthorized { .. } => {
                "log in, use a certificate from `tiercel-certs issue client NAME`, or send \
                 `Authorization: Bearer TOKEN` with a token from `tiercelctl token create` or \
                 api.tokens"
            }
            Self::LoginFailed { .. } => {
                "for a new link, ask an admin to run `tiercelctl user reset-password NAME`"
            }
            Self::PasswordChangeRequired => {
                "log in to the web UI, or add `new_password` to POST /api/v1/session"
            }
            Self::TooManyLogins { .. } => {
                "the limit applies only to your address; logins from other addresses are unaffected"
            }
            Self::NotFound { hint, .. } | Self::DatabaseUnavailable { hint, .. } => hint,
            Self::MethodNotAllowed { .. } => "see GET /api/v1/openapi.json",
            Self::Forbidden { hint, .. } | Self::Rejected { hint, .. } => hint,
            Self::UnseenFindings { .. } => {
                "no changes were made; review the new findings and try again"
            }
            Self::Unavailable { .. } => {
                "run `tiercelctl cluster status` to check that the cluster has a quorum"
            }
            Self::UnknownOutcome => "check `tiercelctl cluster status` before you retry",
            Self::Internal { .. } => "check this member's log for details",
        }
    }
}

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> Self {
        tracing::error!(error = %Chain(&error), "failed to read the history");
        if let HistoryError::Database { message, hint } = error {
            return Self::DatabaseUnavailable { message, hint };
        }
        Self::Internal {
            message: "failed to read the history",
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        Self::Unavailable {
            message: format!("failed to commit the change: {error}"),
        }
    }
}

impl From<UserActionError> for ApiError {
    fn from(error: UserActionError) -> Self {
        let message = error.to_string();
        match error {
            UserActionError::NotFound => Self::NotFound {
                message,
                hint: "run the corresponding `tiercelctl ... list` command to find names and IDs",
            },
            UserActionError::Expired => Self::NotFound {
                message,
                hint: "no changes were made",
            },
            UserActionError::Exists => Self::Rejected {
                message,
                hint: "choose a different name".to_owned(),
            },
            UserActionError::UsesOidc => Self::Rejected {
                message,
                hint: "make this change in the identity provider".to_owned(),
            },
            UserActionError::ExceedsRole => Self::Forbidden {
                message,
                hint: "choose a lower role".to_owned(),
            },
            UserActionError::Outdated | UserActionError::ConfigChanged => Self::Rejected {
                message,
                hint: "retry the request".to_owned(),
            },
            UserActionError::UnseenFindings => Self::UnseenFindings { message },
            UserActionError::EndsTooEarly
            | UserActionError::Immutable
            | UserActionError::TooMany => Self::InvalidParameter {
                message,
                hint: "no changes were made".to_owned(),
            },
        }
    }
}

impl ApiError {
    pub(crate) fn status_code(&self) -> StatusCode {
        match self {
            Self::InvalidParameter { .. } => StatusCode::BAD_REQUEST,
            Self::Unauthorized { .. } => StatusCode::UNAUTHORIZED,
            Self::LoginFailed { .. } => StatusCode::UNAUTHORIZED,
            Self::TooManyLogins { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::NotFound { .. } => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::Forbidden { .. } | Self::PasswordChangeRequired => StatusCode::FORBIDDEN,
            Self::Rejected { .. } | Self::UnseenFindings { .. } => StatusCode::CONFLICT,
            Self::Unavailable { .. } | Self::DatabaseUnavailable { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::UnknownOutcome => StatusCode::GATEWAY_TIMEOUT,
            Self::Internal { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let error = ErrorDetails {
            code: self.code(),
            message: self.to_string(),
            hint: self.hint().to_owned(),
        };
        let mut response = (self.status_code(), Json(ErrorResponse { error })).into_response();

        let headers = response.headers_mut();
        if matches!(self, Self::Unauthorized { .. }) {
            let challenge = HeaderValue::from_static("Bearer realm=\"tiercel\"");
            headers.insert(WWW_AUTHENTICATE, challenge);
        }
        if let Self::TooManyLogins { retry_after } = self {
            headers.insert(RETRY_AFTER, retry_after.as_secs().max(1).into());
        }
        response
    }
}
