//! Response types shared by all endpoints, and the [`Secret`] type.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// A password, token or one-time link. Redacted in logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

/// Response to a failed request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorResponse {
    /// The error.
    pub error: ErrorDetails,
}

/// Details about a failed request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetails {
    /// A machine-readable error code.
    pub code: ErrorCode,
    /// A human-readable error message.
    pub message: String,
    /// A suggested next step.
    pub hint: String,
}

string_enum! {
    /// A machine-readable error code.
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
        UnseenFindings = "unseen_findings",
        Unavailable = "unavailable",
        UnknownOutcome = "unknown_outcome",
        Internal = "internal",
    }
}

/// An empty response.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}
