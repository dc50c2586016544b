//! Errors of the REST API: a code for programs, a message and a hint for people.

use std::time::Duration;

use axum::Json;
use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tiercel_history::HistoryError;
use tiercel_proto::error::Chain;
use tiercel_raft::ProposeError;
use tiercel_rest::{ErrorCode, ErrorDetails, ErrorResponse};
use tiercel_state::UserActionError;

/// Reason why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    #[error("{message}")]
    InvalidParameter {
        /// Parameter and reason.
        message: String,
        /// Expected value.
        hint: String,
    },
    /// The request has no valid credentials.
    #[error("{message}")]
    Unauthorized { message: &'static str },
    /// A password or a one-time link is wrong.
    #[error("{message}")]
    LoginFailed { message: &'static str },
    /// The password is right, but only permits setting a new one.
    #[error("the initial password must be changed")]
    PasswordChangeRequired,
    /// Too many logins have failed, or too many wait.
    #[error("too many logins; retry in {} s", retry_after.as_secs().max(1))]
    TooManyLogins {
        /// The time until the next login is permitted.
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
    #[error("method {method} is not supported by this path")]
    MethodNotAllowed { method: String },
    /// The permission is missing.
    #[error("{message}")]
    Forbidden {
        /// Names the missing permission.
        message: String,
        /// Says how to get the permission.
        hint: String,
    },
    /// The state of the cluster does not permit the change.
    #[error("{message}")]
    Rejected {
        message: String,
        /// Next step.
        hint: String,
    },
    /// An incident has findings that the user who wants to resolve it has not seen.
    #[error("{message}")]
    UnseenFindings { message: String },
    /// The cluster cannot commit now.
    #[error("{message}")]
    Unavailable { message: String },
    /// The database with the alerts did not respond as expected.
    #[error("{message}")]
    DatabaseUnavailable {
        message: String,
        /// Next step.
        hint: &'static str,
    },
    #[error("the leader did not respond in time, the change may have been applied")]
    UnknownOutcome,
    /// An internal error, described in the log.
    #[error("{message}")]
    Internal {
        /// Failed operation.
        message: &'static str,
    },
}

impl ApiError {
    /// Creates an error for an invalid parameter.
    pub(crate) fn parameter(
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

    /// Returns what the user can do about the error.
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
                "the limit is for this address and user; other addresses can log in"
            }
            Self::NotFound { hint, .. } | Self::DatabaseUnavailable { hint, .. } => hint,
            Self::MethodNotAllowed { .. } => "see GET /api/v1/openapi.json",
            Self::Forbidden { hint, .. } | Self::Rejected { hint, .. } => hint,
            Self::UnseenFindings { .. } => {
                "nothing has changed; look at the new findings, then decide again"
            }
            Self::Unavailable { .. } => {
                "check that a quorum is running: `tiercelctl cluster status`"
            }
            Self::UnknownOutcome => "check `tiercelctl cluster status` before you retry",
            Self::Internal { .. } => "see the log of this node",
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
            UserActionError::Unknown => Self::NotFound {
                message,
                hint: "the `list` commands of `tiercelctl` show names and IDs",
            },
            UserActionError::Over => Self::NotFound {
                message,
                hint: "nothing has changed",
            },
            UserActionError::Exists => Self::Rejected {
                message,
                hint: "use another name".to_owned(),
            },
            UserActionError::UsesOidc => Self::Rejected {
                message,
                hint: "change it at the provider".to_owned(),
            },
            UserActionError::ExceedsRole => Self::Forbidden {
                message,
                hint: "choose a lower role".to_owned(),
            },
            UserActionError::Outdated | UserActionError::ConfigChanged => Self::Rejected {
                message,
                hint: "repeat the request".to_owned(),
            },
            UserActionError::UnseenFindings => Self::UnseenFindings { message },
            UserActionError::EndsTooEarly
            | UserActionError::Unchangeable
            | UserActionError::TooMany => Self::InvalidParameter {
                message,
                hint: "nothing has changed".to_owned(),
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
