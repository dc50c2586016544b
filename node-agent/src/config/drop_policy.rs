//! What the agent does about dropped events: Falco's `syscall_event_drops`.

use schemars::JsonSchema;
use serde::Deserialize;

/// What to do about dropped events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DropAction {
    /// Nothing.
    Ignore,
    /// Write a log line.
    Log,
    /// Send an alert.
    Alert,
    /// Stop the agent.
    Exit,
}

impl DropAction {
    /// All actions with their names in configuration files.
    pub const NAMES: [(&'static str, Self); 4] = [
        ("ignore", Self::Ignore),
        ("log", Self::Log),
        ("alert", Self::Alert),
        ("exit", Self::Exit),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, action)| *action)
    }
}

/// When to act on dropped events, and how.
#[derive(Debug, Clone, PartialEq)]
pub struct DropPolicy {
    /// The share of dropped events (dropped divided by captured) above which the agent acts.
    pub threshold: f64,
    /// What to do.
    pub actions: Vec<DropAction>,
    /// How often per second the agent may act, on average.
    pub rate: f64,
    /// How often the agent may act in a row before `rate` applies.
    pub max_burst: f64,
}

impl Default for DropPolicy {
    /// Logs and sends an alert for every drop, at most once in ten seconds: a flood that causes
    /// drops must not cause a flood of alerts. Each alert covers all drops since the previous one.
    fn default() -> Self {
        Self {
            threshold: 0.0,
            actions: vec![DropAction::Log, DropAction::Alert],
            rate: 0.1,
            max_burst: 1.0,
        }
    }
}
