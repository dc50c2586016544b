//! Manual response actions against an incident's running processes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

string_enum! {
    /// An action that an agent can take against a target.
    pub enum ResponseAction {
        Collect = "collect",
        Isolate = "isolate",
        Pause = "pause",
        Kill = "kill",
    }
}

string_enum! {
    /// The target of an action: a process and its descendants, a login, a container, or the
    /// incident's tracked processes (`lineage`). `collect` can only target a process, `isolate` a container, and `pause`
    /// a login or container.
    pub enum ResponseTarget {
        Process = "process",
        Login = "login",
        Container = "container",
        Lineage = "lineage",
    }
}

string_enum! {
    /// The outcome of a request. Dry runs and previews return `would_apply` if all checks pass.
    /// `incomplete` means that something survived the action or can start again.
    pub enum ResponseOutcome {
        Applied = "applied",
        Incomplete = "incomplete",
        WouldApply = "would_apply",
        Gone = "gone",
        Rejected = "rejected",
        Unsupported = "unsupported",
        Failed = "failed",
        Undone = "undone",
        Expired = "expired",
    }
}

/// The response capabilities of a host involved in an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostResponse {
    /// The host.
    pub hostname: String,
    /// Whether response actions are enabled in the host's `agent.yaml`.
    pub enabled: bool,
    /// The actions that users can request.
    pub actions: Vec<ResponseAction>,
    /// Why requests are currently treated as dry runs. Absent if they aren't.
    pub dry_run: Option<String>,
    /// The error that prevents actions from working, if any.
    pub error: Option<String>,
    /// Active pauses and isolations for the incident's origin.
    pub active: Vec<ActiveAction>,
    /// The incident's lineage, login and containers on this host, if they can be targeted.
    pub targets: Vec<NamedTarget>,
}

/// A lineage, login or container.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamedTarget {
    /// The `target` to use in a request.
    pub kind: ResponseTarget,
    /// The `process` to use in a request, if one is needed.
    pub process: Option<String>,
    /// A description, such as `container shop`.
    pub description: String,
}

/// An active pause or isolation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActiveAction {
    /// The ID to use when undoing the action.
    pub id: String,
    /// `pause` or `isolate`.
    pub action: ResponseAction,
    /// The target. To extend the action, request it again.
    pub target: NamedTarget,
    /// The user or policy that requested the action.
    pub requester: String,
    /// When the action expires.
    pub expires_at: String,
}

/// Requests an action against an incident's lineage, login, container or process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewResponse {
    /// The host to act on.
    pub hostname: String,
    /// The `id` of a running process. Only the `process` target requires it. For other targets,
    /// an `id` or a PID chooses among the incident's containers or tmux servers.
    #[serde(default)]
    pub process: Option<String>,
    /// The action to take.
    pub action: ResponseAction,
    /// The target of the action.
    pub target: ResponseTarget,
    /// The reason to record in the audit log and the incident log. Required except for previews.
    #[serde(default)]
    pub reason: String,
    /// An idempotency key of up to 64 letters, digits and dashes. Requests with the same key are
    /// executed and audited only once. Generated if omitted.
    #[serde(default)]
    pub request_id: Option<String>,
    /// The `id` of the active action that this request repeats. If that action has ended, nothing
    /// is done, because its target may have been replaced.
    #[serde(default)]
    pub extends: Option<String>,
    /// Only report what the action would affect, without executing or recording it.
    #[serde(default)]
    pub preview: bool,
}

/// Kills processes from an incident's assessment, on all of their hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKill {
    /// All of the assessment's processes that the user saw. The checked ones are killed, along with
    /// the descendants that they have started since.
    pub processes: Vec<PreviewedProcess>,
    /// The reason to record in the audit log and the incident log.
    pub reason: String,
    /// An idempotency key, as for other responses.
    #[serde(default)]
    pub request_id: Option<String>,
}

/// A running process, and the user's choice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewedProcess {
    /// The host.
    pub hostname: String,
    /// The process's `id`.
    pub id: String,
    /// Whether to kill it.
    pub checked: bool,
}

/// The result of a kill.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KillResult {
    /// At least one result for each host that had a checked process.
    pub hosts: Vec<HostKill>,
    /// The `summary` of a new assessment.
    pub summary: String,
}

/// The result of a kill on one host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostKill {
    /// The host.
    pub hostname: String,
    /// What the host reported.
    pub response: ResponseResult,
}

/// Undoes a pause or isolation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// The host where the action is active.
    pub hostname: String,
    /// The `id` of the active action.
    pub id: String,
    /// The reason to record in the audit log and the incident log.
    #[serde(default)]
    pub reason: String,
}

/// The result of an action, as reported by the agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResponseResult {
    /// The outcome of the request.
    pub result: ResponseOutcome,
    /// A human-readable outcome that includes the target and reason, such as
    /// `killed container shop`.
    pub text: String,
    /// Up to 50 of the target's processes.
    pub affected: Vec<TargetProcess>,
    /// Total number of processes in the target.
    pub processes: u32,
    /// A warning to review before taking the action.
    pub warning: Option<String>,
    /// Up to 50 related processes that are still running or, in a preview, would be left running.
    pub survivors: Vec<TargetProcess>,
    /// Other reasons that the target may not have stopped, such as a unit that restarts it.
    pub caveats: Vec<String>,
}

/// A process in an action's result.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TargetProcess {
    /// The PID on the host.
    pub pid: u32,
    /// The command line, which may be truncated.
    pub command: String,
}

/// Whether response actions are suspended cluster-wide.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Suspension {
    /// While this is true, all actions on all hosts are dry runs.
    pub suspended: bool,
    /// The hosts whose agents haven't confirmed the new setting yet. These agents pick it up with
    /// their next heartbeat. Only populated for requests that change the setting.
    pub missing: Vec<crate::MissingHost>,
}
