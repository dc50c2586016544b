//! Finds rules that never match, always match, or are shadowed by an earlier rule.

use rustc_hash::FxHashMap;

use super::rules_by_event::{Group, GroupedRule, RulesByEvent};
use super::set::RuleSet;
use crate::condition::{Link, Program};

/// Which events a rule can alert on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// No event matches.
    Never,
    /// Every event matches.
    Always,
    /// Every event that matches also matches the earlier rule at this index.
    ShadowedBy(usize),
}

/// Returns the index and reachability of each enabled rule that provably never matches, always
/// matches or is shadowed.
pub(crate) fn unreachable_rules(rules: &RuleSet) -> Vec<(usize, Reachability)> {
    // Conditions are compared one field test at a time, so the compiler must not merge their tests
    // into batches.
    let batch_tests = false;
    let rules_by_event = RulesByEvent::new(rules, batch_tests);

    // Maps each rule that can match some event kind to the earlier rule that shadows it, if any.
    let mut shadowed_by: FxHashMap<usize, Option<usize>> = FxHashMap::default();
    for group in rules_by_event.groups() {
        for (rule, shadowing_rule) in find_shadowing(&rules_by_event.program, group) {
            // A rule only counts as shadowed if it's shadowed for all of its event kinds.
            shadowed_by
                .entry(rule)
                .and_modify(|existing| *existing = existing.and(shadowing_rule))
                .or_insert(shadowing_rule);
        }
    }

    // The fallback group, which is used for events of an unknown kind, is the only group whose
    // conditions still test the event type. A condition that's always true there matches every
    // event.
    let fallback_entries = &rules_by_event.group(None).entries;
    let mut results = Vec::new();
    for (index, rule) in rules.rules().iter().enumerate() {
        if !rule.enabled || rule.matches_alerts() {
            continue;
        }
        let entry = fallback_entries.iter().find(|entry| entry.rule == index);
        let always_matches = entry.is_some_and(|entry| entry.condition == Link::ALWAYS);
        match shadowed_by.get(&index) {
            None => results.push((index, Reachability::Never)),
            Some(_) if always_matches => results.push((index, Reachability::Always)),
            Some(Some(shadowing_rule)) => {
                results.push((index, Reachability::ShadowedBy(*shadowing_rule)))
            }
            Some(None) => {}
        }
    }
    results
}

/// Pairs each rule in a group with an earlier rule that shadows it, if any.
fn find_shadowing(program: &Program, group: &Group) -> Vec<(usize, Option<usize>)> {
    // A custom rule doesn't always keep a later built-in rule from firing, so custom and built-in
    // rules are compared separately.
    let mut custom_and_builtin = [EarlierRules::default(), EarlierRules::default()];
    let mut results = Vec::new();
    for entry in &group.entries {
        let earlier = &mut custom_and_builtin[usize::from(entry.is_builtin)];
        if entry.is_independent {
            results.push((entry.rule, None));
        } else {
            results.push((entry.rule, earlier.find_shadowing_rule(program, entry)));
            earlier.add(program, *entry);
        }
    }
    results
}

/// The rules seen so far, indexed by one conjunct of their condition. An earlier rule can only
/// shadow a later rule that contains that conjunct or, if the conjunct is an `or`, one of its
/// alternatives.
#[derive(Default)]
struct EarlierRules {
    by_conjunct: FxHashMap<Link, Vec<GroupedRule>>,
    /// Rules that match every event in the group.
    always: Vec<GroupedRule>,
}

impl EarlierRules {
    fn add(&mut self, program: &Program, entry: GroupedRule) {
        let Some(conjunct) = program.conjuncts(&entry.condition).first() else {
            self.always.push(entry);
            return;
        };
        let alternatives = program
            .negated_alternatives(*conjunct)
            .iter()
            .map(|opposite| opposite.not());
        for key in alternatives.chain([*conjunct]) {
            self.by_conjunct.entry(key).or_default().push(entry);
        }
    }

    /// Returns the first earlier rule that matches every event that `entry` matches.
    fn find_shadowing_rule(&self, program: &Program, entry: &GroupedRule) -> Option<usize> {
        let premises = program.conjuncts(&entry.condition);
        let candidates = premises
            .iter()
            .filter_map(|conjunct| self.by_conjunct.get(conjunct))
            .flatten();

        self.always
            .iter()
            .chain(candidates)
            // A rule that reads the file name is also evaluated for the file's other names, such as
            // a symlink's target. It can therefore only be shadowed by a rule that also reads the
            // file name.
            .filter(|other| other.reads_file_name || !entry.reads_file_name)
            .filter(|other| {
                let conjuncts = program.conjuncts(&other.condition);
                conjuncts
                    .iter()
                    .all(|conjunct| program.is_implied(*conjunct, premises))
            })
            .map(|other| other.rule)
            .min()
    }
}
