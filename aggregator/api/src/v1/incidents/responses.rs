//! Passes the response of a person to the agent of a host.
//!
//! The cluster decides only whether the user may see the target: it must be among the running processes of
//! the incident. Whether an action is permitted is the decision of the node.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_proto::response::{Action, Outcome, Target};
use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, UserAction};

use super::report::Report;
use super::running;
use crate::auth::Principal;
use crate::resources::activity::{reason_for, refusal_of};
use crate::resources::audit::apply_user_action;
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// How long the agent may take. It waits for its responder for half of this time.
const TIMEOUT: Duration = Duration::from_secs(12);

/// Limits for the texts that a client sends. A reason must be short enough to fit into one entry of
/// the audit log, together with the description of the target.
const REASON_BYTES_MAX: usize = 400;
const ID_BYTES_MAX: usize = 64;

/// Limit for the command lines that an agent returns.
const COMMANDS_MAX: usize = 10;

/// Kills, pauses or isolates a running process of an incident, or collects evidence about it. A refusal of
/// the node is a result, and no error.
pub(crate) async fn respond(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    Json(new): Json<rest::NewResponse>,
) -> Result<Json<rest::ResponseResult>, ApiError> {
    let action = new
        .action
        .as_str()
        .parse::<Action>()
        .map_err(|_| ApiError::parameter("action", "is unknown", Action::NAMES.join(", ")))?;
    let target = new
        .target
        .as_str()
        .parse::<Target>()
        .map_err(|_| ApiError::parameter("target", "is unknown", Target::NAMES.join(", ")))?;
    let (pid, started_boot_nanos) = running::parse_process_id(&new.process).ok_or_else(|| {
        ApiError::parameter("process", "is no ID", "the `id` of a running process")
    })?;
    let id = request_id(new.request_id)?;
    if !new.preview && new.reason.trim().is_empty() {
        return Err(ApiError::parameter(
            "reason",
            "is empty",
            "why you take this action",
        ));
    }

    let host = Host::ask(&api, &principal, &incident, &new.hostname, Some(pid)).await?;
    let requester = host.requester(&principal, new.reason)?;
    let is_wanted =
        |it: &&v1::RunningProcess| it.pid == pid && it.started_boot_nanos == started_boot_nanos;
    let Some(process) = host.running.processes.iter().find(is_wanted) else {
        return Ok(Json(rest::ResponseResult {
            result: rest::ResponseOutcome::Gone,
            text: format!("process {pid} is not among the running processes of this incident"),
            ..rest::ResponseResult::default()
        }));
    };

    if !new.preview {
        let object = format!("{target} of PID {pid} on {}, request {id}", host.name);
        let before = format!("incident {}: {}", host.incident, process.command_line);
        let change = Change::new(
            &format!("respond with {action}"),
            object,
            before,
            &requester.note,
        );
        apply_user_action(&api, &principal, UserAction::RecordOnce(change)).await?;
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
        is_preview: new.preview,
    };
    host.send(&api, agent_request::Kind::Respond(request)).await
}

/// Ends a pause or an isolation of an incident's origin.
pub(crate) async fn undo(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    Json(new): Json<rest::UndoRequest>,
) -> Result<Json<rest::ResponseResult>, ApiError> {
    let host = Host::ask(&api, &principal, &incident, &new.hostname, None).await?;
    let requester = host.requester(&principal, new.reason)?;

    let mut active = host
        .running
        .response
        .iter()
        .flat_map(|capabilities| &capabilities.active);
    let Some(active) = active.find(|active| active.id == new.id) else {
        return Ok(Json(rest::ResponseResult {
            result: rest::ResponseOutcome::Gone,
            text: "that action is no longer active".to_owned(),
            ..rest::ResponseResult::default()
        }));
    };

    let object = format!("request {} on {}", new.id, host.name);
    let before = format!(
        "incident {}: {} {}",
        host.incident,
        running::name_of::<Action>(active.action),
        active.target_description
    );
    let change = Change::new("undo response", object, before, &requester.note);
    apply_user_action(&api, &principal, UserAction::RecordOnce(change)).await?;

    let request = v1::Undo {
        id: new.id,
        requester: Some(requester),
    };
    host.send(&api, agent_request::Kind::Undo(request)).await
}

