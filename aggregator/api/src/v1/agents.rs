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
    #[schemars(extend("enum" = ["connected", "offline", "stopped"]))]
    state: Option<String>,
    /// Only agents whose name contains this text, ignoring case.
    q: Option<String>,
    /// Maximum number of agents.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Position in the list: the state, whether the agent needs no attention, and its name.
type Place<'a> = (AgentState, bool, &'a str);

fn cursor_text((state, is_fine, name): Place<'_>) -> String {
    format!("{}.{}.{name}", state.name(), u8::from(is_fine))
}

fn parse_cursor(text: &str) -> Result<Place<'_>, ApiError> {
    let parse = || {
        let (state, rest) = text.split_once('.')?;
        let (is_fine, name) = rest.split_once('.')?;
        Some((parse_state(state).ok()?, is_fine == "1", name))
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
    let mut document = rest::Agents::default();
    api.view.read(&mut |cluster| {
        let majority = Majority::of(cluster);
        let mut rows: Vec<_> = cluster
            .agents()
            .iter()
            .filter(|(name, agent)| {
                state.is_none_or(|state| agent.state == state)
                    && name.to_lowercase().contains(&text)
            })
            .map(|(name, agent)| {
                let differences = majority.differences(name, agent);
                let is_fine = differences.is_empty()
                    && agent.report.missing.is_empty()
                    && agent.report.components.is_empty();
                ((agent.state, is_fine, &**name), differences, agent)
            })
            .collect();
        let total = rows.len();
        rows.retain(|(place, ..)| after.is_none_or(|after| *place > after));
        rows.sort_by_key(|(place, ..)| *place);
        let limit = selection.limit.unwrap_or(usize::MAX);
        let has_more = rows.len() > limit;
        rows.truncate(limit);
        let next_cursor = rows
            .last()
            .filter(|_| has_more)
            .map(|(place, ..)| cursor_text(*place));
        let count = |state| {
            cluster
                .agents()
                .iter()
                .filter(|(_, agent)| agent.state == state)
                .count()
        };
        let counts = AgentState::ALL
            .map(|state| (state.name().to_owned(), count(state)))
            .into();
        let agents = rows
            .iter()
            .map(|((_, _, name), differences, agent)| describe(cluster, name, agent, differences))
            .collect();
        document = rest::Agents {
            agents,
            total,
            counts,
            next_cursor,
        };
    });
    Ok(Json(document))
}

pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<rest::Agent>, ApiError> {
    let mut found = None;
    api.view.read(&mut |cluster| {
        let agent = cluster.agents().get(&name);
        found = agent.map(|agent| {
            describe(
                cluster,
                &name,
                agent,
                &Majority::of(cluster).differences(&name, agent),
            )
        });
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
    apply_user_action(
        &api,
        &principal,
        UserAction::RemoveAgent {
            agent: name.as_str().into(),
        },
    )
    .await?;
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
        rule_bundle: Some(cluster.rule_bundles().report_of(name).active)
            .filter(|version| *version > 0),
        programs_sha256: report.programs_sha256.to_string(),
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

/// How often each value occurs among agents that should have the same one.
struct Majority<'a> {
    cluster: &'a tiercel_state::State,
    /// By the version of the rule bundle that the agents must use.
    rules: Votes<u64, &'a Text>,
    /// The same agent loads the same programs for the same rules on the same kernel.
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
            .filter(|(_, agent)| agent.state == AgentState::Connected)
        {
            majority.rules.count(
                cluster.rule_bundles().report_of(name).assigned,
                &agent.report.rules_sha256,
            );
            majority
                .programs
                .count(build(agent), &agent.report.programs_sha256);
        }
        majority
    }

    /// Returns the values in which the agent differs from most others.
    fn differences(&self, name: &str, agent: &Agent) -> Vec<&'static str> {
        let report = &agent.report;
        let bundle = self.cluster.rule_bundles().report_of(name).assigned;
        let rules = self
            .rules
            .is_odd(&bundle, &&report.rules_sha256)
            .then_some("rules");
        let programs = self
            .programs
            .is_odd(&build(agent), &&report.programs_sha256)
            .then_some("programs");
        rules.into_iter().chain(programs).collect()
    }
}

fn build(agent: &Agent) -> [&Text; 3] {
    [
        &agent.report.version,
        &agent.report.kernel,
        &agent.report.rules_sha256,
    ]
}

/// Counts of values, by the group in which they should be equal.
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
