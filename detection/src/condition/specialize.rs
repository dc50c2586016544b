//! Specializes a plan for each event kind. Event type tests are constant-folded, and cheap,
//! selective tests are moved first. Reordering is safe because tests have no side effects.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::Timestamp;

use super::cost::{Cost, alternatives, conjunction};
use super::plan::{Node, NodeId, Plan, TestId, index};
use super::predicate::{Check, Predicate};
use super::program::{Link, Operation, Program};
use super::transform::Source;
use crate::event::EventKind;
use crate::field::{Argument, FieldId, FieldRef, Fields, Value};

/// A subset of events in which some fields have known values, so tests on them can be
/// constant-folded. Each field must be single-valued and must not vary between path aliases.
#[derive(Debug)]
pub(crate) struct Case(pub(crate) &'static [(FieldId, Value<'static>)]);

impl Case {
    /// Returns whether the event belongs to the case.
    pub(crate) fn applies_to<F: Fields>(&self, fields: &F) -> bool {
        self.0.iter().all(|(id, expected)| {
            fields.any_value(&FieldRef::plain(*id), |value| value == expected)
        })
    }
}

/// Compiles rule conditions for all event kinds into a single program.
#[derive(Debug)]
pub(crate) struct Compiler {
    program: Program,
    /// These three caches deduplicate identical conjunctions, tests and batches.
    conjunction_cache: FxHashMap<Box<[Link]>, Link>,
    test_cache: Vec<Option<Link>>,
    batch_cache: FxHashMap<Box<[TestId]>, Link>,
    /// Whether to combine tests on the same field. Disabled when the program is only used to
    /// compare conditions.
    batching: bool,
    /// Tests that depend only on the event type.
    kind_tests: Vec<TestId>,
    kind: Option<EventKind>,
    case: Option<&'static Case>,
    /// Each node's compiled form for the current event kind.
    node_cache: Vec<Option<Link>>,
}

impl Compiler {
    /// Creates a compiler for `plan`. With `batching`, alternatives that test the same field are
    /// combined into one operation.
    pub(crate) fn new(plan: Arc<Plan>, batching: bool) -> Self {
        let kind_tests = plan
            .tests()
            .filter(|(_, predicate)| tests_only_kind(predicate))
            .map(|(id, _)| id)
            .collect();
        let node_count = plan.node_count();
        let test_count = plan.tests().count();

        // The first step of every program is `Always`, which is free and matches every event.
        let program = Program {
            plan,
            steps: vec![Operation::Always],
            parts: Vec::new(),
            alternatives: Vec::new(),
            costs: vec![Cost {
                nanoseconds: 0.0,
                probability: 1.0,
            }],
        };
        Self {
            program,
            conjunction_cache: FxHashMap::default(),
            test_cache: vec![None; test_count],
            batch_cache: FxHashMap::default(),
            batching,
            kind_tests,
            kind: None,
            case: None,
            node_cache: vec![None; node_count],
        }
    }

    /// Evaluates all event type tests for `kind`. Kinds with the same signature compile to the same
    /// conditions.
    pub(crate) fn signature(&self, kind: EventKind) -> Vec<bool> {
        self.kind_tests
            .iter()
            .map(|test| self.program.plan.test(*test).holds(&OnlyKind(kind)))
            .collect()
    }

    /// Sets the event kind for subsequent conditions, or `None` if it is unknown.
    pub(crate) fn begin(&mut self, kind: Option<EventKind>) {
        self.begin_case(kind, None);
    }

    /// Like [`Self::begin`], but also specializes for `case`.
    pub(crate) fn begin_case(&mut self, kind: Option<EventKind>, case: Option<&'static Case>) {
        self.kind = kind;
        self.case = case;
        self.node_cache.fill(None);
    }

    /// Adds a rule's condition.
    pub(crate) fn add(&mut self, root: NodeId) -> Link {
        self.link(root)
    }

    pub(crate) fn program(&self) -> &Program {
        &self.program
    }

    pub(crate) fn cost(&self, link: Link) -> Cost {
        self.program.costs[link.index()].negated_if(link.is_negated())
    }

    /// Returns the program after all conditions have been added.
    pub(crate) fn finish(self) -> Program {
        self.program
    }

    /// Compiles a plan node for the current kind and case.
    fn link(&mut self, id: NodeId) -> Link {
        if let Some(link) = self.node_cache[id.index()] {
            return link;
        }
        let plan = self.program.plan.clone();
        let link = match plan.node(id) {
            Node::And(parts) => self.join(parts, false),
            // `a or b` is compiled as `not (not a and not b)`.
            Node::Or(parts) => self.join(parts, true).not(),
            Node::Not(part) => self.link(*part).not(),
            Node::Test(test) => self.test(*test),
        };
        self.node_cache[id.index()] = Some(link);
        link
    }

    /// Compiles a conjunction of the parts, or of their negations.
    fn join(&mut self, parts: &[NodeId], negated: bool) -> Link {
        let mut links = Vec::new();
        for part in parts {
            self.collect(*part, negated, &mut links);
        }
        self.all(links)
    }

    /// Adds a conjunct to `links`, flattening nested conjunctions unless they are shared.
    fn collect(&mut self, id: NodeId, negated: bool, links: &mut Vec<Link>) {
        let plan = self.program.plan.clone();
        match plan.node(id) {
            Node::Not(part) => self.collect(*part, !negated, links),
            Node::And(parts) if !negated && !plan.is_shared(id) => {
                parts
                    .iter()
                    .for_each(|part| self.collect(*part, false, links));
            }
            Node::Or(parts) if negated && !plan.is_shared(id) => {
                parts
                    .iter()
                    .for_each(|part| self.collect(*part, true, links));
            }
            Node::And(_) | Node::Or(_) | Node::Test(_) => {
                let link = self.link(id).negated_if(negated);
                links.push(link);
            }
        }
    }

