//! `/api/v1/rules`: the rules of the agents, and how they differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use tiercel_alert::Priority;
use tiercel_history::History;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, UnixMillis, rfc3339};
use tokio::task::spawn_blocking;

use crate::resources::fleet_rules::{DescribedMacro, DescribedRule, Fleet, UsedSet};
use crate::resources::incidents;
use crate::resources::search::STOPPING;
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Limit for the agents that are listed for a definition.
const AGENTS_MAX: usize = 100;

/// The verdicts about a rule are counted for incidents whose latest alert is at most this old.
const VERDICTS_MS: u64 = 30 * 24 * 3_600_000;

pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<rest::Rules>, ApiError> {
    let list = move || {
        let Fleet { sets, complete } = Fleet::read(&api);
        let alerts = count_alerts(&api.history);

        let mut rules: BTreeMap<&str, rest::Rule> = BTreeMap::new();
        for name in sets.iter().flat_map(|set| set.rules.keys()) {
            if !rules.contains_key(name.as_str()) {
                rules.insert(name, summary(name, &definitions(&sets, name), &alerts));
            }
        }

        count_verdicts(&api, &mut rules);

        let mut rules: Vec<_> = rules.into_values().collect();
        rules.sort_by_key(|rule| Priority::from_name(rule.priority.as_str()));
        rest::Rules {
            rules,
            agents: sets.iter().map(|set| set.agents.len()).sum(),
            complete,
        }
    };
    Ok(Json(spawn_blocking(list).await.map_err(|_| STOPPING)?))
}

/// Shows a rule with all of its definitions.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<rest::RuleDetails>, ApiError> {
    let wanted = name.clone();
    let show = move || {
        let definitions = definitions(&Fleet::read(&api).sets, &wanted);
        let (alerts, last_alert_at) = counted(&count_alerts(&api.history), &wanted);
        rest::RuleDetails {
            name: wanted,
            alerts,
            last_alert_at,
            definitions,
        }
    };
    let details = spawn_blocking(show).await.map_err(|_| STOPPING)?;

    if details.definitions.is_empty() {
        return Err(ApiError::NotFound {
            message: format!("no agent has a rule {name}"),
            hint: "GET /api/v1/rules shows the names",
        });
    }
    Ok(Json(details))
}

/// Returns the different definitions of a rule in the rule sets that agents use. The definition
/// that most agents use comes first. Definitions that differ only in their file and line count as
/// the same.
fn definitions(sets: &[UsedSet], name: &str) -> Vec<rest::RuleDefinition> {
    let mut found: Vec<(&DescribedRule, rest::RuleDefinition)> = Vec::new();
    for UsedSet {
        sha256,
        rules,
        macros,
        agents,
    } in sets
    {
        let Some(rule) = rules.get(name) else {
            continue;
        };

        // A definition includes the macros that the rule uses. It is added unless an earlier set
        // has an equal one.
        let macros = macros_of(macros, &rule.details.macros);
        let same = found.iter().position(|(known, definition)| {
            known.info == rule.info && known.details == rule.details && definition.macros == macros
        });
        let index = same.unwrap_or(found.len());
        if same.is_none() {
            found.push((rule, define(rule, macros)));
        }

        // The definition counts all agents of this set, but lists at most `AGENTS_MAX` names.
        let (_, definition) = &mut found[index];
        definition.rules_sha256.push(sha256.to_string());
        let room = AGENTS_MAX - definition.agents.len();
        definition
            .agents
            .extend(agents.iter().take(room).map(ToString::to_string));
        definition.agents_total += agents.len();
    }

    let mut definitions: Vec<_> = found
        .into_iter()
        .map(|(_, definition)| definition)
        .collect();
    definitions.sort_by_key(|definition| std::cmp::Reverse(definition.agents_total));
    definitions
}

fn define(rule: &DescribedRule, macros: Vec<rest::Macro>) -> rest::RuleDefinition {
    let DescribedRule {
        info,
        details,
        position,
    } = rule;
    rest::RuleDefinition {
        file: position.file.clone(),
        line: position.line,
        priority: info.priority.clone(),
        source: info.source.clone(),
        tags: info.tags.clone(),
        enabled: info.enabled,
        description: info.description.clone(),
        condition: info.condition.clone(),
        expanded_condition: details.condition_compiled.clone(),
        output: info.output.clone(),
        macros,
        ..rest::RuleDefinition::default()
    }
}

/// Returns the named macros and all macros that they use in turn, sorted by name.
fn macros_of(all: &BTreeMap<String, DescribedMacro>, names: &[String]) -> Vec<rest::Macro> {
    let mut found = BTreeMap::new();
    let mut pending: Vec<&String> = names.iter().collect();
    while let Some(name) = pending.pop() {
        let Some(described) = all.get(name) else {
            continue;
        };
        if found.insert(name, described).is_none() {
            pending.extend(&described.details.macros);
        }
    }

    let define = |described: &DescribedMacro| rest::Macro {
        name: described.info.name.clone(),
        condition: described.info.condition.clone(),
    };
    found.into_values().map(define).collect()
}

fn summary(name: &str, definitions: &[rest::RuleDefinition], alerts: &AlertCounts) -> rest::Rule {
    let (alerts, last_alert_at) = counted(alerts, name);
    let most = definitions.first().cloned().unwrap_or_default();
    rest::Rule {
        name: name.to_owned(),
        priority: most.priority,
        source: most.source,
        tags: most.tags,
        enabled: most.enabled,
        agents: definitions
            .iter()
            .map(|definition| definition.agents_total)
            .sum(),
        definitions: definitions.len(),
        alerts,
        last_alert_at,
        verdicts: rest::Verdicts::default(),
    }
}

/// Counts for each rule how its recent incidents were resolved.
fn count_verdicts(api: &Api, rules: &mut BTreeMap<&str, rest::Rule>) {
    let now = api.view.now();
    let is_recent = |incident: &Incident| now.since_ms(incident.last_at) <= VERDICTS_MS;

    for incident in incidents::select(api, |incident| {
        incident.classification.is_some() && is_recent(incident)
    }) {
        for rule in &incident.rules {
            let Some(rest::Rule { verdicts, .. }) = rules.get_mut(&*rule.name) else {
                continue;
            };
            match incident.classification {
                Some(Classification::TruePositive) => verdicts.true_positive += 1,
                Some(Classification::Benign) => verdicts.benign += 1,
                Some(Classification::FalsePositive) => verdicts.false_positive += 1,
                None => {}
            }
        }
    }
}

/// Number of alerts by rule, and when the last one was received.
type AlertCounts = BTreeMap<String, (u64, UnixMillis)>;

fn count_alerts(history: &History) -> AlertCounts {
    let mut counts = AlertCounts::new();
    for (labels, count) in history.series() {
        let (alerts, last_at) = counts.entry(labels.rule).or_default();
        *alerts += count.alerts;
        *last_at = count.last_at.max(*last_at);
    }
    counts
}

fn counted(counts: &AlertCounts, name: &str) -> (u64, Option<String>) {
    counts.get(name).map_or((0, None), |(alerts, last_at)| {
        (*alerts, Some(rfc3339(*last_at)))
    })
}
