//! `/api/v1/agents`: agent status and configuration drift.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_health::Component;
use tiercel_rest as rest;
use tiercel_state::{Agent, AgentState, UserAction, rfc3339};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::components;
use crate::resources::to_rest;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Query parameters for listing agents.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only agents in this state.
    #[schemars(extend("enum" = ["connected", "offline", "pending", "rejected", "stopped"]))]
    state: Option<String>,
    /// Only agents whose name contains this substring (case-insensitive).
    q: Option<String>,
    /// Maximum number of agents to return.
    limit: Option<usize>,
    /// The `next_cursor` value from the previous page.
    cursor: Option<String>,
}

/// An agent's position in the list. Also serves as the pagination cursor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey<'a> {
    state: AgentState,
    is_healthy: bool,
    name: &'a str,
}

struct ListedAgent<'a> {
    sort_key: SortKey<'a>,
    agent: &'a Agent,
    differences: Vec<&'static str>,
}

impl<'a> ListedAgent<'a> {
    fn new(name: &'a str, agent: &'a Agent, differences: Vec<&'static str>) -> Self {
        let is_healthy = differences.is_empty()
            && agent.report.missing_hooks.is_empty()
            && agent.report.checks.is_empty();
        Self {
            sort_key: SortKey {
                state: agent.state,
                is_healthy,
                name,
            },
            agent,
            differences,
        }
    }
}

fn format_cursor(key: SortKey<'_>) -> String {
    let is_healthy = u8::from(key.is_healthy);
    format!("{}.{is_healthy}.{}", key.state.name(), key.name)
}

fn parse_cursor(text: &str) -> Result<SortKey<'_>, ApiError> {
    let parse = || {
        let (state, rest) = text.split_once('.')?;
        let (is_healthy, name) = rest.split_once('.')?;
        Some(SortKey {
            state: parse_state(state).ok()?,
            is_healthy: is_healthy == "1",
            name,
        })
    };
    parse().ok_or_else(|| {
        ApiError::invalid_parameter(
            "cursor",
            format!("invalid cursor `{text}`"),
            "use the `next_cursor` field from the previous page",
        )
    })
}

/// Lists agents. Offline agents and agents that need attention come first, and ties are sorted by
/// name.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<ListQuery>,
) -> Result<Json<rest::Agents>, ApiError> {
    let state = query.state.as_deref().map(parse_state).transpose()?;
    let after = query.cursor.as_deref().map(parse_cursor).transpose()?;
    let substring = query.q.as_deref().unwrap_or_default().to_lowercase();
    let limit = query.limit.unwrap_or(usize::MAX);

    let mut response = rest::Agents::default();
    api.view.read(&mut |cluster| {
        let detector = DriftDetector::new(cluster);
        let mut listed: Vec<_> = cluster
            .agents()
            .iter()
            .filter(|(_, agent)| state.is_none_or(|state| agent.state == state))
            .filter(|(name, _)| name.to_lowercase().contains(&substring))
            .map(|(name, agent)| ListedAgent::new(name, agent, detector.differences(name, agent)))
            .collect();
        response.total = listed.len();

        listed.retain(|entry| after.is_none_or(|after| entry.sort_key > after));
        listed.sort_by_key(|entry| entry.sort_key);
        if listed.len() > limit {
            listed.truncate(limit);
            response.next_cursor = listed.last().map(|entry| format_cursor(entry.sort_key));
        }

        response.agents = listed
            .iter()
            .map(|entry| {
                to_rest_agent(
                    cluster,
                    entry.sort_key.name,
                    entry.agent,
                    &entry.differences,
                )
            })
            .collect();
        response.counts = AgentState::ALL
            .map(|state| (state.name().to_owned(), count_in_state(cluster, state)))
            .into();
        response.coverage = to_rest::coverage(cluster);
        response.dropped = cluster
            .agents()
            .iter()
            .map(|(_, agent)| agent.report.dropped)
            .fold(0, u64::saturating_add);
    });
    Ok(Json(response))
}

fn count_in_state(cluster: &tiercel_state::State, state: AgentState) -> usize {
    let agents = cluster.agents().iter();
    agents.filter(|(_, agent)| agent.state == state).count()
}

pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<rest::Agent>, ApiError> {
    let mut found = None;
    api.view.read(&mut |cluster| {
        if let Some(agent) = cluster.agents().get(&name) {
            let differences = DriftDetector::new(cluster).differences(&name, agent);
            found = Some(to_rest_agent(cluster, &name, agent, &differences));
        }
    });

    let not_found = || ApiError::NotFound {
        message: format!("unknown agent {name}"),
        hint: "run `tiercelctl agents list` to see agent names",
    };
    found.map(Json).ok_or_else(not_found)
}

