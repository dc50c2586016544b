//! Forwards manual response actions to agents.
//!
//! The cluster sends the roots of the alerts that the user can see. The node finds the target among
//! their processes, and decides whether the action is allowed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use futures::future::join_all;
use tiercel_investigation::assessment::parse_process_id;
use tiercel_investigation::attack::Site;
use tiercel_proto::response::{Action, Outcome, Target};
use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, UserAction};

use super::assessment::{Selection, Survey, ask, enum_name, read_attack};
use super::report::Report;
use crate::auth::Principal;
use crate::resources::activity::{failure_reason, scope_error};
use crate::resources::audit::apply_user_action;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Agent request timeout. The agent waits half this long for its responder, the helper process that
/// performs and verifies the action.
const TIMEOUT: Duration = Duration::from_secs(26);

/// Maximum length of the user's reason. The reason and the target description must fit in a single
/// audit log entry.
const REASON_BYTES_MAX: usize = 400;
const REQUEST_ID_BYTES_MAX: usize = 64;
const PREVIEWED_MAX: usize = 1_000;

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
    if !body.preview {
        require_reason(&body.reason)?;
    }

    let host = Host::query(&api, &principal, &incident, &body.hostname, pid).await?;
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
        pid,
        started_boot_nanos,
        is_preview: body.preview,
        ..host.request(id, action, target, requester)
    };
    host.send(&api, agent_request::Kind::Respond(request))
        .await
        .map(Json)
}

/// Kills the checked processes of an incident's assessment on all of their hosts. Each node decides
/// what it allows.
pub(crate) async fn kill(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
    Json(body): Json<rest::NewKill>,
) -> Result<Json<rest::KillResult>, ApiError> {
    let id = request_id(body.request_id)?;
    require_reason(&body.reason)?;
    check_scope(&principal)?;
    let report = Report::read(&api, &principal, &incident).await?;
    let survey = Survey::take(&api, &principal, &report, &selection).await?;
    let mut choices = choices_by_host(survey.restrict(&api, body.processes))?;

    let mut requests = Vec::new();
    for (index, (site, answer)) in survey.reached().enumerate() {
        let Some(previewed) = choices.get(&*site.agent) else {
            continue;
        };
        let host = Host::new(&principal, site, answer.clone());
        let mut requester = host.requester(&principal, body.reason.clone())?;
        if site.is_login() {
            // The node opens an incident for the login, and can only write to that one.
            requester.incident.clear();
        }

        let checked = previewed
            .iter()
            .filter(|process| process.is_checked)
            .count();
        let object = format!("{checked} processes on {}, request {id}", host.name);
        let before = format!("incident {}", host.incident_id);
        let change = Change::new("respond with kill", object, before, &requester.note);
        apply_user_action(&api, &principal, UserAction::AuditOnce(change)).await?;

        let request = v1::Respond {
            previewed: previewed.clone(),
            ..host.request(
                format!("{id}-{index}"),
                Action::Kill,
                Target::Lineage,
                requester,
            )
        };
        requests.push((host, request));
    }

    let api = &api;
    let mut hosts = join_all(requests.into_iter().map(|(host, request)| async move {
        let response = host.send(api, agent_request::Kind::Respond(request)).await;
        rest::HostKill {
            hostname: host.name,
            response: response.unwrap_or_else(|error| failure(error.to_string())),
        }
    }))
    .await;
    choices.retain(|name, _| !hosts.iter().any(|host| host.hostname == *name));
    hosts.extend(choices.into_keys().map(|hostname| rest::HostKill {
        hostname,
        response: failure("the host couldn't be checked, so nothing was killed".to_owned()),
    }));

    let survey = Survey::take(api, &principal, &report, &selection).await?;
    let summary = survey.describe(api).summary;
    Ok(Json(rest::KillResult { hosts, summary }))
}

/// Returns the choices for each host that has a checked process.
fn choices_by_host(
    processes: Vec<rest::PreviewedProcess>,
) -> Result<BTreeMap<String, Vec<v1::PreviewedProcess>>, ApiError> {
    let invalid = |reason: &str| {
        ApiError::invalid_parameter(
            "processes",
            reason,
            "use the processes of the incident's assessment",
        )
    };

    let mut by_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for process in processes {
        let (pid, started_boot_nanos) =
            parse_process_id(&process.id).ok_or_else(|| invalid("invalid ID"))?;
        let choices = by_host.entry(process.hostname).or_default();
        choices.push(v1::PreviewedProcess {
            pid,
            started_boot_nanos,
            is_checked: process.checked,
        });
        if choices.len() > PREVIEWED_MAX {
            return Err(invalid("too many on one host"));
        }
    }
    by_host.retain(|_, choices| choices.iter().any(|process| process.is_checked));
    if by_host.is_empty() {
        return Err(invalid("none is checked"));
    }
    Ok(by_host)
}

fn failure(text: String) -> rest::ResponseResult {
    rest::ResponseResult {
        result: rest::ResponseOutcome::Failed,
        text,
        ..rest::ResponseResult::default()
    }
}

