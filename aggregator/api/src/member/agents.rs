//! Requests to agents.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_proto::v1::{agent_request, agent_response};

/// Queries agents, regardless of which member they are connected to.
pub trait QueryAgents: Send + Sync + 'static {
    /// Sends a request to the named agents. Returns no later than one second after `timeout`.
    ///
    /// The result omits agents that aren't connected to a reachable member. An agent's node may be
    /// compromised, so any response could be forged or have the wrong type.
    fn query(
        &self,
        agents: Vec<String>,
        request: agent_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, BTreeMap<String, agent_response::Kind>>;
}