fn request_id(given: Option<String>) -> Result<String, ApiError> {
    let id = given.unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()));
    let is_plain = id
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if !is_plain || !(1..=ID_BYTES_MAX).contains(&id.len()) {
        let expected = format!("1 to {ID_BYTES_MAX} letters, digits and dashes");
        return Err(ApiError::parameter("request_id", "is invalid", expected));
    }
    Ok(id)
}

/// A host of an incident, with what the user may see of it now.
struct Host {
    name: String,
    incident: String,
    running: v1::RunningProcesses,
    has_scope: bool,
}

impl Host {
    /// Asks the agent `name` for the running processes of an incident. The agent's list is limited,
    /// so `pid` can name a process that it must not leave out.
    async fn ask(
        api: &Api,
        principal: &Principal,
        incident: &str,
        name: &str,
        pid: Option<u32>,
    ) -> Result<Self, ApiError> {
        if let Some(reason) = refusal_of(principal.scope()?.as_ref()) {
            return Err(ApiError::Forbidden {
                message: format!("you cannot respond: {reason}"),
                hint: "ask an admin for a scope that tests hostname, k8s.ns.name, k8s.pod.name or origin.*"
                    .to_owned(),
            });
        }

        let report = Report::read(api, principal, incident).await?;
        let alerts = report.alerts(api).await?;
        let of_host = alerts
            .iter()
            .filter(|it| it.is_of_journaled_process() && *it.sender.name == *name);
        let of_host = Vec::from_iter(of_host);
        if of_host.is_empty() {
            return Err(ApiError::parameter(
                "hostname",
                "has no alert in the incident",
                "one of its agents",
            ));
        }

        let answer = running::ask(api, name, &of_host, pid).await;
        let Some(agent_response::Kind::RunningProcesses(running)) = answer else {
            return Err(no_answer(api, name, answer, "nothing was done; try again"));
        };
        Ok(Self {
            name: name.to_owned(),
            incident: report.incident.id.to_string(),
            running,
            has_scope: !principal.access.scope.is_empty(),
        })
    }

    fn requester(&self, principal: &Principal, reason: String) -> Result<v1::Requester, ApiError> {
        if reason.len() > REASON_BYTES_MAX {
            let expected = format!("at most {REASON_BYTES_MAX} bytes");
            return Err(ApiError::parameter("reason", "is too long", expected));
        }
        Ok(v1::Requester {
            author: principal.author.to_string(),
            note: reason,
            incident: self.incident.clone(),
        })
    }

    /// Returns whether a command line, which may be shortened, is that of a listed process.
    fn lists(&self, command: &str) -> bool {
        let beginning = command.trim_end_matches('…');
        self.running
            .processes
            .iter()
            .any(|it| it.command_line.starts_with(beginning))
    }

    async fn send(
        &self,
        api: &Api,
        request: agent_request::Kind,
    ) -> Result<Json<rest::ResponseResult>, ApiError> {
        let mut answers = api
            .agents
            .ask(vec![self.name.clone()], request, TIMEOUT)
            .await;
        let answer = answers.remove(&self.name);
        let Some(agent_response::Kind::ResponseResult(mut decided)) = answer else {
            let hint = "the log of the incident shows whether the node has acted";
            return Err(no_answer(api, &self.name, answer, hint));
        };

        // The target can have descendant processes that belong to other origins. A user with a
        // scope does not get their command lines, and sees them only in the number of processes.
        decided.commands.truncate(COMMANDS_MAX);
        decided
            .commands
            .retain(|command| !self.has_scope || self.lists(command));
        Ok(Json(rest::ResponseResult {
            result: running::name_of::<Outcome>(decided.outcome).into(),
            text: decided.text,
            commands: decided.commands,
            processes: decided.processes,
            warning: Some(decided.warning).filter(|it| !it.is_empty()),
        }))
    }
}

fn no_answer(api: &Api, host: &str, answer: Option<agent_response::Kind>, hint: &str) -> ApiError {
    ApiError::Rejected {
        message: format!("{host} has no result: {}", reason_for(api, host, answer)),
        hint: hint.to_owned(),
    }
}
