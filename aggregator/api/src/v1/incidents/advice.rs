//! Triage advice from an incident's rules.

use std::collections::BTreeMap;

use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{Incident, RuleSet, SenderKind};

use crate::blocking::run_blocking;
use crate::resources::rule_sets::advice_by_rule;
use crate::{Api, ApiError};

/// Returns the advice for each of the incident's rules that has any, highest priority first. Advice
/// comes from the sending agent's current rule set, so it isn't available for Falco alerts.
pub(super) async fn find(api: &Api, incident: &Incident) -> Result<Vec<rest::Advice>, ApiError> {
    let mut by_priority: Vec<_> = incident.rules.iter().collect();
    by_priority.retain(|rule| rule.sender.kind == SenderKind::Agent);
    by_priority.sort_by_key(|rule| rule.priority);

    let mut rules: Vec<(Text, RuleSet)> = Vec::new();
    api.view.read(&mut |state| {
        for rule in &by_priority {
            let agent = state.agents().get(&rule.sender.name);
            let set = agent.and_then(|agent| {
                state
                    .rule_sets()
                    .get(&agent.report.rules_description_sha256)
            });
            rules.extend(set.map(|set| (rule.name.clone(), set.clone())));
        }
    });
    run_blocking(move || look_up_advice(&rules)).await
}

fn look_up_advice(rules: &[(Text, RuleSet)]) -> Vec<rest::Advice> {
    let mut by_set = BTreeMap::new();
    let advice = rules.iter().filter_map(|(name, set)| {
        let by_rule = by_set
            .entry(&set.sha256)
            .or_insert_with(|| advice_by_rule(set));
        Some(rest::Advice {
            rule: name.to_string(),
            text: by_rule.get(&**name)?.clone(),
        })
    });
    advice.collect()
}
