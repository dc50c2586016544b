//! Finds rules that never match, always match, or are shadowed by an earlier rule.

use rustc_hash::FxHashMap;

use super::rules_by_event::{Entry, Group, RulesByEvent};
use super::set::RuleSet;
use crate::condition::{Link, Program};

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
    // The conditions are compared test by test, so their tests must not be merged into batches.
    let batches = false;
    let rules_by_event = RulesByEvent::new(rules, batches);

    // `shadowed_by` has an entry for each rule that can match some kind of event. The value is the
    // earlier rule that shadows it, or `None` if no rule does.
    let mut shadowed_by: FxHashMap<usize, Option<usize>> = FxHashMap::default();
    for group in rules_by_event.groups() {
        for (rule, by) in shadows_in(&rules_by_event.program, group) {
            // A rule is shadowed only if this is true for all its kinds of events.
            shadowed_by
                .entry(rule)
                .and_modify(|known| *known = known.and(by))
                .or_insert(by);
        }
    }

    // The group without a kind has the conditions with their tests of the event type, so a
    // condition that is always true there matches every event.
    let for_any_event = &rules_by_event.group(None).entries;
    let mut found = Vec::new();
    for (index, rule) in rules.rules().iter().enumerate() {
        if !rule.enabled {
            continue;
        }
        let entry = for_any_event.iter().find(|entry| entry.rule == index);
        let is_always = entry.is_some_and(|entry| entry.condition == Link::ALWAYS);
        match shadowed_by.get(&index) {
            None => found.push((index, Reachability::Never)),
            Some(_) if is_always => found.push((index, Reachability::Always)),
            Some(Some(by)) => found.push((index, Reachability::ShadowedBy(*by))),
            Some(None) => {}
        }
    }
    found
}

/// Returns the rules of a group, each with an earlier rule that shadows it, if there is one.
fn shadows_in(program: &Program, group: &Group) -> Vec<(usize, Option<usize>)> {
    // A rule that is not built-in does not always hide a built-in rule. So built-in rules are
    // compared only with built-in rules, and the other rules only with each other.
    let mut earlier_by_kind = [Earlier::default(), Earlier::default()];
    let mut found = Vec::new();
    for entry in &group.entries {
        let earlier = &mut earlier_by_kind[usize::from(entry.is_builtin)];
        if entry.is_independent {
            found.push((entry.rule, None));
        } else {
            found.push((entry.rule, earlier.covering(program, entry)));
            earlier.add(program, *entry);
        }
    }
    found
}

/// The earlier rules, indexed by one part of their condition. An earlier rule can shadow a later
/// one only if the later condition contains that part too.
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

    /// Returns the first earlier rule that matches every event that `entry` matches.
    fn covering(&self, program: &Program, entry: &Entry) -> Option<usize> {
        let given = program.conjuncts(&entry.condition);
        let similar = given
            .iter()
            .filter_map(|part| self.by_part.get(part))
            .flatten();

        self.always
            .iter()
            .chain(similar)
            // A rule that reads the file name is also evaluated for the aliases of the file. Only
            // another such rule can shadow it there.
            .filter(|other| other.reads_name || !entry.reads_name)
            .filter(|other| {
                let parts = program.conjuncts(&other.condition);
                parts.iter().all(|part| program.follows(*part, given))
            })
            .map(|other| other.rule)
            .min()
    }
}
