//! The rules for each kind of event.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::index::{Index, Place};
use super::set::{Rule, RuleSet};
use crate::condition::{Case, Compiler, Link, NecessaryTestsCache, Program};
use crate::event::{EventKind, KindSet, kinds};
use crate::field::{FieldId, Fields, Value};

/// The frequent cases of opens, each with a smaller group of rules. Most events are opens that only
/// read or that fail, and most rules about opens cannot match these. The first case that applies
/// to an event is used.
static OPEN_CASES: [Case; 3] = [
    Case(&[NO_DESCRIPTOR, NO_WRITE, FAILED]),
    Case(&[NO_WRITE]),
    Case(&[NO_DESCRIPTOR]),
];
const NO_DESCRIPTOR: (FieldId, Value<'static>) = (FieldId::FdNum, Value::Signed(-1));
const NO_WRITE: (FieldId, Value<'static>) = (FieldId::EvtIsOpenWrite, Value::Bool(false));
const FAILED: (FieldId, Value<'static>) = (FieldId::EvtFailed, Value::Bool(true));

/// The enabled rules of a rule set, prepared for every kind of event.
#[derive(Debug, Clone)]
pub(crate) struct RulesByEvent {
    pub(crate) program: Program,
    groups: Arc<Groups>,
}

/// The rules by kind of event. Reordering the tests of the program does not change them.
#[derive(Debug)]
struct Groups {
    /// For each kind of event, the index of its group in `all`.
    group_of: Vec<usize>,
    all: Vec<Group>,
    /// The group for events of an unknown kind.
    any: Group,
}

/// The rules for a set of event kinds that all rules treat alike.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// In order of definition.
    pub(crate) entries: Vec<Entry>,
    index: Index,
    /// Smaller groups for frequent cases of these events, without the rules that cannot match them.
    cases: Vec<(&'static Case, Group)>,
}

/// A rule with its condition for the event kinds of a group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    /// Index in the rule set.
    pub(crate) rule: usize,
    /// The step, if the rule is a correlation.
    pub(crate) step: Option<usize>,
    pub(crate) condition: Link,
    pub(crate) reads_name: bool,
    pub(crate) is_independent: bool,
    pub(crate) is_builtin: bool,
}

impl RulesByEvent {
    /// Compiles the rules and groups them by kind of event. `batches` lets the compiler merge tests
    /// for faster evaluation. The lints pass false, because they compare conditions test by test.
    pub(crate) fn new(rules: &RuleSet, batches: bool) -> Self {
        let mut compiler = Compiler::new(Arc::clone(rules.plan()), batches);
        let mut cache = NecessaryTestsCache::default();
        let rules = rules.rules();

        // This group is for events of an unknown kind, so it has neither a kind nor a case.
        let any = Group::new(rules, None, None, &mut compiler, &mut cache);

        // Kinds of events that no rule tells apart share a group. The signature of a kind
        // identifies its group: it lists which tests of the event type, and which sets of kinds,
        // accept the kind.
        let kind_sets = distinct_kind_sets(rules);
        let mut group_by_signature: FxHashMap<Vec<bool>, usize> = FxHashMap::default();
        let mut groups = Vec::new();
        let mut group_of = Vec::new();
        for kind in EventKind::all() {
            let mut signature = compiler.signature(kind);
            signature.extend(kind_sets.iter().map(|set| set.contains(kind)));
            let index = group_by_signature.entry(signature).or_insert_with(|| {
                // Opens are frequent, so their common cases get smaller groups of their own.
                let is_open = matches!(kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2);
                let cases = if batches && is_open {
                    &OPEN_CASES[..]
                } else {
                    &[]
                };
                groups.push(Group::with_cases(
                    rules,
                    kind,
                    cases,
                    &mut compiler,
                    &mut cache,
                ));
                groups.len() - 1
            });
            group_of.push(*index);
        }

        Self {
            program: compiler.finish(),
            groups: Arc::new(Groups {
                group_of,
                all: groups,
                any,
            }),
        }
    }

    pub(crate) fn group(&self, kind: Option<EventKind>) -> &Group {
        let groups = &*self.groups;
        kind.map_or(&groups.any, |kind| {
            &groups.all[groups.group_of[kind.index()]]
        })
    }

    /// Returns the group for an event: the group of its case if one applies, or else of its kind.
    pub(crate) fn group_for<F: Fields>(&self, fields: &F) -> &Group {
        let group = self.group(fields.kind());
        group
            .cases
            .iter()
            .find(|(case, _)| case.applies_to(fields))
            .map_or(group, |(_, group)| group)
    }

    pub(crate) fn groups(&self) -> &[Group] {
        &self.groups.all
    }
}

impl Group {
    /// Builds the group for a kind of event, with a smaller group for each of the `cases`.
    fn with_cases(
        rules: &[Rule],
        kind: EventKind,
        cases: &'static [Case],
        compiler: &mut Compiler,
        cache: &mut NecessaryTestsCache,
    ) -> Self {
        let mut group = |case| Self::new(rules, Some(kind), case, compiler, cache);
        let cases = cases.iter().map(|case| (case, group(Some(case)))).collect();
        Self {
            cases,
            ..group(None)
        }
    }

    /// Compiles the enabled rules for one kind of event, and indexes the rules that can match it.
    /// Without a `kind`, the group is for all events. `case` narrows the events further, for
    /// example to failed opens.
    fn new(
        rules: &[Rule],
        kind: Option<EventKind>,
        case: Option<&'static Case>,
        compiler: &mut Compiler,
        cache: &mut NecessaryTestsCache,
    ) -> Self {
        compiler.begin_case(kind, case);
        let mut entries = Vec::new();
        for (index, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.enabled) {
            for (step, written) in rule.conditions.iter().enumerate() {
                if kind.is_some_and(|kind| !written.kinds.contains(kind)) {
                    continue;
                }
                let condition = compiler.add(written.root);
                if condition != Link::NEVER {
                    entries.push(Entry {
                        rule: index,
                        step: rule.correlation.is_some().then_some(step),
                        condition,
                        reads_name: written.reads_name,
                        is_independent: rule.is_independent,
                        is_builtin: rule.is_builtin,
                    });
                }
            }
        }

        let necessary = entries
            .iter()
            .map(|entry| cache.get(compiler, entry.condition))
            .collect();
        let index = Index::new(compiler.program(), necessary);
        Self {
            entries,
            index,
            cases: Vec::new(),
        }
    }

    /// Returns the rules that can match an event, in order of definition. `found` is a reused
    /// buffer.
    pub(crate) fn candidates<'a, F: Fields>(
        &'a self,
        fields: &F,
        found: &'a mut Vec<Place>,
    ) -> impl Iterator<Item = &'a Entry> {
        self.index.candidates(fields, found);
        found.iter().map(|place| &self.entries[*place as usize])
    }
}

fn distinct_kind_sets(rules: &[Rule]) -> Vec<KindSet> {
    let mut sets = Vec::new();
    for condition in rules
        .iter()
        .filter(|rule| rule.enabled)
        .flat_map(|rule| &rule.conditions)
    {
        if !sets.contains(&condition.kinds) {
            sets.push(condition.kinds);
        }
    }
    sets
}
