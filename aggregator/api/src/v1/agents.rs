//! `/api/v1/agents`: state of the agents, and how they differ from each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{Agent, AgentState, UserAction, rfc3339};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::components;
use crate::resources::to_rest;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Query of the list.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Selection {
    /// Only agents in this state.
    #[schemars(extend("enum" = ["connected", "offline", "rejected", "stopped"]))]
    state: Option<String>,
    /// Only agents whose name contains this text, ignoring case.
    q: Option<String>,
    /// Maximum number of agents.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// The position of an agent in the list, which is sorted by these fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    state: AgentState,
    /// Whether the agent needs no attention.
    is_fine: bool,
    name: &'a str,
}

/// An agent in the list.
struct Row<'a> {
    place: Place<'a>,
    agent: &'a Agent,
    differences: Vec<&'static str>,
}

impl<'a> Row<'a> {
    fn new(name: &'a str, agent: &'a Agent, differences: Vec<&'static str>) -> Self {
        let is_fine = differences.is_empty()
            && agent.report.missing.is_empty()
            && agent.report.components.is_empty();
        Self {
            place: Place {
                state: agent.state,
                is_fine,
                name,
            },
            agent,
            differences,
        }
    }
}

fn cursor_text(place: Place<'_>) -> String {
    let is_fine = u8::from(place.is_fine);
    format!("{}.{is_fine}.{}", place.state.name(), place.name)
}

fn parse_cursor(text: &str) -> Result<Place<'_>, ApiError> {
    let parse = || {
        let (state, rest) = text.split_once('.')?;
        let (is_fine, name) = rest.split_once('.')?;
        Some(Place {
            state: parse_state(state).ok()?,
            is_fine: is_fine == "1",
            name,
        })
    };
    parse().ok_or_else(|| {
        ApiError::parameter(
            "cursor",
            format!("invalid cursor `{text}`"),
            "next_cursor of the previous page",
        )
    })
}

/// Lists agents: offline ones first, then those that differ from the others, sorted by name.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(selection): UrlQuery<Selection>,
) -> Result<Json<rest::Agents>, ApiError> {
    let state = selection.state.as_deref().map(parse_state).transpose()?;
    let after = selection.cursor.as_deref().map(parse_cursor).transpose()?;
    let text = selection.q.as_deref().unwrap_or_default().to_lowercase();
    let limit = selection.limit.unwrap_or(usize::MAX);

    let mut document = rest::Agents::default();
    api.view.read(&mut |cluster| {
        // `Majority` finds the agents whose rules or BPF programs differ from most comparable
        // agents.
        let majority = Majority::of(cluster);
        let mut rows: Vec<_> = cluster
            .agents()
            .iter()
            .filter(|(_, agent)| state.is_none_or(|state| agent.state == state))
            .filter(|(name, _)| name.to_lowercase().contains(&text))
            .map(|(name, agent)| Row::new(name, agent, majority.differences(name, agent)))
            .collect();
        document.total = rows.len();

        // A row's `place` is its sort key. The cursor is the place of the last row of the previous
        // page.
        rows.retain(|row| after.is_none_or(|after| row.place > after));
        rows.sort_by_key(|row| row.place);
        if rows.len() > limit {
            rows.truncate(limit);
            document.next_cursor = rows.last().map(|row| cursor_text(row.place));
        }

        document.agents = rows
            .iter()
            .map(|row| describe(cluster, row.place.name, row.agent, &row.differences))
            .collect();
        document.counts = AgentState::ALL
            .map(|state| (state.name().to_owned(), count(cluster, state)))
            .into();
        document.dropped = cluster
            .agents()
            .iter()
            .map(|(_, agent)| agent.report.dropped)
            .fold(0, u64::saturating_add);
    });
    Ok(Json(document))
}

fn count(cluster: &tiercel_state::State, state: AgentState) -> usize {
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
            let differences = Majority::of(cluster).differences(&name, agent);
            found = Some(describe(cluster, &name, agent, &differences));
        }
    });

    let missing = || ApiError::NotFound {
        message: format!("unknown agent {name}"),
        hint: "`tiercelctl agents list` shows the names",
    };
    found.map(Json).ok_or_else(missing)
}

