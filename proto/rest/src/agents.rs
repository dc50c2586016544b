//! Agents.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::accounts::Secret;
use crate::status::Component;
use crate::string_enum::string_enum;

/// Agents, those that need attention first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Agents {
    /// The agents.
    pub agents: Vec<Agent>,
    /// Number of agents that match the query.
    pub total: usize,
    /// Number of all agents by state.
    pub counts: BTreeMap<String, usize>,
    /// Value of `cursor` for the next page.
    pub next_cursor: Option<String>,
}

/// An agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Agent {
    /// Name in its certificate.
    pub name: String,
    /// `connected`, `offline` or `stopped`.
    pub state: AgentState,
    /// Time of the last heartbeat. Updated only when the state changes.
    pub last_heartbeat_at: String,
    /// Release.
    pub version: String,
    /// Kernel release.
    pub kernel: String,
    /// Boot ID of the machine.
    pub boot_id: String,
    /// SHA-256 of the rules.
    pub rules_sha256: String,
    /// Version of its rule bundle. Absent if it uses the rules in its configuration.
    pub rule_bundle: Option<u64>,
    /// SHA-256 of the BPF programs.
    pub programs_sha256: String,
    /// Hooks that could not be attached.
    pub missing_hooks: Vec<String>,
    /// What is not monitored without them, such as `completed io_uring requests`.
    pub not_monitored: Vec<String>,
    /// Its components that are not ok. If one has failed, the agent misses events or cannot keep alerts.
    pub components: Vec<Component>,
    /// Values that differ from those of most agents: `rules`, `programs`.
    pub differences: Vec<String>,
    /// Captured events.
    pub events: u64,
    /// Dropped events.
    pub dropped: u64,
    /// Dropped events by class, without classes that have none.
    pub dropped_by_class: BTreeMap<String, u64>,
    /// Captured events per second, as last reported: at least every five minutes. Absent for a new agent.
    pub events_per_second: Option<u64>,
    /// Dropped events per second, as last reported: at least once a minute while events are dropped.
    pub dropped_per_second: Option<u64>,
    /// Alerts.
    pub alerts: u64,
}

string_enum! {
    /// State of an agent. A `stopped` agent has shut down cleanly; an `offline` agent has not.
    pub enum AgentState {
        Connected = "connected",
        Offline = "offline",
        Stopped = "stopped",
    }
}

/// Valid tokens with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentTokens {
    /// Sorted by ID.
    pub tokens: Vec<AgentToken>,
}

/// A token with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentToken {
    /// The first part of the token.
    pub id: String,
    /// How many hosts can still join.
    pub uses: u32,
    /// Expiration.
    pub expires_at: String,
}

/// Creates a token with which hosts join as agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAgentToken {
    /// How many hosts can join. Default: 1.
    pub uses: Option<NonZeroU32>,
    /// Time until it expires, at most `1year`. Default: `24h`.
    pub expires_in: Option<String>,
}

/// Joins as an agent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAgent {
    /// Name of the node.
    pub name: String,
    /// The part of the token before the colon.
    pub token: Secret,
    /// Request for a certificate, PEM (PKCS #10). Only its key counts.
    pub signing_request: String,
}

/// Response to an agent that has joined.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentAdded {
    /// The certificate and that of its issuer, PEM.
    pub certificate: String,
    /// Addresses of the aggregators for alerts.
    pub aggregators: Vec<String>,
}
