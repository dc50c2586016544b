//! The rules for each kind of event.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::index::{Index, Place};
use crate::condition::{Case, Compiler, Link, NecessaryTestsCache, Program};
use crate::event::{EventKind, KindSet, kinds};
use crate::field::{FieldId, Fields, Value};
use crate::rule::{Rule, RuleSet};

/// Most events are opens that only read or fail, and most rules about opens cannot match them. The first case that applies is used.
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
    /// The group of each kind.
    group_of: Vec<usize>,
    all: Vec<Group>,
    /// For events of an unknown kind.
    any: Group,
}

/// The rules for event kinds that no rule distinguishes.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// In order of definition.
    pub(crate) entries: Vec<Entry>,
    index: Index,
    /// The rules that remain for frequent cases of these events.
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
}

impl RulesByEvent {
    /// Prepares the rules for evaluation (`batches`) or for the comparison of their conditions.
    pub(crate) fn new(rules: &RuleSet, batches: bool) -> Self {
        let mut compiler = Compiler::new(Arc::clone(rules.plan()), batches);
        let mut cache = NecessaryTestsCache::default();
        let rules = rules.rules();
        let any = Group::new(rules, None, None, &mut compiler, &mut cache);
        let kind_sets = distinct_kind_sets(rules);
        let mut known: FxHashMap<Vec<bool>, usize> = FxHashMap::default();
        let mut groups = Vec::new();
        let group_of = EventKind::all().map(|kind| {
            let mut signature = compiler.signature(kind);
            signature.extend(kind_sets.iter().map(|set| set.contains(kind)));
            *known.entry(signature).or_insert_with(|| {
                let mut group =
                    |case| Group::new(rules, Some(kind), case, &mut compiler, &mut cache);
                let has_cases =
                    batches && matches!(kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2);
                let cases = OPEN_CASES
                    .iter()
                    .filter(|_| has_cases)
                    .map(|case| (case, group(Some(case))))
                    .collect();
                groups.push(Group {
                    cases,
                    ..group(None)
                });
                groups.len() - 1
            })
        });
        let group_of = group_of.collect();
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
            let conditions = rule.conditions.iter().enumerate();
            for (step, it) in
                conditions.filter(|(_, it)| kind.is_none_or(|kind| it.kinds.contains(kind)))
            {
                let (step, condition) = (
                    rule.correlation.as_ref().map(|_| step),
                    compiler.add(it.root),
                );
                if condition != Link::NEVER {
                    let (reads_name, is_independent) = (it.reads_name, rule.is_independent);
                    entries.push(Entry {
                        rule: index,
                        step,
                        condition,
                        reads_name,
                        is_independent,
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

    /// Returns the rules that can match an event, in order of definition. `found` is a reused buffer.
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
