//! Agents, join tokens and enrollment.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Secret;
use crate::status::Component;
use crate::string_enum::string_enum;

/// One page of agents. Agents that need attention come first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Agents {
    /// The agents.
    pub agents: Vec<Agent>,
    /// Number of agents that match the query.
    pub total: usize,
    /// Number of agents in each state, regardless of the query.
    pub counts: BTreeMap<String, usize>,
    /// The hosts that are protected, regardless of the query.
    pub coverage: Coverage,
    /// Total number of events dropped by all agents since they started.
    pub dropped: u64,
    /// The `cursor` parameter for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
}

/// How many of the expected hosts have a working agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Coverage {
    /// Number of hosts whose agent is connected and ready.
    pub protected: usize,
    /// Number of hosts that should have an agent.
    pub expected: usize,
    /// Kubernetes clusters whose nodes can't be listed. Their nodes count only once they have
    /// enrolled.
    pub unlisted_clusters: Vec<String>,
}

/// An agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Agent {
    /// The name in the agent's certificate.
    pub name: String,
    /// The agent's connection state.
    pub state: AgentState,
    /// Whether the host should have an agent. False for an ephemeral host that has gone.
    pub expected: bool,
    /// Time of the last heartbeat. Only updated when the agent's state changes.
    pub last_heartbeat_at: String,
    /// The agent's Tiercel version.
    pub version: String,
    /// The host's IP addresses.
    pub addresses: Vec<String>,
    /// Kernel release.
    pub kernel: String,
    /// Boot ID of the machine.
    pub boot_id: String,
    /// SHA-256 hash of the agent's rules.
    pub rules_sha256: String,
    /// Version of the agent's active rule bundle. Absent if the agent uses locally configured
    /// rules.
    pub rule_bundle: Option<u64>,
    /// SHA-256 hash of the BPF programs.
    pub bpf_programs_sha256: String,
    /// Hooks that could not be attached.
    pub missing_hooks: Vec<String>,
    /// Activity that the agent can't monitor because of missing hooks, such as
    /// `completed io_uring requests`.
    pub not_monitored: Vec<String>,
    /// Agent components that are not `ok`. A failed component means that the agent is missing
    /// events or can't store alerts.
    pub components: Vec<Component>,
    /// How the agent differs from the majority of agents: `rules`, `programs` or both.
    pub differences: Vec<String>,
    /// Number of evaluated events.
    pub events: u64,
    /// Number of dropped events.
    pub dropped: u64,
    /// Number of dropped events by class. Classes with no drops are omitted.
    pub dropped_by_class: BTreeMap<String, u64>,
    /// Evaluated events per second. The agent reports the rate at least every five minutes. Absent
    /// for a new agent.
    pub events_per_second: Option<u64>,
    /// Dropped events per second. Reported at least once a minute while the agent is dropping
    /// events.
    pub dropped_per_second: Option<u64>,
    /// Number of alerts raised by the agent.
    pub alerts: u64,
}

string_enum! {
    /// The state of an agent. A `pending` agent has enrolled but hasn't connected yet, and a
    /// `stopped` agent shut down cleanly. An `offline` agent should be sending heartbeats but
    /// isn't. A `rejected` agent has a revoked or expired certificate.
    pub enum AgentState {
        Connected = "connected",
        Offline = "offline",
        Pending = "pending",
        Rejected = "rejected",
        Stopped = "stopped",
    }
}

/// The agent join tokens that are valid or need attention.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentTokens {
    /// The tokens, sorted by ID.
    pub tokens: Vec<AgentToken>,
}

/// A join token for enrolling agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentToken {
    /// The token ID, which is the first part of the token. The token from `agent_ca.token_file` has
    /// the ID `preloaded`.
    pub id: String,
    /// The Kubernetes cluster that the token enrolls agents in, or empty.
    pub cluster: String,
    /// Number of remaining uses. Absent if unlimited.
    pub uses: Option<u32>,
    /// When the token expires. Absent if it never does.
    pub expires_at: Option<String>,
    /// Whether the token's hosts may disappear without being reported.
    pub ephemeral: bool,
    /// `valid`, `used up`, `expired` or `revoked`.
    pub status: String,
    /// Up to 10 hosts that failed to enroll with the token in the last 15 minutes.
    pub rejected_hosts: Vec<String>,
}

/// Creates an agent join token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAgentToken {
    /// The Kubernetes cluster that the token enrolls agents in. Default: none.
    pub cluster: Option<String>,
    /// Number of hosts that can enroll with the token. Default: 1.
    pub uses: Option<NonZeroU32>,
    /// Time until the token expires, at most `1year`. Default: `24h`.
    pub expires_in: Option<String>,
    /// Whether the token's hosts may disappear without being reported, as in an autoscaling group.
    #[serde(default)]
    pub ephemeral: bool,
}

/// Returns the command that enrolls a host as an agent. `servers` is a comma-separated list of API
/// addresses, each as `host:port`.
pub fn agent_join_command(servers: &str, token: &Secret) -> String {
    // `echo` is a shell builtin, which keeps the token out of process arguments.
    format!("echo {} | tiercel-agent join --server {servers}", token.0)
}

/// A host that could not be queried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MissingHost {
    /// The host.
    pub hostname: String,
    /// The reason, such as `its agent is offline`.
    pub reason: String,
}

/// Enrolls a host as an agent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
// Unknown fields are allowed, because the agent may run a newer release.
pub struct NewAgent {
    /// Name of the node, followed by `@CLUSTER` if the token is for a Kubernetes cluster.
    pub name: String,
    /// The part of the join token before the colon.
    pub token: Secret,
    /// PEM-encoded PKCS #10 certificate signing request. Only its public key is used.
    pub signing_request: String,
}

/// The result of enrolling an agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentAdded {
    /// The PEM-encoded certificates of the agent and its issuer.
    pub certificate: String,
    /// Aggregator addresses that the agent should send alerts to.
    pub aggregators: Vec<String>,
}
