//! Process trees for alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::activity::Container;
use crate::alerts::Priority;

/// The process that triggered an alert, its ancestors, and any other descendants of those ancestors
/// that triggered alerts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessTree {
    /// The processes in depth-first order, with siblings sorted by start time. Empty for alerts
    /// without processes, such as Falco alerts, Kubernetes audit alerts and Tiercel's internal
    /// alerts.
    pub processes: Vec<Process>,
    /// Index of the alerting process in `processes`.
    pub alerted: Option<usize>,
    /// Whether all alerts within an hour of the requested alert were searched for related
    /// processes.
    pub complete: bool,
}

/// A process in a tree.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Process {
    /// The PID on the host. Because of PID reuse, it may not be unique within a tree.
    pub pid: u32,
    /// Start time; absent if unknown.
    pub started: Option<String>,
    /// Index of the parent process in `processes`. Absent if no ancestor is known.
    pub parent: Option<usize>,
    /// Whether there are unknown processes between `parent` and this process. An alert records at
    /// most eight ancestors.
    pub indirect: bool,
    /// The agent that reported the process.
    pub agent: String,
    /// The container. Known only for processes that triggered an alert.
    pub container: Option<Container>,
    /// Path of the executable.
    pub exe: String,
    /// The process name and arguments. Long command lines are truncated with `…`.
    pub command: String,
    /// Name of the effective user.
    pub user: String,
    /// The alerts that the process triggered, one entry per rule.
    pub alerts: Vec<ProcessAlert>,
}

/// The alerts that one rule raised for a process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessAlert {
    /// The requested alert's ID if this entry includes that alert. Otherwise, the first alert's ID.
    pub id: String,
    /// Name of the rule.
    pub rule: String,
    /// Priority of the alerts.
    pub priority: Priority,
    /// Number of alerts.
    pub count: u64,
}
