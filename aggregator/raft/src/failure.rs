//! Permanent failures, after which a node must stop.

use std::fmt;

use tokio::sync::watch;

/// Why a node had to stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The node can no longer guarantee that its log, vote or state is correct. A restart may be
    /// sufficient.
    Broken(String),
    /// The other members do not accept this node. A restart does not help.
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

/// Records the first failure only, because later failures are its consequences.
pub(crate) fn fail(failure: &watch::Sender<Option<Failure>>, reason: &Failure) {
    failure.send_if_modified(|known| {
        let is_first = known.is_none();
        known.get_or_insert_with(|| reason.clone());
        is_first
    });
}

impl std::error::Error for Failure {}
