//! What the rules of an incident advise to do.

use std::collections::BTreeMap;

use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{Incident, RuleSet, SenderKind};
use tokio::task::spawn_blocking;

use crate::resources::rule_sets;
use crate::resources::search::STOPPING;
use crate::{Api, ApiError};

/// The words that introduce the advice in the description of a rule, as in the built-in rules.
const HEADING: &str = "What to do:";

/// The part of the description of a rule set that has the advice.
#[derive(Default, Deserialize)]
struct Description {
    rules: Vec<DescribedRule>,
}

#[derive(Deserialize)]
struct DescribedRule {
    info: Info,
}

#[derive(Deserialize)]
struct Info {
    name: String,
    description: String,
}

/// Returns the advice, that of the most severe rule first. Each rule is read from the rule set that
/// its agent uses now, so alerts of Falco have no advice.
pub(super) async fn find(api: &Api, incident: &Incident) -> Result<Vec<rest::Advice>, ApiError> {
    let mut by_severity: Vec<_> = incident.rules.iter().collect();
    by_severity.retain(|rule| rule.sender.kind == SenderKind::Agent);
    by_severity.sort_by_key(|rule| rule.priority);

    let mut rules: Vec<(Text, RuleSet)> = Vec::new();
    api.view.read(&mut |state| {
        for rule in &by_severity {
            let agent = state.agents().get(&rule.sender.name);
            let set = agent.and_then(|agent| state.rule_sets().get(&agent.report.rules_sha256));
            rules.extend(set.map(|set| (rule.name.clone(), set.clone())));
        }
    });
    spawn_blocking(move || read(&rules))
        .await
        .map_err(|_| STOPPING)
}

/// Reads the advice of each rule from its rule set. A set that cannot be parsed has no advice; the
/// list of rules reports that error.
fn read(rules: &[(Text, RuleSet)]) -> Vec<rest::Advice> {
    let mut parsed: BTreeMap<&Text, Description> = BTreeMap::new();
    let mut advice = Vec::new();

    for (name, set) in rules {
        let description = parsed
            .entry(&set.sha256)
            .or_insert_with(|| rule_sets::parse(set).unwrap_or_default());
        let rule = description
            .rules
            .iter()
            .rfind(|rule| rule.info.name == **name);

        if let Some((_, text)) = rule.and_then(|rule| rule.info.description.split_once(HEADING)) {
            advice.push(rest::Advice {
                rule: name.to_string(),
                text: Vec::from_iter(text.split_whitespace()).join(" "),
            });
        }
    }
    advice
}
