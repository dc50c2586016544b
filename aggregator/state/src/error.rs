//! Reasons for which an action of a user is rejected.

use serde::{Deserialize, Serialize};

/// Why an action was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UserActionError {
    /// The object does not exist.
    #[error("not found: no object with this name or ID")]
    Unknown,
    /// The silence has already expired.
    #[error("already expired")]
    Over,
    /// The end time is not after the start time.
    #[error("the end time must be after the start time and in the future")]
    EndsTooEarly,
    /// The silence has expired, or its matchers would change.
    #[error(
        "the matchers of a silence and an expired silence cannot be changed; create a new silence"
    )]
    Unchangeable,
    /// The limit for objects of this kind is reached.
    #[error("limit reached; remove or expire some first")]
    TooMany,
    /// Another object has this name.
    #[error("this name is already in use")]
    Exists,
    /// The object is not in the expected state, such as a user who was disabled during the login.
    #[error("the user has changed meanwhile")]
    Outdated,
    /// An incident has findings that the author of a decision has not seen.
    #[error("the incident has new findings since you read it; read it again before you resolve it")]
    UnseenFindings,
    /// A password would separate the account from the person at the provider.
    #[error("the user logs in with single sign-on, and has no password here")]
    UsesOidc,
    #[error("a token cannot have a higher role than its user")]
    ExceedsRole,
    /// The configuration is an edit of a version that is no longer current.
    #[error("somebody else has changed the configuration meanwhile; this change was not applied")]
    ConfigChanged,
}
