//! Error codes shared by agents and aggregators, and their gRPC status codes.

use std::error::Error;
use std::fmt;

use tonic::{Code, Status};

/// A machine-readable error category. Match on this instead of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ErrorCode {
    /// The caller presented no valid credentials.
    Unauthenticated,
    /// The caller is not allowed to perform the operation.
    Forbidden,
    /// The request is invalid and must not be retried unchanged.
    InvalidRequest,
    /// The object does not exist.
    NotFound,
    /// The object already exists or was modified concurrently.
    Conflict,
    /// The operation requires the leader, and this member is not the leader.
    NotLeader,
    /// A limit was reached; retry later.
    Overloaded,
    /// The connection was lost, or the member is starting up, is shutting down or has no quorum.
    Unavailable,
    /// The request timed out. The operation may still have been executed.
    Timeout,
    /// A bug in Tiercel.
    Internal,
}

impl ErrorCode {
    pub const ALL: [Self; 10] = [
        Self::Unauthenticated,
        Self::Forbidden,
        Self::InvalidRequest,
        Self::NotFound,
        Self::Conflict,
        Self::NotLeader,
        Self::Overloaded,
        Self::Unavailable,
        Self::Timeout,
        Self::Internal,
    ];

    /// The name for logs and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl From<ErrorCode> for Code {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::Unauthenticated => Self::Unauthenticated,
            ErrorCode::Forbidden => Self::PermissionDenied,
            ErrorCode::InvalidRequest => Self::InvalidArgument,
            ErrorCode::NotFound => Self::NotFound,
            ErrorCode::Conflict => Self::Aborted,
            ErrorCode::NotLeader => Self::FailedPrecondition,
            ErrorCode::Overloaded => Self::ResourceExhausted,
            ErrorCode::Unavailable => Self::Unavailable,
            ErrorCode::Timeout => Self::DeadlineExceeded,
            ErrorCode::Internal => Self::Internal,
        }
    }
}

impl From<Code> for ErrorCode {
    fn from(code: Code) -> Self {
        match code {
            Code::Unauthenticated => Self::Unauthenticated,
            Code::PermissionDenied => Self::Forbidden,
            Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => Self::InvalidRequest,
            Code::NotFound => Self::NotFound,
            Code::Aborted | Code::AlreadyExists => Self::Conflict,
            Code::FailedPrecondition => Self::NotLeader,
            Code::ResourceExhausted => Self::Overloaded,
            // The transport reports a broken connection as `Unknown` or `Cancelled`.
            Code::Unavailable | Code::Unknown | Code::Cancelled => Self::Unavailable,
            Code::DeadlineExceeded => Self::Timeout,
            Code::Internal | Code::DataLoss | Code::Ok => Self::Internal,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({})", code.name())]
pub struct WireError {
    /// The error category.
    pub code: ErrorCode,
    /// A human-readable description of what failed and why.
    pub message: String,
}

impl WireError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

impl From<WireError> for Status {
    fn from(error: WireError) -> Self {
        Self::new(error.code.into(), error.message)
    }
}

impl From<&Status> for WireError {
    /// Keeps the message and appends the causes reported by the transport, such as
    /// `connection refused`.
    fn from(status: &Status) -> Self {
        let message = match status.source() {
            Some(source) => format!("{}: {}", status.message(), Chain(source)),
            // The message can be empty, for example if the peer runs an older release that doesn't
            // support the request.
            None if status.message().is_empty() => status.code().description().to_owned(),
            None => status.message().to_owned(),
        };
        Self {
            code: status.code().into(),
            message,
        }
    }
}

/// Formats an error and its causes on one line, skipping any cause that the preceding message
/// already ends with.
#[derive(Debug)]
pub struct Chain<'a>(pub &'a (dyn Error + 'static));

impl fmt::Display for Chain<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous_text = self.0.to_string();
        formatter.write_str(&previous_text)?;
        let mut source = self.0.source();
        while let Some(cause) = source {
            let text = cause.to_string();
            // Some wrappers already include their cause's message.
            if !previous_text.ends_with(&text) {
                write!(formatter, ": {text}")?;
            }
            previous_text = text;
            source = cause.source();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips() {
        for code in ErrorCode::ALL {
            let error = WireError::new(code, "failed to propose batch");
            assert_eq!(WireError::from(&Status::from(error.clone())), error);
        }
    }

    #[test]
    fn chain_contains_each_cause_once() {
        let inner = std::io::Error::other("no route to host");
        let outer =
            std::io::Error::other(WireError::new(ErrorCode::Unavailable, "failed to connect"));
        assert_eq!(Chain(&inner).to_string(), "no route to host");
        assert_eq!(Chain(&outer).to_string(), "failed to connect (unavailable)");
    }
}
