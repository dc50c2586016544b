//! Response: what a person can do about the running processes of an incident.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

string_enum! {
    /// What a node does with a target.
    pub enum ResponseAction {
        Collect = "collect",
        Isolate = "isolate",
        Pause = "pause",
        Kill = "kill",
    }
}

string_enum! {
    /// What an action hits: a process with its descendants, its login, or its container. `collect` hits
    /// only a process, and `pause` and `isolate` never do.
    pub enum ResponseTarget {
        Process = "process",
        Login = "login",
        Container = "container",
    }
}

string_enum! {
    /// How a request has ended. A dry run and a preview end with `would_apply` if all checks pass.
    pub enum ResponseOutcome {
        Applied = "applied",
        WouldApply = "would_apply",
        Gone = "gone",
        Rejected = "rejected",
        Unsupported = "unsupported",
        Failed = "failed",
        Undone = "undone",
        Expired = "expired",
    }
}

/// What a host of an incident permits.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostResponse {
    /// The host.
    pub hostname: String,
    /// Whether its `agent.yaml` has response switched on.
    pub enabled: bool,
    /// The actions that a person may request.
    pub actions: Vec<ResponseAction>,
    /// Why requests are only dry runs now, if they are.
    pub dry_run: Option<String>,
    /// What keeps actions from working, if anything does.
    pub error: Option<String>,
    /// The pauses and isolations of the incident's origin.
    pub active: Vec<ActiveAction>,
}

/// A pause or an isolation that is in effect.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ActiveAction {
    /// The ID for an undo.
    pub id: String,
    /// `pause` or `isolate`.
    pub action: ResponseAction,
    /// Such as `container shop`.
    pub target: String,
    /// The person or the policy that has asked for it.
    pub requester: String,
    /// When it ends by itself.
    pub expires_at: String,
}

/// An action on a running process of an incident.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewResponse {
    /// The host of the process.
    pub hostname: String,
    /// The `id` of the running process.
    pub process: String,
    /// What to do.
    pub action: ResponseAction,
    /// What to hit.
    pub target: ResponseTarget,
    /// Why, for the audit log and the log of the incident. Only a preview needs no reason.
    #[serde(default)]
    pub reason: String,
    /// Up to 64 letters, digits and dashes. A request that is sent again with the same ID is carried out
    /// and audited once. Default: a new ID.
    #[serde(default)]
    pub request_id: Option<String>,
    /// Only ask the node what it would hit. Nothing is done or recorded.
    #[serde(default)]
    pub preview: bool,
}

/// The end of a pause or an isolation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// The host of the action.
    pub hostname: String,
    /// The `id` of the active action.
    pub id: String,
    /// Why, for the audit log and the log of the incident.
    #[serde(default)]
    pub reason: String,
}

/// The decision of a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResponseResult {
    /// How the request has ended.
    pub result: ResponseOutcome,
    /// The same for people, with the target and the reason, such as `killed container shop`.
    pub text: String,
    /// The command lines of the first ten processes of the target.
    pub commands: Vec<String>,
    /// The number of all its processes.
    pub processes: u32,
    /// What a person should know before taking the action.
    pub warning: Option<String>,
}

/// Whether response is suspended in the whole cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Suspension {
    /// While this is true, all actions on all nodes are dry runs.
    pub suspended: bool,
    /// After a change: the agents that have not confirmed it. Each follows with its next heartbeat.
    pub missing: Vec<crate::MissingHost>,
}
