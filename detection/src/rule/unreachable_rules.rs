//! Finds rules that never match, always match, or are shadowed by an earlier rule.

use rustc_hash::FxHashMap;

use super::rules_by_event::{Entry, Group, RulesByEvent};
use crate::condition::{Link, Program};
use crate::rule::RuleSet;

/// For which events a rule can cause alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// No event matches.
    Never,
    /// Every event matches.
    Always,
    /// Every event that matches also matches this earlier rule.
    ShadowedBy(usize),
}

/// Returns what can be proved about the enabled rules, by their index.
pub(crate) fn unreachable_rules(rules: &RuleSet) -> Vec<(usize, Reachability)> {
    let rules_by_event = RulesByEvent::new(rules, false);
    let mut shadows: FxHashMap<usize, Option<usize>> = FxHashMap::default();
    for group in rules_by_event.groups() {
        for (rule, by) in shadows_in(&rules_by_event.program, group) {
            // A rule is shadowed only if this is true for all its kinds of events.
            shadows
                .entry(rule)
                .and_modify(|known| *known = known.and(by))
                .or_insert(by);
        }
    }
    let enabled = rules
        .rules()
        .iter()
        .enumerate()
        .filter(|(_, rule)| rule.enabled);
    let always = |rule| {
        let entry = rules_by_event
            .group(None)
            .entries
            .iter()
            .find(|entry| entry.rule == rule);
        entry.is_some_and(|entry| entry.condition == Link::ALWAYS)
    };
    let found = enabled.filter_map(|(rule, _)| match shadows.get(&rule) {
        None => Some((rule, Reachability::Never)),
        Some(_) if always(rule) => Some((rule, Reachability::Always)),
        Some(Some(by)) => Some((rule, Reachability::ShadowedBy(*by))),
        Some(None) => None,
    });
    found.collect()
}

/// Returns the rules of a group, each with an earlier rule that shadows it.
fn shadows_in(program: &Program, group: &Group) -> Vec<(usize, Option<usize>)> {
    let mut earlier = Earlier::default();
    let mut found = Vec::new();
    for entry in &group.entries {
        found.push((
            entry.rule,
            earlier
                .covering(program, entry)
                .filter(|_| !entry.is_independent),
        ));
        if !entry.is_independent {
            earlier.add(program, *entry);
        }
    }
    found
}

/// Earlier rules, by a part of their condition. A rule can only be shadowed if it contains such a part.
#[derive(Default)]
struct Earlier {
    by_part: FxHashMap<Link, Vec<Entry>>,
    /// Rules that hold for every event of the group.
    always: Vec<Entry>,
}

impl Earlier {
    fn add(&mut self, program: &Program, entry: Entry) {
        let Some(part) = program.conjuncts(&entry.condition).first() else {
            self.always.push(entry);
            return;
        };
        let alternatives = program
            .opposites_of_alternatives(*part)
            .iter()
            .map(|opposite| opposite.not());
        for key in alternatives.chain([*part]) {
            self.by_part.entry(key).or_default().push(entry);
        }
    }

    fn covering(&self, program: &Program, entry: &Entry) -> Option<usize> {
        let given = program.conjuncts(&entry.condition);
        let similar = given
            .iter()
            .filter_map(|part| self.by_part.get(part))
            .flatten();
        let covers = |other: &&Entry| {
            // With other names of the file, only rules that use names are evaluated.
            let same_names = other.reads_name || !entry.reads_name;
            same_names
                && program
                    .conjuncts(&other.condition)
                    .iter()
                    .all(|part| program.follows(*part, given))
        };
        self.always
            .iter()
            .chain(similar)
            .filter(covers)
            .map(|other| other.rule)
            .min()
    }
}
