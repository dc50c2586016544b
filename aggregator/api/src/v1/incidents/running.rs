//! Queries agents for the running processes that share an incident's origin.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tiercel_alert::Timestamp;
use tiercel_proto::response::{Action, Target};
use tiercel_proto::v1::{self, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{SenderKind, rfc3339};

use super::commands::IncidentAlert;
use crate::auth::Principal;
use crate::resources::activity::{failure_reason, format_time, scope_error};
use crate::{Api, ApiError};

/// Agent request timeout. Users wait for this check before resolving an incident.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of processes listed per host.
const PROCESSES_MAX: usize = 100;

/// Returns the running processes on the hosts that sent these alerts.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    alerts: &[IncidentAlert],
) -> Result<rest::RunningProcesses, ApiError> {
    let denial_reason = scope_error(principal.scope()?.as_ref());
    let mut missing = BTreeMap::new();
    let mut by_agent: BTreeMap<&str, Vec<&IncidentAlert>> = BTreeMap::new();
    for item in alerts {
        let hostname = item.alert.hostname.to_string();
        if item.sender.kind == SenderKind::HttpInput {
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
        ..rest::RunningProcesses::default()
    };
    let responses = join_all(
        by_agent
            .iter()
            .map(|(agent, alerts)| query_agent(api, agent, alerts, None)),
    )
    .await;
    for ((agent, alerts), response) in by_agent.iter().zip(responses) {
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
            .extend(listed.map(|process| describe(process, agent, alerts)));
    }

    running.processes.sort_by_key(|process| !process.alerted);
    running.missing = missing
        .into_iter()
        .map(|(hostname, reason)| rest::MissingHost { hostname, reason })
        .collect();
    Ok(running)
}

/// Queries one agent for running processes that share an origin with these alerts. The response
/// starts with `preferred_pid` if given, or with the alerting processes otherwise.
pub(super) async fn query_agent(
    api: &Api,
    agent: &str,
    alerts: &[&IncidentAlert],
    preferred_pid: Option<u32>,
) -> Option<agent_response::Kind> {
    // One incident can have several sets of origin fields: a workload's pods share an incident, but
    // each pod has its own fields.
    let mut query = v1::LineageRoots::default();
    for IncidentAlert { alert, .. } in alerts {
        let origin = OriginFields::from_alert(alert);
        if !query.origins.contains(&origin) {
            query.origins.push(origin);
        }
        query.alerted.push(v1::AlertedProcess {
            pid: alert.processes[0].pid,
            started_unix_millis: alert.processes[0].started_at.0 / 1_000_000,
        });
    }

    if let Some(pid) = preferred_pid {
        query.alerted = vec![v1::AlertedProcess {
            pid,
            started_unix_millis: 0,
        }];
    }

    let request = agent_request::Kind::ListProcesses(v1::ListProcesses { roots: Some(query) });
    let mut responses = api
        .agents
        .query(vec![agent.to_owned()], request, TIMEOUT)
        .await;
    responses.remove(agent)
}

fn describe(
    process: v1::RunningProcess,
    agent: &str,
    alerts: &[&IncidentAlert],
) -> rest::RunningProcess {
    let started_at = Timestamp(process.started_unix_millis.saturating_mul(1_000_000));
    let mut alerting_processes = alerts.iter().map(|item| &item.alert.processes[0]);

    rest::RunningProcess {
        hostname: agent.to_owned(),
        pid: process.pid,
        started_at: format_time(started_at.0 / 1_000),
        alerted: alerting_processes
            .any(|alerting| alerting.pid == process.pid && alerting.started_near(started_at)),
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
            target: active.target_description,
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
    }
}
