//! Agents.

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
    /// Number of all agents by state.
    pub counts: BTreeMap<String, usize>,
    /// Events that all agents have dropped, each since its start.
    pub dropped: u64,
    /// Value of the parameter `cursor` for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
}

/// An agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Agent {
    /// Name in the certificate of the agent.
    pub name: String,
    /// Whether the agent is connected.
    pub state: AgentState,
    /// Time of the last heartbeat. The time is updated only when the state of the agent changes.
    pub last_heartbeat_at: String,
    /// Release of Tiercel that the agent runs.
    pub version: String,
    /// Kernel release.
    pub kernel: String,
    /// Boot ID of the machine.
    pub boot_id: String,
    /// SHA-256 of the rules of the agent.
    pub rules_sha256: String,
    /// Version of the rule bundle that the agent uses. Absent if the agent uses the rules in its
    /// own configuration.
    pub rule_bundle: Option<u64>,
    /// SHA-256 of the BPF programs.
    pub bpf_programs_sha256: String,
    /// Hooks that could not be attached.
    pub missing_hooks: Vec<String>,
    /// What the agent does not monitor because of the missing hooks, such as `completed io_uring
    /// requests`.
    pub not_monitored: Vec<String>,
    /// The components of the agent that are not `ok`. With a failed component, the agent misses
    /// events or cannot keep alerts.
    pub components: Vec<Component>,
    /// In what the agent differs from most other agents: `rules`, `programs` or both.
    pub differences: Vec<String>,
    /// Number of captured events.
    pub events: u64,
    /// Number of dropped events.
    pub dropped: u64,
    /// Number of dropped events in each class. Classes without dropped events are left out.
    pub dropped_by_class: BTreeMap<String, u64>,
    /// Captured events per second. The agent reports the rate at least every five minutes. Absent
    /// for a new agent.
    pub events_per_second: Option<u64>,
    /// Dropped events per second. While it drops events, the agent reports the rate at least once a
    /// minute.
    pub dropped_per_second: Option<u64>,
    /// Number of alerts of the agent.
    pub alerts: u64,
}

string_enum! {
    /// State of an agent. A `stopped` agent has shut down cleanly; an `offline` agent has not. The
    /// certificate of a `rejected` agent is revoked or has expired.
    pub enum AgentState {
        Connected = "connected",
        Offline = "offline",
        Rejected = "rejected",
        Stopped = "stopped",
    }
}

/// Valid tokens with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentTokens {
    /// The tokens, sorted by ID.
    pub tokens: Vec<AgentToken>,
}

/// A token with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentToken {
    /// ID of the token, which is the first part of its text, or `preloaded`.
    pub id: String,
    /// How many hosts can still join. Absent if there is no limit.
    pub uses: Option<u32>,
    /// When the token expires. Absent if it never does.
    pub expires_at: Option<String>,
}

/// Creates a token with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAgentToken {
    /// How many hosts can join. Default: 1.
    pub uses: Option<NonZeroU32>,
    /// Time until the token expires, at most `1year`. Default: `24h`.
    pub expires_in: Option<String>,
}

/// Returns the command with which a host joins as an agent. `server` is the API address of a member, `host:port`.
pub fn agent_join_command(server: &str, token: &Secret) -> String {
    format!("tiercel-agent join --server {server} --token {}", token.0)
}

/// A host that could not be asked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MissingHost {
    /// The host.
    pub hostname: String,
    /// Why, such as `its agent is offline`.
    pub reason: String,
}

/// The request of a host to join the cluster as an agent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAgent {
    /// Name of the node.
    pub name: String,
    /// The part of the token before the colon.
    pub token: Secret,
    /// Certificate signing request in PEM (PKCS #10). Only its public key is used.
    pub signing_request: String,
}

/// Response to an agent that has joined.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentAdded {
    /// The certificate of the agent and the certificate of its issuer, in PEM.
    pub certificate: String,
    /// Addresses of the aggregators to which the agent sends its alerts.
    pub aggregators: Vec<String>,
}
