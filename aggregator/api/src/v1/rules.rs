//! `/api/v1/rules`: the rules of the agents, and how they differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use serde::Deserialize;
use tiercel_alert::{Priority, Text};
use tiercel_history::History;
use tiercel_rest as rest;
use tiercel_state::{AgentState, Classification, Incident, RuleSet, UnixMillis, rfc3339};
use tokio::task::spawn_blocking;

use crate::resources::search::STOPPING;
use crate::resources::{incidents, rule_sets};
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Limit for the agents that are listed for a definition.
const AGENTS_MAX: usize = 100;

/// The verdicts about a rule are counted for incidents whose latest alert is at most this old.
const VERDICTS_MS: u64 = 30 * 24 * 3_600_000;

/// A rule set as agents describe it.
#[derive(Debug, Default, Deserialize)]
struct Description {
    rules: Vec<DescribedRule>,
    macros: Vec<DescribedMacro>,
}

#[derive(Debug, Deserialize)]
struct DescribedRule {
    info: Info,
    details: Details,
    position: Position,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Info {
    name: String,
    condition: String,
    priority: rest::Priority,
    output: String,
    description: String,
    enabled: bool,
    source: String,
    tags: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Details {
    macros: Vec<String>,
    condition_compiled: String,
}

#[derive(Debug, Deserialize)]
struct Position {
    file: String,
    line: usize,
}

#[derive(Debug, Deserialize)]
struct DescribedMacro {
    info: MacroInfo,
    details: MacroDetails,
}

#[derive(Debug, Deserialize)]
struct MacroInfo {
    name: String,
    condition: String,
}

#[derive(Debug, Deserialize)]
struct MacroDetails {
    macros: Vec<String>,
}

/// The rule sets of all agents that have not stopped.
#[derive(Debug, Default)]
struct Fleet {
    /// The set that most agents use comes first.
    sets: Vec<UsedSet>,
    /// Whether the rule set of every agent is known.
    complete: bool,
}

/// A rule set and the agents that use it.
#[derive(Debug)]
struct UsedSet {
    sha256: Text,
    rules: BTreeMap<String, DescribedRule>,
    macros: BTreeMap<String, DescribedMacro>,
    agents: Vec<Text>,
}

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

impl Fleet {
    /// Reads the rule sets of all agents that are connected or offline, the most used set first. The result
    /// is incomplete if a set is not stored or cannot be parsed.
    fn read(api: &Api) -> Self {
        let mut found: Vec<(RuleSet, Vec<Text>)> = Vec::new();
        let mut complete = true;
        api.view.read(&mut |cluster| {
            let mut used: BTreeMap<(&Text, &Text), Vec<Text>> = BTreeMap::new();
            for (name, agent) in cluster.agents().iter().filter(|(_, agent)| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
            }) {
                let report = &agent.report;
                used.entry((&report.rules_sha256, &report.rules_description_sha256))
                    .or_default()
                    .push(name.clone());
            }

            // People know a set by the digest of its files, and not by that of its description.
            for ((sha256, description_sha256), agents) in used {
                match cluster.rule_sets().get(description_sha256) {
                    Some(set) => {
                        let sha256 = sha256.clone();
                        found.push((
                            RuleSet {
                                sha256,
                                ..set.clone()
                            },
                            agents,
                        ));
                    }
                    None => complete = false,
                }
            }
        });

        let mut sets = Vec::new();
        for (set, agents) in found {
            match UsedSet::parse(&set, agents) {
                Ok(used) => sets.push(used),
                Err(error) => {
                    tracing::warn!(
                        sha256 = &*set.sha256,
                        %error,
                        "failed to read the rules of an agent"
                    );
                    complete = false;
                }
            }
        }
        sets.sort_by_key(|set| std::cmp::Reverse(set.agents.len()));
        Self { sets, complete }
    }
}

impl UsedSet {
    fn parse(set: &RuleSet, agents: Vec<Text>) -> serde_json::Result<Self> {
        let Description { rules, macros } = rule_sets::parse(set)?;
        Ok(Self {
            sha256: set.sha256.clone(),
            rules: rules
                .into_iter()
                .map(|rule| (rule.info.name.clone(), rule))
                .collect(),
            macros: macros
                .into_iter()
                .map(|described| (described.info.name.clone(), described))
                .collect(),
            agents,
        })
    }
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