/// Removes an agent, for example after its node is decommissioned.
pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<rest::Empty>, ApiError> {
    let action = UserAction::RemoveAgent {
        agent: name.as_str().into(),
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(agent = name, author = %principal.author, "agent removed");
    Ok(Json(rest::Empty {}))
}

fn parse_state(text: &str) -> Result<AgentState, ApiError> {
    let known = AgentState::ALL.map(AgentState::name);
    AgentState::ALL
        .into_iter()
        .find(|state| state.name() == text)
        .ok_or_else(|| {
            ApiError::invalid_parameter(
                "state",
                format!("unknown state `{text}`"),
                format!("expected one of {}", known.join(", ")),
            )
        })
}

fn to_rest_agent(
    cluster: &tiercel_state::State,
    name: &str,
    agent: &Agent,
    differences: &[&'static str],
) -> rest::Agent {
    let report = &agent.report;
    let dropped = report
        .dropped_by_class
        .iter()
        .filter(|(_, count)| **count > 0);

    rest::Agent {
        name: name.to_owned(),
        state: to_rest::agent_state(agent.state),
        expected: agent.is_expected,
        last_heartbeat_at: rfc3339(agent.last_heartbeat_at),
        version: report.version.to_string(),
        addresses: report.addresses.iter().map(ToString::to_string).collect(),
        kernel: report.kernel.to_string(),
        boot_id: report.boot_id.to_string(),
        rules_sha256: report.rules_sha256.to_string(),
        // Version 0 means that the agent uses its locally configured rules.
        rule_bundle: Some(cluster.rule_bundles().agent_report(name).active)
            .filter(|version| *version > 0),
        bpf_programs_sha256: report.bpf_programs_sha256.to_string(),
        missing_hooks: report
            .missing_hooks
            .iter()
            .map(ToString::to_string)
            .collect(),
        not_monitored: report
            .not_monitored
            .iter()
            .map(ToString::to_string)
            .collect(),
        components: Component::merge(&report.checks)
            .iter()
            .map(|component| components::describe(None, component))
            .collect(),
        differences: differences.iter().map(ToString::to_string).collect(),
        events: report.events,
        dropped: report.dropped,
        dropped_by_class: dropped
            .map(|(class, count)| (class.to_string(), *count))
            .collect(),
        events_per_second: agent.rates.map(|rates| rates.events),
        dropped_per_second: agent.rates.map(|rates| rates.dropped),
        alerts: report.alerts,
    }
}

/// Tallies the checksums of connected agents to find outliers: agents whose rules or BPF programs
/// differ from their peers'.
struct DriftDetector<'a> {
    cluster: &'a tiercel_state::State,
    /// Rule checksums, grouped by assigned bundle version.
    rules: Tally<u64, &'a Text>,
    /// BPF program checksums, grouped by agent version, kernel and rules. These three determine
    /// which programs an agent loads.
    programs: Tally<[&'a Text; 3], &'a Text>,
}

impl<'a> DriftDetector<'a> {
    fn new(cluster: &'a tiercel_state::State) -> Self {
        let mut detector = Self {
            cluster,
            rules: Tally::default(),
            programs: Tally::default(),
        };
        for (name, agent) in cluster
            .agents()
            .iter()
            .filter(|(_, agent)| agent.state == AgentState::Connected && has_reported_rules(agent))
        {
            detector.rules.add(
                cluster.rule_bundles().agent_report(name).assigned,
                &agent.report.rules_sha256,
            );
            detector
                .programs
                .add(program_group(agent), &agent.report.bpf_programs_sha256);
        }
        detector
    }

    /// Returns the ways in which the agent differs from most of its peers: `rules`, `programs`,
    /// both or neither.
    fn differences(&self, name: &str, agent: &Agent) -> Vec<&'static str> {
        if !has_reported_rules(agent) {
            return Vec::new();
        }

        let report = &agent.report;
        let bundle = self.cluster.rule_bundles().agent_report(name).assigned;
        let rules = self
            .rules
            .is_outlier(&bundle, &&report.rules_sha256)
            .then_some("rules");
        let programs = self
            .programs
            .is_outlier(&program_group(agent), &&report.bpf_programs_sha256)
            .then_some("programs");
        rules.into_iter().chain(programs).collect()
    }
}

/// Returns whether the agent has reported its rule checksum. An agent's first heartbeat may not
/// include one.
fn has_reported_rules(agent: &Agent) -> bool {
    !agent.report.rules_sha256.is_empty()
}

fn program_group(agent: &Agent) -> [&Text; 3] {
    [
        &agent.report.version,
        &agent.report.kernel,
        &agent.report.rules_sha256,
    ]
}

/// How often each value occurs in each group. The values within a group are expected to be equal.
struct Tally<G, V>(BTreeMap<G, BTreeMap<V, usize>>);

impl<G, V> Default for Tally<G, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<G: Ord, V: Ord> Tally<G, V> {
    fn add(&mut self, group: G, value: V) {
        *self.0.entry(group).or_default().entry(value).or_default() += 1;
    }

    /// Returns whether another value is more frequent in the group.
    fn is_outlier(&self, group: &G, value: &V) -> bool {
        let Some(values) = self.0.get(group) else {
            return false;
        };
        let value_count = values.get(value).copied().unwrap_or(0);
        values.values().any(|count| *count > value_count)
    }
}