/// Removes an agent, such as that of a decommissioned machine.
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
            ApiError::parameter(
                "state",
                format!("unknown state `{text}`"),
                format!("one of {}", known.join(", ")),
            )
        })
}

/// Converts an agent for a response. `differences` names the properties in which it differs from
/// most other agents.
fn describe(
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
        last_heartbeat_at: rfc3339(agent.last_heartbeat_at),
        version: report.version.to_string(),
        kernel: report.kernel.to_string(),
        boot_id: report.boot_id.to_string(),
        rules_sha256: report.rules_sha256.to_string(),
        // Version 0 stands for the rules in the agent's own configuration.
        rule_bundle: Some(cluster.rule_bundles().report_of(name).active)
            .filter(|version| *version > 0),
        bpf_programs_sha256: report.bpf_programs_sha256.to_string(),
        missing_hooks: report.missing.iter().map(ToString::to_string).collect(),
        not_monitored: report
            .not_monitored
            .iter()
            .map(ToString::to_string)
            .collect(),
        components: report
            .components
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

/// Finds agents whose rules or BPF programs differ from those of comparable agents, by counting the
/// checksums of all connected agents.
struct Majority<'a> {
    cluster: &'a tiercel_state::State,
    /// The checksums of the rules, grouped by the version of the assigned rule bundle.
    rules: Votes<u64, &'a Text>,
    /// The checksums of the BPF programs, grouped by agent version, kernel and rules. These three
    /// decide which programs an agent loads.
    programs: Votes<[&'a Text; 3], &'a Text>,
}

impl<'a> Majority<'a> {
    fn of(cluster: &'a tiercel_state::State) -> Self {
        let mut majority = Self {
            cluster,
            rules: Votes::default(),
            programs: Votes::default(),
        };
        for (name, agent) in cluster
            .agents()
            .iter()
            .filter(|(_, agent)| agent.state == AgentState::Connected && has_rules(agent))
        {
            majority.rules.count(
                cluster.rule_bundles().report_of(name).assigned,
                &agent.report.rules_sha256,
            );
            majority
                .programs
                .count(build(agent), &agent.report.bpf_programs_sha256);
        }
        majority
    }

    /// Returns in what the agent differs from most other agents: `rules`, `programs` or both.
    fn differences(&self, name: &str, agent: &Agent) -> Vec<&'static str> {
        if !has_rules(agent) {
            return Vec::new();
        }

        let report = &agent.report;
        let bundle = self.cluster.rule_bundles().report_of(name).assigned;
        let rules = self
            .rules
            .is_odd(&bundle, &&report.rules_sha256)
            .then_some("rules");
        let programs = self
            .programs
            .is_odd(&build(agent), &&report.bpf_programs_sha256)
            .then_some("programs");
        rules.into_iter().chain(programs).collect()
    }
}

/// Returns whether the agent has reported its rules. Its first heartbeat can lack them.
fn has_rules(agent: &Agent) -> bool {
    !agent.report.rules_sha256.is_empty()
}

fn build(agent: &Agent) -> [&Text; 3] {
    [
        &agent.report.version,
        &agent.report.kernel,
        &agent.report.rules_sha256,
    ]
}

/// How often each value occurs in each group. The values within a group are expected to be equal.
struct Votes<G, V>(BTreeMap<G, BTreeMap<V, usize>>);

impl<G, V> Default for Votes<G, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<G: Ord, V: Ord> Votes<G, V> {
    fn count(&mut self, group: G, value: V) {
        *self.0.entry(group).or_default().entry(value).or_default() += 1;
    }

    /// Returns whether another value is more frequent in the group.
    fn is_odd(&self, group: &G, value: &V) -> bool {
        let Some(values) = self.0.get(group) else {
            return false;
        };
        let own = values.get(value).copied().unwrap_or(0);
        values.values().any(|count| *count > own)
    }
}
