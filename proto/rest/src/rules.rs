//! Rules of the agents.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;

/// The rules of all agents, the most severe first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rules {
    /// The rules.
    pub rules: Vec<Rule>,
    /// Number of agents whose rules are included.
    pub agents: usize,
    /// Whether the rules of all connected agents are included. An agent sends them shortly after it has connected.
    pub complete: bool,
}

/// A rule in the list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rule {
    /// Name.
    pub name: String,
    /// Priority. If agents have different definitions, this and the following values are those of most agents.
    pub priority: Priority,
    /// Event source.
    pub source: String,
    /// Tags.
    pub tags: Vec<String>,
    /// Whether the rule is enabled in the rule files.
    pub enabled: bool,
    /// Number of agents that have the rule.
    pub agents: usize,
    /// Number of different definitions.
    pub definitions: usize,
    /// Number of alerts. It restarts from 0 if there are none for a week.
    pub alerts: u64,
    /// When the last one was received.
    pub last_alert_at: Option<String>,
}

/// A rule with its definitions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDetails {
    /// Name.
    pub name: String,
    /// Number of alerts. It restarts from 0 if there are none for a week.
    pub alerts: u64,
    /// When the last one was received.
    pub last_alert_at: Option<String>,
    /// The definitions, that of most agents first.
    pub definitions: Vec<RuleDefinition>,
}

/// A definition of a rule that one or more agents use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDefinition {
    /// Rule file.
    pub file: String,
    /// Line in the file.
    pub line: usize,
    /// Priority.
    pub priority: Priority,
    /// Event source.
    pub source: String,
    /// Tags.
    pub tags: Vec<String>,
    /// Whether the rule is enabled in the rule files.
    pub enabled: bool,
    /// `desc` of the rule.
    pub description: String,
    /// Condition as written.
    pub condition: String,
    /// Condition in which macros, lists and exceptions are expanded.
    pub expanded_condition: String,
    /// Output as written.
    pub output: String,
    /// Macros in the condition, and the macros in these.
    pub macros: Vec<Macro>,
    /// SHA-256 of the rule files, as agents report it.
    pub rules_sha256: Vec<String>,
    /// Names of agents with this definition: the first 100.
    pub agents: Vec<String>,
    /// Number of agents with this definition.
    pub agents_total: usize,
}

/// A macro.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Macro {
    /// Name.
    pub name: String,
    /// Condition as written.
    pub condition: String,
}
