//! Response types and the request timeout shared by all runtime clients.

use std::time::Duration;

use crate::containers::describe::ContainerDetails;

/// Timeout for one request to a runtime.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of looking up a container in a single runtime.
pub(super) enum InspectResult {
    Found(Box<ContainerDetails>),
    NotFound,
}

/// A container runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Runtime {
    /// Name, as reported by the runtime.
    pub name: String,
    pub version: String,
}
