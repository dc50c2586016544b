//! The policy for dropped events, equivalent to Falco's `syscall_event_drops`.

use schemars::JsonSchema;
use serde::Deserialize;

/// An action to take when events are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DropAction {
    /// Do nothing.
    Ignore,
    /// Write a log line.
    Log,
    /// Send an alert.
    Alert,
    /// Stop the agent.
    Exit,
}

impl DropAction {
    /// All actions and their names in configuration files.
    pub const NAMES: [(&'static str, Self); 4] = [
        ("ignore", Self::Ignore),
        ("log", Self::Log),
        ("alert", Self::Alert),
        ("exit", Self::Exit),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES
            .iter()
            .find(|(candidate, _)| *candidate == name)
            .map(|(_, action)| *action)
    }
}

/// When to act on dropped events, and how.
#[derive(Debug, Clone, PartialEq)]
pub struct DropPolicy {
    /// The ratio of dropped to captured events above which the actions are triggered.
    pub threshold: f64,
    /// The actions to take.
    pub actions: Vec<DropAction>,
    /// Sustained rate limit for the actions, per second.
    pub rate: f64,
    /// How many times the actions can be triggered in a burst before `rate` applies.
    pub max_burst: f64,
}

impl Default for DropPolicy {
    /// Logs and alerts on any drop, but at most once every ten seconds, so that an event flood
    /// doesn't turn into an alert flood. Each alert covers all drops since the previous alert.
    fn default() -> Self {
        Self {
            threshold: 0.0,
            actions: vec![DropAction::Log, DropAction::Alert],
            rate: 0.1,
            max_burst: 1.0,
        }
    }
}
