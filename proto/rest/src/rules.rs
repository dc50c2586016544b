//! The rules that agents have loaded.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;

/// The rules from all agents, most severe first.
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

/// A rule summary.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rule {
    /// Name of the rule.
    pub name: String,
    /// Priority of the rule. If agents define the rule differently, `priority`, `source`, `tags`
    /// and `enabled` come from the most common definition.
    pub priority: Priority,
    /// The rule's event source, such as `syscall`.
    pub source: String,
    /// The rule's tags.
    pub tags: Vec<String>,
    /// Whether the rule is enabled in the rule files.
    pub enabled: bool,
    /// Number of agents that have the rule.
    pub agents: usize,
    /// Number of distinct definitions of the rule across agents.
    pub definitions: usize,
    /// Number of alerts raised by the rule. Resets to 0 after a week without alerts.
    pub alerts: u64,
    /// When the rule's latest alert was received.
    pub last_alert_at: Option<String>,
    /// How incidents involving this rule were resolved. Includes only incidents with an alert in
    /// the last 30 days.
    pub verdicts: Verdicts,
}

/// Number of resolved incidents by verdict.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Verdicts {
    /// Number of attacks.
    pub true_positive: usize,
    /// Number of incidents caused by authorized activity.
    pub benign: usize,
    /// Number of incidents caused by an incorrect rule match.
    pub false_positive: usize,
}

/// A rule with its definitions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDetails {
    /// Name of the rule.
    pub name: String,
    /// Number of alerts raised by the rule. Resets to 0 after a week without alerts.
    pub alerts: u64,
    /// When the rule's latest alert was received.
    pub last_alert_at: Option<String>,
    /// The rule's definitions, most common first.
    pub definitions: Vec<RuleDefinition>,
}

/// A rule definition used by one or more agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleDefinition {
    /// The file that defines the rule.
    pub file: String,
    /// The line number in the file.
    pub line: usize,
    /// Priority of the rule.
    pub priority: Priority,
    /// The rule's event source, such as `syscall`.
    pub source: String,
    /// The rule's tags.
    pub tags: Vec<String>,
    /// Whether the rule is enabled in the rule files.
    pub enabled: bool,
    /// The rule's `desc`.
    pub description: String,
    /// The condition as written in the rule file.
    pub condition: String,
    /// The condition with macros, lists and exceptions expanded.
    pub expanded_condition: String,
    /// The output template as written in the rule file.
    pub output: String,
    /// The macros that the condition uses, directly or through other macros.
    pub macros: Vec<Macro>,
    /// SHA-256 hashes of the rule files, as reported by the agents.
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
    /// The macro's condition as written in the rule file.
    pub condition: String,
}
