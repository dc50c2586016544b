//! Responses that any request can get, and the type of secrets.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// A password, a token or a one-time link. It is not shown in logs.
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

/// Reason why a request failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetails {
    /// Kind of the error, for programs.
    pub code: ErrorCode,
    /// Description of the error, for people.
    pub message: String,
    /// What to do next.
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
        UnseenFindings = "unseen_findings",
        Unavailable = "unavailable",
        UnknownOutcome = "unknown_outcome",
        Internal = "internal",
    }
}

/// Response without content.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}