fn require_reason(reason: &str) -> Result<(), ApiError> {
    if reason.trim().is_empty() {
        let hint = "explain why you are taking this action";
        return Err(ApiError::invalid_parameter(
            "reason",
            "must not be empty",
            hint,
        ));
    }
    Ok(())
}

fn check_scope(principal: &Principal) -> Result<(), ApiError> {
    scope_error(principal.scope()?.as_ref()).map_or(Ok(()), |reason| {
        Err(ApiError::Forbidden {
            message: format!("you cannot take response actions: {reason}"),
            hint:
                "ask an admin for a scope based on hostname, k8s.ns.name, k8s.pod.name or origin.*"
                    .to_owned(),
        })
    })
}

/// Undoes a pause or isolate action that was taken against an incident's origin.
pub(crate) async fn undo(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(incident): Path<String>,
    Json(body): Json<rest::UndoRequest>,
) -> Result<Json<rest::ResponseResult>, ApiError> {
    let host = Host::query(&api, &principal, &incident, &body.hostname, 0).await?;
    let requester = host.requester(&principal, body.reason)?;

    let Some(active) = host.active_action(&body.id) else {
        return Ok(no_longer_active());
    };

    let object = format!("request {} on {}", body.id, host.name);
    let before = format!(
        "incident {}: {} {}",
        host.incident_id,
        enum_name::<Action>(active.action),
        active.target.clone().unwrap_or_default().description
    );
    let change = Change::new("undo response", object, before, &requester.note);
    apply_user_action(&api, &principal, UserAction::AuditOnce(change)).await?;

    let request = v1::Undo {
        id: body.id,
        requester: Some(requester),
    };
    host.send(&api, agent_request::Kind::Undo(request))
        .await
        .map(Json)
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
    parse_process_id(id).or(bare_pid.map(|pid| (pid, 0)))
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
    running: v1::Assessment,
    has_scope: bool,
}

impl Host {
    /// Queries an agent for the incident's running processes. `pid` is one of them, or zero.
    async fn query(
        api: &Api,
        principal: &Principal,
        incident: &str,
        name: &str,
        pid: u32,
    ) -> Result<Self, ApiError> {
        check_scope(principal)?;
        let report = Report::read(api, principal, incident).await?;
        let attack = read_attack(api, principal, &report, &Selection::default()).await?;

        // Several of a group's incidents can be on the same host.
        let mut first = None;
        for site in attack.sites.iter().filter(|site| *site.agent == *name) {
            let answer = ask(api, &site.agent, site.roots.clone()).await;
            let answer = answer
                .map_err(|reason| agent_error(name, &reason, "no action was taken; try again"))?;
            let host = Self::new(principal, site, answer);
            if pid == 0 || host.visible_process(pid).is_some() {
                return Ok(host);
            }
            first.get_or_insert(host);
        }
        first.ok_or_else(|| {
            ApiError::invalid_parameter(
                "hostname",
                "the incident has no alerts from this host",
                "specify one of the incident's agents",
            )
        })
    }

    fn new(principal: &Principal, site: &Site, running: v1::Assessment) -> Self {
        Self {
            name: site.agent.to_string(),
            incident_id: site.incident.to_string(),
            roots: site.roots.clone(),
            running,
            has_scope: !principal.access.scope.is_empty(),
        }
    }

    fn request(
        &self,
        id: String,
        action: Action,
        target: Target,
        requester: v1::Requester,
    ) -> v1::Respond {
        let capabilities = self.running.response.as_ref();
        v1::Respond {
            id,
            ticket: capabilities.and_then(|capabilities| capabilities.ticket),
            action: action.into(),
            target: target.into(),
            requester: Some(requester),
            roots: Some(self.roots.clone()),
            ..v1::Respond::default()
        }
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
            .tracked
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
        };
        processes.into_iter().map(describe).collect()
    }

    async fn send(
        &self,
        api: &Api,
        request: agent_request::Kind,
    ) -> Result<rest::ResponseResult, ApiError> {
        let mut responses = api
            .agents
            .query(vec![self.name.clone()], request, TIMEOUT)
            .await;
        let response = responses.remove(&self.name);
        let Some(agent_response::Kind::ResponseResult(result)) = response else {
            let hint = "check the incident log to see whether the node took action";
            return Err(agent_error(
                &self.name,
                &failure_reason(api, &self.name, response),
                hint,
            ));
        };

        Ok(rest::ResponseResult {
            result: enum_name::<Outcome>(result.outcome).into(),
            text: result.text,
            affected: self.describe_processes(result.affected),
            survivors: self.describe_processes(result.survivors),
            caveats: result.caveats,
            processes: result.processes,
            warning: Some(result.warning).filter(|warning| !warning.is_empty()),
        })
    }
}

fn agent_error(host: &str, reason: &str, hint: &str) -> ApiError {
    ApiError::Rejected {
        message: format!("no result from {host}: {reason}"),
        hint: hint.to_owned(),
    }
}
