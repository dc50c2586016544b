//! Asks the agents of an incident which processes of its origin still run.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tiercel_alert::Timestamp;
use tiercel_proto::response::{Action, Target};
use tiercel_proto::v1::{self, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{SenderKind, rfc3339};

use super::commands::Alerted;
use crate::auth::Principal;
use crate::resources::activity::{reason_for, refusal_of, time_text};
use crate::{Api, ApiError};

/// How long the agents may take. A person waits for this before resolving an incident.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Limit for the processes of one host.
const PROCESSES_MAX: usize = 100;

/// Returns the running processes on the hosts of these alerts.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    alerts: &[Alerted],
) -> Result<rest::RunningProcesses, ApiError> {
    let refusal = refusal_of(principal.scope()?.as_ref());
    let mut missing = BTreeMap::new();
    let mut by_agent: BTreeMap<&str, Vec<&Alerted>> = BTreeMap::new();
    for alerted in alerts {
        let hostname = alerted.alert.hostname.to_string();
        if alerted.sender.kind == SenderKind::HttpInput {
            missing.insert(
                hostname,
                "its alerts come from Falco, which cannot be asked".to_owned(),
            );
        } else if !alerted.is_of_journaled_process() {
            // The alert is about an audit event, or about Tiercel itself.
        } else if let Some(reason) = &refusal {
            missing.insert(hostname, reason.clone());
        } else {
            by_agent
                .entry(&alerted.sender.name)
                .or_default()
                .push(alerted);
        }
    }

    let mut running = rest::RunningProcesses {
        checked_at: rfc3339(api.view.now()),
        ..rest::RunningProcesses::default()
    };
    let answers = join_all(
        by_agent
            .iter()
            .map(|(agent, alerts)| ask(api, agent, alerts, None)),
    )
    .await;
    for ((agent, alerts), answer) in by_agent.iter().zip(answers) {
        let Some(agent_response::Kind::RunningProcesses(answer)) = answer else {
            missing.insert((*agent).to_owned(), reason_for(api, agent, answer));
            continue;
        };

        let listed = answer.processes.into_iter().take(PROCESSES_MAX);
        running.hosts_checked += 1;
        running
            .response
            .push(describe_capabilities(api, agent, answer.response));
        running.total += u64::from(answer.total).max(listed.len() as u64);
        running
            .processes
            .extend(listed.map(|it| describe(it, agent, alerts)));
    }

    running.processes.sort_by_key(|process| !process.alerted);
    running.missing = missing
        .into_iter()
        .map(|(hostname, reason)| rest::MissingHost { hostname, reason })
        .collect();
    Ok(running)
}

/// Asks one agent for the running processes in the origins of these alerts. The answer begins with
/// the process whose PID is `first`. Without `first`, it begins with the processes of the alerts.
pub(super) async fn ask(
    api: &Api,
    agent: &str,
    alerts: &[&Alerted],
    first: Option<u32>,
) -> Option<agent_response::Kind> {
    // The request can name several origins: the pods of a workload share one incident, but each pod
    // has its own origin fields.
    let mut wanted = v1::ListProcesses::default();
    for Alerted { alert, .. } in alerts {
        let origin = OriginFields::of(alert);
        if !wanted.origins.contains(&origin) {
            wanted.origins.push(origin);
        }
        wanted.preferred_pids.push(alert.processes[0].pid);
    }

    if let Some(pid) = first {
        wanted.preferred_pids = vec![pid];
    }

    let request = agent_request::Kind::ListProcesses(wanted);
    let mut answers = api
        .agents
        .ask(vec![agent.to_owned()], request, TIMEOUT)
        .await;
    answers.remove(agent)
}

fn describe(process: v1::RunningProcess, agent: &str, alerts: &[&Alerted]) -> rest::RunningProcess {
    let started_at = Timestamp(process.started_unix_millis.saturating_mul(1_000_000));
    let mut causes = alerts.iter().map(|it| &it.alert.processes[0]);

    rest::RunningProcess {
        hostname: agent.to_owned(),
        pid: process.pid,
        started_at: time_text(started_at.0 / 1_000),
        alerted: causes.any(|it| it.pid == process.pid && it.started_near(started_at)),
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

/// Returns the API name of a protobuf enum value, or `unknown` for one from a newer agent.
pub(super) fn name_of<T: TryFrom<i32> + Into<&'static str>>(number: i32) -> &'static str {
    T::try_from(number).map_or("unknown", Into::into)
}

/// Returns the PID and the start time in the ID of a running process.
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
            action: name_of::<Action>(active.action).into(),
            target: active.target_description,
            requester: active.requester,
            expires_at: time_text(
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
        dry_run: Some(capabilities.dry_run).filter(|it| !it.is_empty()),
        error: Some(capabilities.error).filter(|it| !it.is_empty()),
        active: active.collect(),
    }
}
