//! Errors for rejected user actions.

use serde::{Deserialize, Serialize};

/// Why an action was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UserActionError {
    /// The object does not exist.
    #[error("not found: no object with this name or ID")]
    NotFound,
    /// The silence has already expired.
    #[error("already expired")]
    Expired,
    /// The end time is in the past or isn't after the start time.
    #[error("the end time must be after the start time and in the future")]
    EndsTooEarly,
    /// The silence has expired, or its matchers would change.
    #[error(
        "cannot edit an expired silence or change a silence's matchers; create a new silence \
         instead"
    )]
    Immutable,
    /// The limit for this kind of object has been reached.
    #[error("limit reached; remove or expire some existing entries first")]
    TooMany,
    /// Another object has this name.
    #[error("this name is already in use")]
    Exists,
    /// The object isn't in the expected state. For example, a user was disabled while logging in.
    #[error("the user was modified by another request")]
    Outdated,
    /// The incident has findings that the decision's author hasn't seen.
    #[error(
        "the incident has new findings since you last viewed it; review them before resolving it"
    )]
    UnseenFindings,
    /// Setting a password would decouple the account from the identity provider.
    #[error("the user logs in with single sign-on and has no local password")]
    UsesOidc,
    #[error("a token cannot have a higher role than its user")]
    ExceedsRole,
    /// The edit is based on a stale configuration version.
    #[error("someone else changed the configuration first; your change was not applied")]
    ConfigChanged,
}
