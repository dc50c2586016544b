//! `/api/v1/rules`: the rules loaded by agents, and how their definitions vary across the fleet.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use tiercel_alert::Priority;
use tiercel_history::History;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, UnixMillis, rfc3339};

use crate::blocking::run_blocking;
use crate::resources::fleet_rules::{ActiveRuleSet, FleetRules, MacroDescription, RuleDescription};
use crate::resources::incidents;
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Maximum number of agents listed per definition.
const AGENTS_MAX: usize = 100;

/// A rule's verdict counts cover incidents whose latest alert falls within this window.
const VERDICT_WINDOW_MS: u64 = 30 * 24 * 3_600_000;

pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<rest::Rules>, ApiError> {
    let list = move || {
        let FleetRules { sets, complete } = FleetRules::read(&api);
        let alerts = count_alerts(&api.history);

        let mut rules: BTreeMap<&str, rest::Rule> = BTreeMap::new();
        for name in sets.iter().flat_map(|set| set.rules.keys()) {
            if !rules.contains_key(name.as_str()) {
                rules.insert(name, summarize(name, &definitions(&sets, name), &alerts));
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
    Ok(Json(run_blocking(list).await?))
}

/// Shows a rule with all of its definitions.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<rest::RuleDetails>, ApiError> {
    let rule_name = name.clone();
    let show = move || {
        let definitions = definitions(&FleetRules::read(&api).sets, &rule_name);
        let (alerts, last_alert_at) = alert_stats(&count_alerts(&api.history), &rule_name);
        rest::RuleDetails {
            name: rule_name,
            alerts,
            last_alert_at,
            definitions,
        }
    };
    let details = run_blocking(show).await?;

    if details.definitions.is_empty() {
        return Err(ApiError::NotFound {
            message: format!("no agent has a rule named {name}"),
            hint: "use GET /api/v1/rules to list rule names",
        });
    }
    Ok(Json(details))
}

/// Returns a rule's distinct definitions across the fleet, most common first. Differences in file
/// name and line number are ignored.
fn definitions(sets: &[ActiveRuleSet], name: &str) -> Vec<rest::RuleDefinition> {
    let mut found: Vec<(&RuleDescription, rest::RuleDefinition)> = Vec::new();
    for ActiveRuleSet {
        sha256,
        rules,
        macros,
        agents,
    } in sets
    {
        let Some(rule) = rules.get(name) else {
            continue;
        };

        // Two definitions are only equal if their macros are too.
        let macros = resolve_macros(macros, &rule.details.macros);
        let existing = found.iter().position(|(known, definition)| {
            known.info == rule.info && known.details == rule.details && definition.macros == macros
        });
        let index = existing.unwrap_or(found.len());
        if existing.is_none() {
            found.push((rule, to_definition(rule, macros)));
        }

        let (_, definition) = &mut found[index];
        definition.rules_sha256.push(sha256.to_string());
        let remaining = AGENTS_MAX - definition.agents.len();
        definition
            .agents
            .extend(agents.iter().take(remaining).map(ToString::to_string));
        definition.agents_total += agents.len();
    }

    let mut definitions: Vec<_> = found
        .into_iter()
        .map(|(_, definition)| definition)
        .collect();
    definitions.sort_by_key(|definition| std::cmp::Reverse(definition.agents_total));
    definitions
}

fn to_definition(rule: &RuleDescription, macros: Vec<rest::Macro>) -> rest::RuleDefinition {
    let RuleDescription {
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

/// Returns the named macros and their transitive dependencies, sorted by name.
fn resolve_macros(all: &BTreeMap<String, MacroDescription>, names: &[String]) -> Vec<rest::Macro> {
    let mut found = BTreeMap::new();
    let mut pending: Vec<&String> = names.iter().collect();
    while let Some(name) = pending.pop() {
        let Some(definition) = all.get(name) else {
            continue;
        };
        if found.insert(name, definition).is_none() {
            pending.extend(&definition.details.macros);
        }
    }

    let convert = |definition: &MacroDescription| rest::Macro {
        name: definition.info.name.clone(),
        condition: definition.info.condition.clone(),
    };
    found.into_values().map(convert).collect()
}

fn summarize(name: &str, definitions: &[rest::RuleDefinition], alerts: &AlertCounts) -> rest::Rule {
    let (alerts, last_alert_at) = alert_stats(alerts, name);
    let most_common = definitions.first().cloned().unwrap_or_default();
    rest::Rule {
        name: name.to_owned(),
        priority: most_common.priority,
        source: most_common.source,
        tags: most_common.tags,
        enabled: most_common.enabled,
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

/// Tallies how each rule's recent incidents were resolved.
fn count_verdicts(api: &Api, rules: &mut BTreeMap<&str, rest::Rule>) {
    let now = api.view.now();
    let is_recent = |incident: &Incident| now.since_ms(incident.last_at) <= VERDICT_WINDOW_MS;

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

/// The alert count and latest arrival time for each rule.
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

fn alert_stats(counts: &AlertCounts, name: &str) -> (u64, Option<String>) {
    counts.get(name).map_or((0, None), |(alerts, last_at)| {
        (*alerts, Some(rfc3339(*last_at)))
    })
}
