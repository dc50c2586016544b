//! Fatal failures that force a member to stop.

use std::fmt;

use tokio::sync::watch;

/// The reason a member had to stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The member can no longer guarantee that its log, vote or state is correct. A restart may fix
    /// this.
    Broken(String),
    /// This member can no longer be part of the same cluster as the others. A restart won't help.
    Removed(String),
}

impl Failure {
    pub(crate) fn stopped() -> Self {
        Self::Broken("openraft has stopped".to_owned())
    }

    pub(crate) fn removed(reason: String) -> Self {
        Self::Removed(reason)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(reason) | Self::Removed(reason) => formatter.write_str(reason),
        }
    }
}

/// Records `reason` unless a failure was already recorded, since later failures are just fallout
/// from the first.
pub(crate) fn fail(failure: &watch::Sender<Option<Failure>>, reason: &Failure) {
    failure.send_if_modified(|current| {
        let is_first = current.is_none();
        current.get_or_insert_with(|| reason.clone());
        is_first
    });
}

impl std::error::Error for Failure {}
