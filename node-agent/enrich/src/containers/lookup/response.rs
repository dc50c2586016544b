//! What the clients of all container runtimes return, and how long they wait for it.

use std::time::Duration;

use crate::containers::describe::ContainerDetails;

/// Timeout for one request to a runtime.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Response of one runtime to a request for a container.
pub(super) enum Found {
    Known(Box<ContainerDetails>),
    Unknown,
}

/// A container runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Runtime {
    /// Name, as reported by the runtime.
    pub name: String,
    pub version: String,
}
