//! The process tree of an alert.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;

/// The process of an alert, the ones that started it, and processes with other alerts that the same ones started.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessTree {
    /// The processes, depth first: each one directly before its first child, siblings by start time. Empty if the alert
    /// contains no processes: those of Falco, of Kubernetes audit events and of Tiercel itself do not.
    pub processes: Vec<Process>,
    /// Index of the process of the alert in `processes`.
    pub alerted: Option<usize>,
    /// Whether all alerts within an hour of this one were searched for related processes.
    pub complete: bool,
}

/// A process in a tree.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Process {
    /// PID on the host. The kernel reuses PIDs, so two processes of a tree can have the same one.
    pub pid: u32,
    /// Start time; absent if unknown.
    pub started: Option<String>,
    /// Index in `processes` of the process that started it; absent for the topmost known ones.
    pub parent: Option<usize>,
    /// Whether processes between `parent` and this one are unknown: an alert names only eight ancestors.
    pub indirect: bool,
    /// The agent that has reported it.
    pub agent: String,
    /// Path of the executable.
    pub exe: String,
    /// Name and arguments. A long command line ends with `…`.
    pub command: String,
    /// Name of the effective user.
    pub user: String,
    /// Its alerts, one for each rule.
    pub alerts: Vec<ProcessAlert>,
}

/// The alerts of a process by one rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessAlert {
    /// ID of the first alert, or of the alert whose tree this is.
    pub id: String,
    /// Rule.
    pub rule: String,
    /// Priority.
    pub priority: Priority,
    /// Number of alerts.
    pub count: u64,
}
