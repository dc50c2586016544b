//! Finds the rules that agents would lose with a new bundle, which replaces all rules of an agent.

use std::collections::BTreeSet;

use tiercel_alert::Text;
use tiercel_detection::rule::BUILTIN_DIRECTORY;
use tiercel_state::{Bundle, RuleBundles};

use crate::Api;
use crate::resources::fleet_rules::Fleet;

/// How many rules and how many agents a message names.
const NAMES_MAX: usize = 10;

/// Returns a sentence about the enabled rules that agents would lose, or `None` if there are none.
/// `kept` are the rules of the bundle. With `keeps_builtin`, each agent keeps the built-in rules of
/// its own release, whose names can differ from those of this one.
pub(super) fn describe(
    api: &Api,
    bundle: &Bundle,
    keeps_builtin: bool,
    kept: &BTreeSet<String>,
) -> Option<String> {
    let mut receivers = BTreeSet::new();
    api.view.read(&mut |state| {
        let names = state.agents().iter().map(|(name, _)| name);
        let names = names.filter(|name| may_receive(name, bundle, state.rule_bundles()));
        receivers = names.cloned().collect();
    });

    let fleet = Fleet::read(api);
    let mut lost_rules = BTreeSet::new();
    let mut losing_agents = BTreeSet::new();
    for set in &fleet.sets {
        let is_kept = |name: &str, file: &str| {
            kept.contains(name) || (keeps_builtin && file.starts_with(BUILTIN_DIRECTORY))
        };
        let lost = set
            .enabled_rules()
            .filter(|(name, file)| !is_kept(name, file));
        let lost = Vec::from_iter(lost.map(|(name, _)| name));
        let agents = Vec::from_iter(set.agents.iter().filter(|name| receivers.contains(*name)));

        if !lost.is_empty() && !agents.is_empty() {
            lost_rules.extend(lost);
            losing_agents.extend(agents.into_iter().map(|name| &**name));
        }
    }

    (!lost_rules.is_empty()).then(|| {
        let (rules, agents) = (some_of(&lost_rules), some_of(&losing_agents));
        format!("the bundle removes rules that nodes run now\n  rules: {rules}\n  nodes: {agents}")
    })
}

/// Returns whether an agent may get the bundle. The cluster does not store the labels of agents. So
/// a new pool may take any agent that has no bundle, or whose pool has no more matchers.
fn may_receive(agent: &Text, bundle: &Bundle, bundles: &RuleBundles) -> bool {
    let assigned = bundles.get(bundles.report_of(agent).assigned);
    let selector = assigned.map(|rollout| &rollout.bundle.selector);

    if bundles.current(&bundle.selector).is_some() {
        selector == Some(&bundle.selector)
    } else {
        selector.is_none_or(|own| own.iter().count() <= bundle.selector.iter().count())
    }
}

fn some_of(names: &BTreeSet<&str>) -> String {
    let shown = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown}, and {more} more"),
    }
}
