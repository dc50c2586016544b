//! Finds the rules that agents would lose with a new bundle, which replaces all rules of an agent.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_alert::Text;
use tiercel_detection::rule::{BUILTIN_DIRECTORY, BUNDLE_DIRECTORY};
use tiercel_state::{AgentState, Bundle, RuleBundles};

use super::{content, stored_content};
use crate::resources::fleet_rules::Fleet;
use crate::{Api, ApiError};

/// How many rules and how many agents a message names.
const NAMES_MAX: usize = 10;

const HINT: &str = "add the files of these rules to the sources, and --builtin for the built-in \
                    rules; or confirm the removal with --remove-rules";

/// What the agents that may get a bundle would lose.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Enabled rules that the bundle lacks, and the agents that have them.
    rules: BTreeSet<String>,
    agents: BTreeSet<String>,
    /// Agents whose rules the cluster does not know, for example because they have just changed.
    unknown_agents: BTreeSet<String>,
}

impl Removals {
    /// Finds the rules that agents would lose with `bundle`. `kept` has the names of the rules in
    /// the bundle. With `keeps_builtin`, no built-in rule counts as lost: each agent keeps the
    /// built-in rules of its own release, whose names can differ from those in the aggregator's
    /// release.
    pub(super) fn find(
        api: &Api,
        bundle: &Bundle,
        keeps_builtin: bool,
        kept: &BTreeSet<String>,
    ) -> Self {
        // At first, every agent that may get the bundle is in `unknown_agents`. The loop below
        // takes out each agent whose rule set the cluster knows.
        let mut found = Self::default();
        api.view.read(&mut |state| {
            let receivers = state.agents().iter().filter(|(name, agent)| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
                    && may_receive(name, bundle, state.rule_bundles())
            });
            found.unknown_agents = receivers.map(|(name, _)| name.to_string()).collect();
        });

        let is_kept = |name: &str, file: &str| {
            kept.contains(name) || (keeps_builtin && file.starts_with(BUILTIN_DIRECTORY))
        };
        let mut active_bundles = ActiveBundles::default();
        for set in Fleet::read(api).sets {
            let lacking = set.enabled_rules();
            let lacking = Vec::from_iter(lacking.filter(|(name, file)| !is_kept(name, file)));

            for agent in &set.agents {
                let Some(agent) = found.unknown_agents.take(&**agent) else {
                    continue;
                };

                for (name, file) in &lacking {
                    if active_bundles.still_runs(api, &agent, name, file) {
                        found.rules.insert((*name).to_owned());
                        found.agents.insert(agent.clone());
                    }
                }
            }
        }
        found
    }

    /// Returns the warnings for the operator. Fails if rules would be lost without a confirmation.
    pub(super) fn permit(&self, is_confirmed: bool) -> Result<Vec<String>, ApiError> {
        let mut warnings = Vec::new();
        if !self.rules.is_empty() {
            let (rules, agents) = (some_of(&self.rules), some_of(&self.agents));
            let message = format!(
                "the bundle removes rules that nodes run now\n  rules: {rules}\n  nodes: {agents}"
            );
            if !is_confirmed {
                let hint = HINT.into();
                return Err(ApiError::Rejected { message, hint });
            }
            warnings.push(message);
        }

        if !self.unknown_agents.is_empty() {
            let agents = some_of(&self.unknown_agents);
            warnings.push(format!(
                "the cluster does not know the rules of these nodes, which may lose some: {agents}"
            ));
        }
        Ok(warnings)
    }
}

/// The names of the rules in the bundles that agents use, by version. The names are `None` if the
/// bundle is no longer stored, or if this release cannot load it.
#[derive(Debug, Default)]
struct ActiveBundles(BTreeMap<u64, Option<BTreeSet<String>>>);

impl ActiveBundles {
    /// Returns whether an agent may still run a rule that it has described as a part of `file`.
    ///
    /// The cluster learns that an agent has taken or left a bundle some seconds before it learns the
    /// agent's new rules. The rules that this change has replaced are no loss.
    fn still_runs(&mut self, api: &Api, agent: &str, rule: &str, file: &str) -> bool {
        let mut version = 0;
        api.view
            .read(&mut |state| version = state.rule_bundles().report_of(agent).active);
        if version == 0 {
            return !file.starts_with(BUNDLE_DIRECTORY);
        }

        let names = self.0.entry(version).or_insert_with(|| {
            let bundle = stored_content(api, |bundles| bundles.get(version))?;
            Some(content::check(&bundle).ok()?.rule_names)
        });
        names.as_ref().is_none_or(|names| names.contains(rule))
    }
}

/// Returns whether an agent may get the bundle. If the bundle's selector already has a current
/// bundle, only the agents of that pool get it. For a new selector, the answer is a guess, because
/// the cluster does not store the labels of agents. Any agent may then get the bundle, unless the
/// selector of its assigned bundle has more matchers than the new selector.
fn may_receive(agent: &Text, bundle: &Bundle, bundles: &RuleBundles) -> bool {
    let assigned = bundles.get(bundles.report_of(agent).assigned);
    let selector = assigned.map(|rollout| &rollout.bundle.selector);

    if bundles.current(&bundle.selector).is_some() {
        selector == Some(&bundle.selector)
    } else {
        selector.is_none_or(|own| own.iter().count() <= bundle.selector.iter().count())
    }
}

fn some_of(names: &BTreeSet<String>) -> String {
    let shown = Vec::from_iter(names.iter().map(String::as_str).take(NAMES_MAX)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown}, and {more} more"),
    }
}
