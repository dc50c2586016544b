//! Detects the rules that agents would lose because a new bundle replaces their entire rule set.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_alert::Text;
use tiercel_detection::rule::{BUILTIN_DIRECTORY, BUNDLE_DIRECTORY};
use tiercel_state::{AgentState, Bundle, RuleBundles};

use super::{content, stored_content};
use crate::resources::fleet_rules::FleetRules;
use crate::{Api, ApiError};

/// Maximum number of rules or agents listed in a message.
const LISTED_NAMES_MAX: usize = 10;

const HINT: &str = "include the files that define these rules (pass --builtin for built-in rules), or confirm \
     the removal with --remove-rules";

/// The rules that a bundle would remove from the agents that may receive it.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Enabled rules that are missing from the bundle.
    rules: BTreeSet<String>,
    affected_agents: BTreeSet<String>,
    /// Agents whose rules the cluster doesn't know, for example because the rules just changed.
    agents_with_unknown_rules: BTreeSet<String>,
}

impl Removals {
    /// Finds the rules that agents would lose with `bundle`. If `keeps_builtin` is set, built-in
    /// rules are never reported: each agent keeps its own release's built-in rules, whose names may
    /// differ from the aggregator's.
    pub(super) fn find(
        api: &Api,
        bundle: &Bundle,
        keeps_builtin: bool,
        bundle_rules: &BTreeSet<String>,
    ) -> Self {
        // Start by treating the rules of every agent that may receive the bundle as unknown. The
        // loop below removes an agent from this set when it finds the agent's rules.
        let mut removals = Self::default();
        api.view.read(&mut |state| {
            let recipients = state.agents().iter().filter(|(name, agent)| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
                    && may_receive(name, bundle, state.rule_bundles())
            });
            removals.agents_with_unknown_rules =
                recipients.map(|(name, _)| name.to_string()).collect();
        });

        let is_kept = |name: &str, file: &str| {
            bundle_rules.contains(name) || (keeps_builtin && file.starts_with(BUILTIN_DIRECTORY))
        };
        let mut cache = RuleNameCache::default();
        for set in FleetRules::read(api).sets {
            let enabled = set.enabled_rules();
            let missing = Vec::from_iter(enabled.filter(|(name, file)| !is_kept(name, file)));

            for agent in &set.agents {
                let Some(agent) = removals.agents_with_unknown_rules.take(&**agent) else {
                    continue;
                };

                for (name, file) in &missing {
                    if cache.may_still_run(api, &agent, name, file) {
                        removals.rules.insert((*name).to_owned());
                        removals.affected_agents.insert(agent.clone());
                    }
                }
            }
        }
        removals
    }

    /// Returns warnings for the operator, or an error if rules would be removed without
    /// confirmation.
    pub(super) fn check(&self, is_confirmed: bool) -> Result<Vec<String>, ApiError> {
        let mut warnings = Vec::new();
        if !self.rules.is_empty() {
            let (rules, agents) = (
                join_truncated(&self.rules),
                join_truncated(&self.affected_agents),
            );
            let message = format!(
                "the bundle removes rules that are currently in use\n  rules: {rules}\n  nodes: \
                 {agents}"
            );
            if !is_confirmed {
                let hint = HINT.into();
                return Err(ApiError::Rejected { message, hint });
            }
            warnings.push(message);
        }

        if !self.agents_with_unknown_rules.is_empty() {
            let agents = join_truncated(&self.agents_with_unknown_rules);
            warnings.push(format!(
                "these nodes may lose rules because their current rules are unknown: {agents}"
            ));
        }
        Ok(warnings)
    }
}

/// Caches the rule names in each active bundle, by version. The value is `None` if the bundle is no
/// longer stored or this release can't load it.
#[derive(Debug, Default)]
struct RuleNameCache(BTreeMap<u64, Option<BTreeSet<String>>>);

impl RuleNameCache {
    /// Returns whether an agent may still be running a rule that it reported as coming from `file`.
    ///
    /// When an agent switches bundles, its reported rules are stale for a few seconds. Rules that
    /// the switch already removed must not count as lost.
    fn may_still_run(&mut self, api: &Api, agent: &str, rule: &str, file: &str) -> bool {
        let mut version = 0;
        api.view
            .read(&mut |state| version = state.rule_bundles().agent_report(agent).active);
        if version == 0 {
            return !file.starts_with(BUNDLE_DIRECTORY);
        }

        let names = self.0.entry(version).or_insert_with(|| {
            let bundle = stored_content(api, |bundles| bundles.get(version))?;
            Some(content::validate(&bundle).ok()?.rule_names)
        });
        names.as_ref().is_none_or(|names| names.contains(rule))
    }
}

/// Returns whether an agent may receive the bundle.
///
/// If the bundle's pool already has a current bundle, only the agents in that pool qualify. For a
/// new pool, the result is an estimate because the cluster doesn't store agent labels: an agent
/// qualifies unless it is assigned a bundle with a more specific selector (one with more matchers).
fn may_receive(agent: &Text, bundle: &Bundle, bundles: &RuleBundles) -> bool {
    let assigned = bundles.get(bundles.agent_report(agent).assigned);
    let selector = assigned.map(|rollout| &rollout.bundle.selector);

    if bundles.current(&bundle.selector).is_some() {
        selector == Some(&bundle.selector)
    } else {
        selector.is_none_or(|assigned_selector| {
            assigned_selector.iter().count() <= bundle.selector.iter().count()
        })
    }
}

fn join_truncated(names: &BTreeSet<String>) -> String {
    let shown = Vec::from_iter(names.iter().map(String::as_str).take(LISTED_NAMES_MAX)).join(", ");
    match names.len().saturating_sub(LISTED_NAMES_MAX) {
        0 => shown,
        more => format!("{shown}, and {more} more"),
    }
}
