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
    /// Whether the rules of all connected agents are included. An agent sends its rules shortly
    /// after it connects.
    pub complete: bool,
}

/// A rule in the list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rule {
    /// Name of the rule.
    pub name: String,
    /// Priority of the rule. If agents define the rule differently, `priority`, `source`, `tags`
    /// and `enabled` come from the most common definition.
    pub priority: Priority,
    /// Source of the events that the rule tests, such as `syscall`.
    pub source: String,
    /// Tags of the rule.
    pub tags: Vec<String>,
    /// Whether the rule is enabled in the rule files.
    pub enabled: bool,
    /// Number of agents that have the rule.
    pub agents: usize,
    /// Number of different definitions that agents have for the rule.
    pub definitions: usize,
    /// Number of alerts of the rule. The count restarts from 0 after a week without alerts.
    pub alerts: u64,
    /// When the latest alert of the rule was received.
    pub last_alert_at: Option<String>,
    /// How the incidents with this rule were resolved, if their latest alert is at most 30 days
    /// old.
    pub verdicts: Verdicts,
}

/// Number of resolved incidents by their verdict.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Verdicts {
    /// Number of attacks.
    pub true_positive: usize,
    /// Number of permitted activities.
    pub benign: usize,
    /// Number of incidents in which a rule was wrong.
    pub false_positive: usize,
}

/// A rule with its definitions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDetails {
    /// Name of the rule.
    pub name: String,
    /// Number of alerts of the rule. The count restarts from 0 after a week without alerts.
    pub alerts: u64,
    /// When the latest alert of the rule was received.
    pub last_alert_at: Option<String>,
    /// The definitions of the rule, the most common one first.
    pub definitions: Vec<RuleDefinition>,
}

/// A definition of a rule that one or more agents use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDefinition {
    /// The file that defines the rule.
    pub file: String,
    /// Line in the file.
    pub line: usize,
    /// Priority of the rule.
    pub priority: Priority,
    /// Source of the events that the rule tests, such as `syscall`.
    pub source: String,
    /// Tags of the rule.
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
    /// The macros that the condition uses, directly or through other macros.
    pub macros: Vec<Macro>,
    /// SHA-256 of the rule files, as agents report it.
    pub rules_sha256: Vec<String>,
    /// Names of the first 100 agents with this definition.
    pub agents: Vec<String>,
    /// Number of agents with this definition.
    pub agents_total: usize,
}

/// A macro.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Macro {
    /// Name of the macro.
    pub name: String,
    /// Condition as written.
    pub condition: String,
}
