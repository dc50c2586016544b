//! Groups rules by event kind, so that an event is only evaluated against rules that can match its
//! kind.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::index::{AutomatonCache, Index, Slot};
use super::set::{Rule, RuleSet};
use crate::condition::{Case, Compiler, Link, NecessaryTestsCache, Program};
use crate::event::{EventKind, KindSet, kinds};
use crate::field::{FieldId, Fields, Value};

/// Common cases of `open` calls, each of which gets a smaller rule group. Most events are read-only
/// or failed opens, which most file rules can't match. The first applicable case wins.
static OPEN_CASES: [Case; 3] = [
    Case(&[NO_DESCRIPTOR, NO_WRITE, NO_TRUNCATE, FAILED]),
    Case(&[NO_WRITE, NO_TRUNCATE]),
    Case(&[NO_DESCRIPTOR]),
];
const NO_DESCRIPTOR: (FieldId, Value<'static>) = (FieldId::FdNum, Value::Signed(-1));
const NO_WRITE: (FieldId, Value<'static>) = (FieldId::EvtIsOpenWrite, Value::Bool(false));
const NO_TRUNCATE: (FieldId, Value<'static>) = (FieldId::EvtIsOpenTruncate, Value::Bool(false));
const FAILED: (FieldId, Value<'static>) = (FieldId::EvtFailed, Value::Bool(true));

/// A rule set's enabled rules, specialized for each event kind.
#[derive(Debug, Clone)]
pub(crate) struct RulesByEvent {
    pub(crate) program: Program,
    groups: Arc<Groups>,
}

/// The rule groups. They can be shared between clones because reordering the tests in a [`Program`]
/// doesn't affect them.
#[derive(Debug)]
struct Groups {
    /// Maps each event kind to an index into `distinct`.
    group_by_kind: Vec<usize>,
    distinct: Vec<Group>,
    /// The group for events of an unknown kind.
    fallback: Group,
}

/// The rules that can match an event kind. Kinds that no rule distinguishes share a group.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The rules, in definition order.
    pub(crate) entries: Vec<GroupedRule>,
    index: Index,
    /// Smaller groups for common cases, omitting the rules that can't match.
    cases: Vec<(&'static Case, Group)>,
}

/// A rule and its condition, specialized for a group's event kinds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupedRule {
    /// Index in the rule set.
    pub(crate) rule: usize,
    /// The step index, if the rule is a correlation.
    pub(crate) step: Option<usize>,
    pub(crate) condition: Link,
    /// Must hold for unknown data to turn a failed condition into a match, which only happens in
    /// built-in rules.
    pub(crate) relaxed_condition: Link,
    pub(crate) reads_file_name: bool,
    pub(crate) is_independent: bool,
    pub(crate) is_builtin: bool,
}

impl RulesByEvent {
    /// Compiles the rules and groups them by event kind. For faster evaluation, `batch_tests` lets
    /// the compiler merge tests, and adds subgroups for the common cases of opens. The lints pass
    /// `false` because they compare conditions test by test.
    pub(crate) fn new(rules: &RuleSet, batch_tests: bool) -> Self {
        let mut compiler = Compiler::new(Arc::clone(rules.plan()), batch_tests);
        let mut cache = IndexCache::default();
        let rules = rules.rules();

        let fallback = Group::new(rules, None, None, &mut compiler, &mut cache);

        // Event kinds that no rule distinguishes share a group. Such kinds have the same signature.
        // A kind's signature records which event type tests accept the kind and which of the
        // `kind_sets` contain it.
        let kind_sets = distinct_kind_sets(rules);
        let mut group_by_signature: FxHashMap<Vec<bool>, usize> = FxHashMap::default();
        let mut groups = Vec::new();
        let mut group_by_kind = Vec::new();
        for kind in EventKind::all() {
            let mut signature = compiler.signature(kind);
            signature.extend(kind_sets.iter().map(|set| set.contains(kind)));
            let index = group_by_signature.entry(signature).or_insert_with(|| {
                // Opens are frequent, so their common cases get smaller groups of their own.
                let is_open = matches!(kind, kinds::OPEN | kinds::OPENAT | kinds::OPENAT2);
                let cases = if batch_tests && is_open {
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
            group_by_kind.push(*index);
        }

        Self {
            program: compiler.finish(),
            groups: Arc::new(Groups {
                group_by_kind,
                distinct: groups,
                fallback,
            }),
        }
    }

    pub(crate) fn group(&self, kind: Option<EventKind>) -> &Group {
        let groups = &*self.groups;
        kind.map_or(&groups.fallback, |kind| {
            &groups.distinct[groups.group_by_kind[kind.index()]]
        })
    }

    /// Returns the most specific group for an event: the subgroup for the first case that applies,
    /// or else the group for the event's kind.
    pub(crate) fn group_for<F: Fields>(&self, fields: &F) -> &Group {
        let group = self.group(fields.kind());
        group
            .cases
            .iter()
            .find(|(case, _)| case.applies_to(fields))
            .map_or(group, |(_, group)| group)
    }

    pub(crate) fn groups(&self) -> &[Group] {
        &self.groups.distinct
    }
}

/// Results that are reused across the groups' indexes.
#[derive(Default)]
struct IndexCache {
    necessary_tests: NecessaryTestsCache,
    automata: AutomatonCache,
}

impl Group {
    /// Builds the group for an event kind, with a subgroup for each case.
    fn with_cases(
        rules: &[Rule],
        kind: EventKind,
        cases: &'static [Case],
        compiler: &mut Compiler,
        cache: &mut IndexCache,
    ) -> Self {
        let mut group = |case| Self::new(rules, Some(kind), case, compiler, cache);
        let cases = cases.iter().map(|case| (case, group(Some(case)))).collect();
        Self {
            cases,
            ..group(None)
        }
    }

    /// Compiles the enabled rules for one event kind and indexes the ones that can match. If `kind`
    /// is `None`, the group covers all events. `case` narrows the events, for example to failed
    /// opens.
    fn new(
        rules: &[Rule],
        kind: Option<EventKind>,
        case: Option<&'static Case>,
        compiler: &mut Compiler,
        cache: &mut IndexCache,
    ) -> Self {
        compiler.begin_case(kind, case);
        let mut entries = Vec::new();
        for (index, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.enabled) {
            for (step, unspecialized) in rule.conditions.iter().enumerate() {
                if kind.is_some_and(|kind| !unspecialized.kinds.contains(kind)) {
                    continue;
                }
                let condition = compiler.add(unspecialized.root);
                if condition != Link::NEVER {
                    let relaxed_condition = if rule.is_builtin {
                        compiler.add_without_fallible_exemptions(unspecialized.as_written)
                    } else {
                        Link::NEVER
                    };
                    entries.push(GroupedRule {
                        rule: index,
                        step: rule.correlation.is_some().then_some(step),
                        condition,
                        relaxed_condition,
                        reads_file_name: unspecialized.reads_file_name,
                        is_independent: rule.is_independent,
                        is_builtin: rule.is_builtin,
                    });
                }
            }
        }

        let necessary = entries
            .iter()
            .map(|entry| cache.necessary_tests.get(compiler, entry.condition))
            .collect();
        let index = Index::new(compiler.program(), necessary, &mut cache.automata);
        Self {
            entries,
            index,
            cases: Vec::new(),
        }
    }

    /// Returns the rules that might match an event, in definition order.
    pub(crate) fn candidates<'a, F: Fields>(
        &'a self,
        fields: &F,
        buffer: &'a mut Vec<Slot>,
    ) -> impl Iterator<Item = &'a GroupedRule> {
        self.index.candidates(fields, buffer);
        buffer.iter().map(|slot| &self.entries[*slot as usize])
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
