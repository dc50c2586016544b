//! Forwards manual response actions to agents.
//!
//! The cluster sends the roots of the alerts that the user can see. The node finds the target among
//! their processes, and decides whether the action is allowed.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_investigation::lineage;
use tiercel_proto::response::{Action, Outcome, Target};
use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, UserAction};

use super::report::Report;
use super::running;
use crate::auth::Principal;
use crate::resources::activity::{failure_reason, scope_error};
use crate::resources::audit::apply_user_action;
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Agent request timeout. The agent waits half this long for its responder, the helper process that
/// performs and verifies the action.
const TIMEOUT: Duration = Duration::from_secs(26);

/// Maximum length of the user's reason. The reason and the target description must fit in a single
/// audit log entry.
const REASON_BYTES_MAX: usize = 400;
const REQUEST_ID_BYTES_MAX: usize = 64;

/// Kills, pauses, isolates or collects evidence from a target within an incident. A
/// rejection by the node is returned as a result, not an error.
pub(crate) async fn respond(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    Json(body): Json<rest::NewResponse>,
) -> Result<Json<rest::ResponseResult>, ApiError> {
    let action = body.action.as_str().parse::<Action>().map_err(|_| {
        let hint = format!("expected one of: {}", Action::NAMES.join(", "));
        ApiError::invalid_parameter("action", "unknown value", hint)
    })?;
    let target = body.target.as_str().parse::<Target>().map_err(|_| {
        let hint = format!("expected one of: {}", Target::NAMES.join(", "));
        ApiError::invalid_parameter("target", "unknown value", hint)
    })?;
    let (pid, started_boot_nanos) =
        parse_process(body.process.as_deref(), target).ok_or_else(|| {
            ApiError::invalid_parameter(
                "process",
                "invalid ID",
                "use the `id` of a running process",
            )
        })?;
    let id = request_id(body.request_id)?;
    if !body.preview && body.reason.trim().is_empty() {
        return Err(ApiError::invalid_parameter(
            "reason",
            "must not be empty",
            "explain why you are taking this action",
        ));
    }

    let host = Host::query(&api, &principal, &incident, &body.hostname).await?;
    let requester = host.requester(&principal, body.reason)?;
    if body
        .extends
        .is_some_and(|id| host.active_action(&id).is_none())
    {
        return Ok(no_longer_active());
    }

    if !body.preview {
        let of_pid = if pid == 0 {
            String::new()
        } else {
            format!(" of PID {pid}")
        };
        let object = format!("{target}{of_pid} on {}, request {id}", host.name);
        let mut before = format!("incident {}", host.incident_id);
        if let Some(process) = host.visible_process(pid) {
            before += &format!(": {}", process.command_line);
        }
        let change = Change::new(
            &format!("respond with {action}"),
            object,
            before,
            &requester.note,
        );
        apply_user_action(&api, &principal, UserAction::AuditOnce(change)).await?;
    }

    let request = v1::Respond {
        id,
        ticket: host
            .running
            .response
            .as_ref()
            .and_then(|capabilities| capabilities.ticket),
        action: action.into(),
        target: target.into(),
        pid,
        started_boot_nanos,
        requester: Some(requester),
        is_preview: body.preview,
        roots: Some(host.roots.clone()),
    };
    host.send(&api, agent_request::Kind::Respond(request)).await
}

/// Undoes a pause or isolate action that was taken against an incident's origin.
pub(crate) async fn undo(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    Json(body): Json<rest::UndoRequest>,
) -> Result<Json<rest::ResponseResult>, ApiError> {
    let host = Host::query(&api, &principal, &incident, &body.hostname).await?;
    let requester = host.requester(&principal, body.reason)?;

    let Some(active) = host.active_action(&body.id) else {
        return Ok(no_longer_active());
    };

    let object = format!("request {} on {}", body.id, host.name);
    let before = format!(
        "incident {}: {} {}",
        host.incident_id,
        running::enum_name::<Action>(active.action),
        active.target.clone().unwrap_or_default().description
    );
    let change = Change::new("undo response", object, before, &requester.note);
    apply_user_action(&api, &principal, UserAction::AuditOnce(change)).await?;

    let request = v1::Undo {
        id: body.id,
        requester: Some(requester),
    };
    host.send(&api, agent_request::Kind::Undo(request)).await
}

fn no_longer_active() -> Json<rest::ResponseResult> {
    Json(rest::ResponseResult {
        result: rest::ResponseOutcome::Gone,
        text: "the action has ended or was replaced by an extension".to_owned(),
        ..rest::ResponseResult::default()
    })
}

/// Returns a PID and start time. Only the `process` target requires them; the default is zero.
fn parse_process(id: Option<&str>, target: Target) -> Option<(u32, u64)> {
    let id = id.unwrap_or("0");
    let bare_pid = id.parse::<u32>().ok().filter(|_| target != Target::Process);
    running::parse_process_id(id).or(bare_pid.map(|pid| (pid, 0)))
}

