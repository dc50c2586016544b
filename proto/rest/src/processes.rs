//! The process tree of an alert.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;

/// The process of an alert, its ancestors, and other processes with alerts that descend from these
/// ancestors.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessTree {
    /// The processes in depth-first order, with siblings sorted by start time. Empty if the alert
    /// contains no processes, as with alerts from Falco, from Kubernetes audit events and about
    /// Tiercel itself.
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
    /// Index of the parent process in `processes`. Absent if no ancestor is known.
    pub parent: Option<usize>,
    /// Whether there are unknown processes between `parent` and this process. An alert names only
    /// eight ancestors.
    pub indirect: bool,
    /// The agent that has reported the process.
    pub agent: String,
    /// Path of the executable.
    pub exe: String,
    /// Name and arguments. A long command line ends with `…`.
    pub command: String,
    /// Name of the effective user.
    pub user: String,
    /// The alerts of the process, with one entry for each rule.
    pub alerts: Vec<ProcessAlert>,
}

/// The alerts that one rule has raised about a process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessAlert {
    /// ID of the first of these alerts, or of the alert for which the tree was requested.
    pub id: String,
    /// Name of the rule.
    pub rule: String,
    /// Priority of the alerts.
    pub priority: Priority,
    /// Number of alerts.
    pub count: u64,
}
