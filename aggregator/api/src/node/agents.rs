//! Requests to agents.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_proto::v1::{agent_request, agent_response};

/// Asks agents, whichever member they are connected to.
pub trait QueryAgents: Send + Sync + 'static {
    /// Sends a request to the agents with these names, and returns at most a second after the timeout.
    ///
    /// The result lacks the agents that are not connected to a member that responds. Any answer can be
    /// of the wrong kind or untrue, because the node of an agent may be compromised.
    fn ask(
        &self,
        agents: Vec<String>,
        request: agent_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, BTreeMap<String, agent_response::Kind>>;
}