fn request_id(provided: Option<String>) -> Result<String, ApiError> {
    let id = provided.unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()));
    let has_valid_characters = id
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if !has_valid_characters || !(1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) {
        let hint = format!("expected 1 to {REQUEST_ID_BYTES_MAX} letters, digits and dashes");
        return Err(ApiError::invalid_parameter(
            "request_id",
            "invalid ID",
            hint,
        ));
    }
    Ok(id)
}

/// One of an incident's hosts and the running processes that the user can see there.
struct Host {
    name: String,
    incident_id: String,
    roots: v1::LineageRoots,
    running: v1::RunningProcesses,
    has_scope: bool,
}

impl Host {
    /// Queries an agent for the incident's running processes.
    async fn query(
        api: &Api,
        principal: &Principal,
        incident: &str,
        name: &str,
    ) -> Result<Self, ApiError> {
        if let Some(reason) = scope_error(principal.scope()?.as_ref()) {
            return Err(ApiError::Forbidden {
                message: format!("you cannot take response actions: {reason}"),
                hint: "ask an admin for a scope based on hostname, k8s.ns.name, k8s.pod.name or \
                     origin.*"
                    .to_owned(),
            });
        }

        let report = Report::read(api, principal, incident).await?;
        let alerts = report.alerts(api).await?;
        let host_alerts = alerts
            .iter()
            .filter(|alert| alert.has_journaled_process() && *alert.sender.name == *name);
        let host_alerts = Vec::from_iter(host_alerts);
        if host_alerts.is_empty() {
            return Err(ApiError::invalid_parameter(
                "hostname",
                "the incident has no alerts from this host",
                "specify one of the incident's agents",
            ));
        }

        let response = running::query_agent(api, name, &host_alerts).await;
        let Some(agent_response::Kind::RunningProcesses(running)) = response else {
            return Err(agent_error(
                api,
                name,
                response,
                "no action was taken; try again",
            ));
        };
        Ok(Self {
            name: name.to_owned(),
            incident_id: report.incident.id.to_string(),
            roots: lineage::roots(&host_alerts),
            running,
            has_scope: !principal.access.scope.is_empty(),
        })
    }

    fn requester(&self, principal: &Principal, reason: String) -> Result<v1::Requester, ApiError> {
        if reason.len() > REASON_BYTES_MAX {
            let hint = format!("use at most {REASON_BYTES_MAX} bytes");
            return Err(ApiError::invalid_parameter("reason", "too long", hint));
        }
        Ok(v1::Requester {
            author: principal.author.to_string(),
            note: reason,
            incident: self.incident_id.clone(),
        })
    }

    fn active_action(&self, id: &str) -> Option<&v1::ActiveAction> {
        let capabilities = self.running.response.as_ref()?;
        capabilities.active.iter().find(|active| active.id == id)
    }

    fn visible_process(&self, pid: u32) -> Option<&v1::RunningProcess> {
        self.running
            .processes
            .iter()
            .find(|process| process.pid == pid)
    }

    /// A target can extend beyond the incident's processes. Scoped users see only the PIDs of the
    /// others.
    fn describe_processes(&self, processes: Vec<v1::TargetProcess>) -> Vec<rest::TargetProcess> {
        let describe = |process: v1::TargetProcess| rest::TargetProcess {
            pid: process.pid,
            command: if self.has_scope && self.visible_process(process.pid).is_none() {
                "(hidden)".to_owned()
            } else {
                process.command_line
            },
            handoff: Some(process.handoff).filter(|reason| !reason.is_empty()),
        };
        processes.into_iter().map(describe).collect()
    }

    async fn send(
        &self,
        api: &Api,
        request: agent_request::Kind,
    ) -> Result<Json<rest::ResponseResult>, ApiError> {
        let mut responses = api
            .agents
            .query(vec![self.name.clone()], request, TIMEOUT)
            .await;
        let response = responses.remove(&self.name);
        let Some(agent_response::Kind::ResponseResult(result)) = response else {
            let hint = "check the incident log to see whether the node took action";
            return Err(agent_error(api, &self.name, response, hint));
        };

        Ok(Json(rest::ResponseResult {
            result: running::enum_name::<Outcome>(result.outcome).into(),
            text: result.text,
            affected: self.describe_processes(result.affected),
            survivors: self.describe_processes(result.survivors),
            open_ends: result.open_ends,
            processes: result.processes,
            warning: Some(result.warning).filter(|warning| !warning.is_empty()),
        }))
    }
}

fn agent_error(
    api: &Api,
    host: &str,
    response: Option<agent_response::Kind>,
    hint: &str,
) -> ApiError {
    ApiError::Rejected {
        message: format!(
            "no result from {host}: {}",
            failure_reason(api, host, response)
        ),
        hint: hint.to_owned(),
    }
}
