//! Queries agents for the running processes and open ends of an incident's lineage.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tiercel_investigation::IncidentAlert;
use tiercel_investigation::describe::{describe_container, describe_relation, format_time};
use tiercel_investigation::lineage::{assess, roots};
use tiercel_proto::response::{Action, Target};
use tiercel_proto::v1::{self, agent_request, agent_response, open_end};
use tiercel_rest::{self as rest, OpenEndKind};
use tiercel_state::{SenderKind, rfc3339};

use crate::auth::Principal;
use crate::resources::activity::{failure_reason, scope_error};
use crate::{Api, ApiError};

/// Agent request timeout. Users wait for this check before resolving an incident.
const TIMEOUT: Duration = Duration::from_secs(6);

/// Maximum number of processes listed per host.
const PROCESSES_MAX: usize = 100;

/// Returns the running processes on the hosts that sent these alerts.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    alerts: &[IncidentAlert],
    alerts_complete: bool,
) -> Result<rest::RunningProcesses, ApiError> {
    let denial_reason = scope_error(principal.scope()?.as_ref());
    let mut missing = BTreeMap::new();
    let mut by_agent: BTreeMap<&str, Vec<&IncidentAlert>> = BTreeMap::new();
    for item in alerts {
        let hostname = item.alert.hostname.to_string();
        if item.sender.kind == SenderKind::HttpInput && &*item.alert.source != "k8s_audit" {
            missing.insert(
                hostname,
                "its alerts come from Falco, which cannot be queried".to_owned(),
            );
        } else if !item.has_journaled_process() {
            // The alert is about an audit event, or about Tiercel itself.
        } else if let Some(reason) = &denial_reason {
            missing.insert(hostname, reason.clone());
        } else {
            by_agent.entry(&item.sender.name).or_default().push(item);
        }
    }

    let mut running = rest::RunningProcesses {
        checked_at: rfc3339(api.view.now()),
        alerts_complete,
        ..rest::RunningProcesses::default()
    };
    let responses = join_all(
        by_agent
            .iter()
            .map(|(agent, alerts)| query_agent(api, agent, alerts)),
    )
    .await;
    for (agent, response) in by_agent.keys().zip(responses) {
        let Some(agent_response::Kind::RunningProcesses(list)) = response else {
            missing.insert((*agent).to_owned(), failure_reason(api, agent, response));
            continue;
        };

        let listed = list.processes.into_iter().take(PROCESSES_MAX);
        running.hosts_checked += 1;
        running
            .response
            .push(describe_capabilities(api, agent, list.response));
        running.total += u64::from(list.total).max(listed.len() as u64);
        running
            .processes
            .extend(listed.map(|process| describe(process, agent)));
        let open_ends = list.open_ends.into_iter();
        running
            .open_ends
            .extend(open_ends.map(|end| describe_open_end(end, agent)));
    }

    running
        .processes
        .sort_by_key(|process| (!process.alerted, process.is_only_entry_point()));
    running.missing = missing
        .into_iter()
        .map(|(hostname, reason)| rest::MissingHost { hostname, reason })
        .collect();

    let (status, summary) = assess(&running);
    Ok(rest::RunningProcesses {
        status,
        summary: summary.to_owned(),
        ..running
    })
}

/// Queries one agent for the running processes in the lineage behind these alerts.
pub(super) async fn query_agent(
    api: &Api,
    agent: &str,
    alerts: &[&IncidentAlert],
) -> Option<agent_response::Kind> {
    let request = agent_request::Kind::ListProcesses(v1::ListProcesses {
        roots: Some(roots(alerts)),
    });
    let mut responses = api
        .agents
        .query(vec![agent.to_owned()], request, TIMEOUT)
        .await;
    responses.remove(agent)
}

fn describe_open_end(end: v1::OpenEnd, agent: &str) -> rest::OpenEnd {
    rest::OpenEnd {
        hostname: agent.to_owned(),
        kind: match end.kind() {
            open_end::Kind::PendingJob => OpenEndKind::PendingJob,
            open_end::Kind::UnfollowedHandoff => OpenEndKind::UnfollowedHandoff,
            open_end::Kind::MissingData => OpenEndKind::MissingData,
        },
        description: end.description,
    }
}

fn describe(process: v1::RunningProcess, agent: &str) -> rest::RunningProcess {
    rest::RunningProcess {
        hostname: agent.to_owned(),
        container: process.container.as_ref().map(describe_container),
        pid: process.pid,
        started_at: format_time(process.started_unix_millis.saturating_mul(1_000)),
        alerted: process.alerted,
        relation: describe_relation(process.relation()),
        handoff: Some(process.handoff).filter(|reason| !reason.is_empty()),
        user: process.user,
        command: process.command_line,
        sockets: process.sockets,
        id: format!("{}-{}", process.pid, process.started_boot_nanos),
        targets: process
            .targets
            .into_iter()
            .flat_map(Target::try_from)
            .map(|target| target.name().into())
            .collect(),
    }
}

/// Returns the API name of a protobuf enum value, or `unknown` for an unrecognized value from a
/// newer agent.
pub(super) fn enum_name<T: TryFrom<i32> + Into<&'static str>>(number: i32) -> &'static str {
    T::try_from(number).map_or("unknown", Into::into)
}

/// Parses a running process's `id` field into its PID and start time.
pub(super) fn parse_process_id(id: &str) -> Option<(u32, u64)> {
    let (pid, started_boot_nanos) = id.split_once('-')?;
    pid.parse().ok().zip(started_boot_nanos.parse().ok())
}

fn describe_capabilities(
    api: &Api,
    agent: &str,
    capabilities: Option<v1::ResponseCapabilities>,
) -> rest::HostResponse {
    let enabled = capabilities.is_some();
    let capabilities = capabilities.unwrap_or_default();

    let now_micros = api.view.now().0.saturating_mul(1_000);
    let active = capabilities
        .active
        .into_iter()
        .map(|active| rest::ActiveAction {
            id: active.id,
            action: enum_name::<Action>(active.action).into(),
            target: describe_target(active.target.unwrap_or_default()),
            requester: active.requester,
            expires_at: format_time(
                now_micros.saturating_add(active.remaining_seconds.saturating_mul(1_000_000)),
            ),
        });
    rest::HostResponse {
        hostname: agent.to_owned(),
        enabled,
        actions: capabilities
            .actions
            .into_iter()
            .flat_map(Action::try_from)
            .map(|action| action.name().into())
            .collect(),
        dry_run: Some(capabilities.dry_run).filter(|reason| !reason.is_empty()),
        error: Some(capabilities.error).filter(|error| !error.is_empty()),
        active: active.collect(),
        targets: capabilities
            .targets
            .into_iter()
            .map(describe_target)
            .collect(),
    }
}

fn describe_target(target: v1::NamedTarget) -> rest::NamedTarget {
    rest::NamedTarget {
        kind: enum_name::<Target>(target.kind).into(),
        process: (target.pid != 0).then(|| target.pid.to_string()),
        description: target.description,
    }
}