    /// Returns the conjunction of `links`, simplified and sorted by cost. Reuses an identical
    /// conjunction if one exists.
    fn all(&mut self, mut links: Vec<Link>) -> Link {
        links.sort_unstable();
        links.dedup();
        links.retain(|link| *link != Link::ALWAYS);

        // `a and not a` is never true. After sorting, a link is adjacent to its negation.
        let contradiction = links.windows(2).any(|pair| pair[0].not() == pair[1]);
        if contradiction || links.contains(&Link::NEVER) {
            return Link::NEVER;
        }
        match links.as_slice() {
            [] => return Link::ALWAYS,
            [only] => return *only,
            [_, _, ..] => {}
        }

        // Batching may leave only one part.
        if self.batching {
            self.batch(&mut links);
        }
        if let [only] = links.as_slice() {
            return *only;
        }

        // Evaluate cheap parts that are likely to fail first.
        links.sort_by(|left, right| self.cost(*left).rank().total_cmp(&self.cost(*right).rank()));
        if let Some(cached) = self.conjunction_cache.get(links.as_slice()) {
            return *cached;
        }

        let cost = conjunction(links.iter().map(|link| self.cost(*link)));
        let first = index(self.program.parts.len());
        self.program.parts.extend_from_slice(&links);
        let operation = Operation::All(first, index(self.program.parts.len()));
        let link = self.push(operation, cost);
        self.conjunction_cache.insert(links.into(), link);
        link
    }

    /// Merges negated tests on the same field: `not a and not b` becomes `not (a or b)`, which
    /// reads the field only once.
    fn batch(&mut self, links: &mut Vec<Link>) {
        let plan = self.program.plan.clone();

        // Group the negated tests by field.
        let mut fields: Vec<(&FieldRef, Vec<TestId>)> = Vec::new();
        for link in links.iter().filter(|link| link.is_negated()) {
            let Operation::Test(test) = self.program.operation(*link) else {
                continue;
            };
            let Some(field) = plan.test(test).single_field() else {
                continue;
            };
            match fields.iter_mut().find(|(existing, _)| *existing == field) {
                Some((_, tests)) => tests.push(test),
                None => fields.push((field, vec![test])),
            }
        }

        // Replace each group with a single combined test.
        for (_, mut tests) in fields.into_iter().filter(|(_, tests)| tests.len() > 1) {
            tests.sort_unstable();
            links.retain(|link| match self.program.operation(*link) {
                Operation::Test(test) => !(link.is_negated() && tests.contains(&test)),
                Operation::Always | Operation::All(..) | Operation::Any(..) => true,
            });
            let link = self.any(tests).not();
            links.push(link);
        }
    }

    /// Returns the disjunction of several tests on one field.
    fn any(&mut self, tests: Vec<TestId>) -> Link {
        if let Some(cached) = self.batch_cache.get(tests.as_slice()) {
            return *cached;
        }
        let cost = alternatives(
            tests
                .iter()
                .map(|test| Cost::estimate(self.program.plan.test(*test))),
        );
        let first = index(self.program.alternatives.len());
        self.program.alternatives.extend_from_slice(&tests);
        let link = self.push(
            Operation::Any(first, index(self.program.alternatives.len())),
            cost,
        );
        self.batch_cache.insert(tests.into(), link);
        link
    }

    /// Compiles a test, folding it to a constant if the current event kind or case (such as failed
    /// opens) determines the result.
    fn test(&mut self, id: TestId) -> Link {
        let plan = self.program.plan.clone();
        let predicate = plan.test(id);
        if let Some(kind) = self.kind
            && tests_only_kind(predicate)
        {
            return if predicate.holds(&OnlyKind(kind)) {
                Link::ALWAYS
            } else {
                Link::NEVER
            };
        }

        if let Some(Case(values)) = self.case
            && let Some((_, value)) = values
                .iter()
                .find(|(id, _)| predicate.single_field() == Some(&FieldRef::plain(*id)))
        {
            return if predicate.holds_for(value) {
                Link::ALWAYS
            } else {
                Link::NEVER
            };
        }

        if let Some(link) = self.test_cache[id.index()] {
            return link;
        }
        let link = self.push(Operation::Test(id), Cost::estimate(predicate));
        self.test_cache[id.index()] = Some(link);
        link
    }

    fn push(&mut self, operation: Operation, cost: Cost) -> Link {
        let link = Link::new(index(self.program.steps.len()));
        self.program.steps.push(operation);
        self.program.costs.push(cost);
        link
    }
}

/// Returns whether the test depends only on the event type.
fn tests_only_kind(predicate: &Predicate) -> bool {
    let is_event_type = matches!(
        &predicate.source,
        Source::Field(FieldRef {
            id: FieldId::EvtType,
            argument: Argument::None
        })
    );
    is_event_type && !matches!(predicate.check, Check::Values(..))
}

/// An event that has only a type.
struct OnlyKind(EventKind);

impl Fields for OnlyKind {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        (field.id == FieldId::EvtType).then(|| Value::text(self.0.name()))
    }

    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool {
        self.value(field).as_ref().is_some_and(test)
    }

    fn kind(&self) -> Option<EventKind> {
        Some(self.0)
    }

    fn time(&self) -> Timestamp {
        Timestamp::default()
    }
}
