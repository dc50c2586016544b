//! Compiles a plan to a program for each kind of event: tests of the event type become constants,
//! and cheap and selective tests come first. The order does not change the result, because tests
//! have no side effects.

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

/// A subset of events, in which some fields have known values. Tests of these fields become
/// constants, like tests of the event type. Each field must have at most one value, which must be
/// the same for all names of a file.
#[derive(Debug)]
pub(crate) struct Case(pub(crate) &'static [(FieldId, Value<'static>)]);

impl Case {
    /// Returns whether the event belongs to the case.
    pub(crate) fn applies_to<F: Fields>(&self, fields: &F) -> bool {
        self.0
            .iter()
            .all(|(id, wanted)| fields.any_value(&FieldRef::plain(*id), |value| value == wanted))
    }
}

/// Compiles the conditions of many rules for many kinds of events into one program.
#[derive(Debug)]
pub(crate) struct Compiler {
    program: Program,
    /// The steps that already exist, so that equal conjunctions, tests and batches are shared.
    known: FxHashMap<Box<[Link]>, Link>,
    known_tests: Vec<Option<Link>>,
    known_alternatives: FxHashMap<Box<[TestId]>, Link>,
    /// Whether tests of the same field are combined. It is off when the program is only used to
    /// compare conditions with each other.
    batches: bool,
    /// Tests that depend only on the event type.
    kind_tests: Vec<TestId>,
    kind: Option<EventKind>,
    case: Option<&'static Case>,
    /// The result for each node, for the current kind of event.
    done: Vec<Option<Link>>,
}

impl Compiler {
    /// Creates a compiler that translates the conditions in `plan` into one program. With
    /// `batches`, alternatives that test the same field are combined into one operation.
    pub(crate) fn new(plan: Arc<Plan>, batches: bool) -> Self {
        let kind_tests = plan
            .tests()
            .filter(|(_, predicate)| tests_only_kind(predicate))
            .map(|(id, _)| id)
            .collect();
        let nodes = plan.node_count();
        let tests = plan.tests().count();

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
            // These three caches let conditions share the steps that have been compiled.
            known: FxHashMap::default(),
            known_tests: vec![None; tests],
            known_alternatives: FxHashMap::default(),
            batches,
            kind_tests,
            // The kind of event that is being compiled for, and the result for each node of the
            // plan. They are filled in later.
            kind: None,
            case: None,
            done: vec![None; nodes],
        }
    }

    /// Returns the results of all tests of the event type. Kinds with the same results have the
    /// same conditions.
    pub(crate) fn signature(&self, kind: EventKind) -> Vec<bool> {
        self.kind_tests
            .iter()
            .map(|test| self.program.plan.test(*test).holds(&OnlyKind(kind)))
            .collect()
    }

    /// Sets the kind of event for the following conditions; `None` for events of unknown kind.
    pub(crate) fn begin(&mut self, kind: Option<EventKind>) {
        self.begin_case(kind, None);
    }

    /// Sets the kind of event for the following conditions, and restricts them to one case.
    pub(crate) fn begin_case(&mut self, kind: Option<EventKind>, case: Option<&'static Case>) {
        self.kind = kind;
        self.case = case;
        self.done.fill(None);
    }

    /// Adds the condition of a rule.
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

    /// Compiles a node of the plan for the current kind and case.
    fn link(&mut self, id: NodeId) -> Link {
        if let Some(link) = self.done[id.index()] {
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
        self.done[id.index()] = Some(link);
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

    /// Adds a part of a conjunction to `links`. If the part is itself a conjunction that no other
    /// condition shares, adds its parts instead.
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

    /// Returns the conjunction of the conditions: simplified, sorted by cost, and shared with an
    /// equal conjunction if there is one.
    fn all(&mut self, mut links: Vec<Link>) -> Link {
        links.sort_unstable();
        links.dedup();
        links.retain(|link| *link != Link::ALWAYS);

        // `a and not a` is never true. Sorting has put a condition next to its negation.
        let contradiction = links.windows(2).any(|pair| pair[0].not() == pair[1]);
        if contradiction || links.contains(&Link::NEVER) {
            return Link::NEVER;
        }
        match links.as_slice() {
            [] => return Link::ALWAYS,
            [only] => return *only,
            [_, _, ..] => {}
        }

        // Batching merges the negated tests of one field, which can leave a single part.
        if self.batches {
            self.batch(&mut links);
        }
        if let [only] = links.as_slice() {
            return *only;
        }

        // The lowest rank comes first: the part that is cheap and most likely to fail.
        links.sort_by(|left, right| self.cost(*left).rank().total_cmp(&self.cost(*right).rank()));
        if let Some(known) = self.known.get(links.as_slice()) {
            return *known;
        }

        // The new operation refers to its parts as a range of `program.parts`.
        let cost = conjunction(links.iter().map(|link| self.cost(*link)));
        let first = index(self.program.parts.len());
        self.program.parts.extend_from_slice(&links);
        let operation = Operation::All(first, index(self.program.parts.len()));
        let link = self.push(operation, cost);
        self.known.insert(links.into(), link);
        link
    }

    /// Replaces the negated tests of each field in a conjunction by the negation of one
    /// disjunction: `not a and not b` becomes `not (a or b)`, which reads the field only once.
    fn batch(&mut self, links: &mut Vec<Link>) {
        let plan = self.program.plan.clone();

        // Group the negated tests by the field that they read.
        let mut fields: Vec<(&FieldRef, Vec<TestId>)> = Vec::new();
        for link in links.iter().filter(|link| link.is_negated()) {
            let Operation::Test(test) = self.program.operation(*link) else {
                continue;
            };
            let Some(field) = plan.test(test).single_field() else {
                continue;
            };
            match fields.iter_mut().find(|(known, _)| *known == field) {
                Some((_, tests)) => tests.push(test),
                None => fields.push((field, vec![test])),
            }
        }

        // Replace each group of several tests by its one combined test.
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

    /// Returns the disjunction of several tests of one field.
    fn any(&mut self, tests: Vec<TestId>) -> Link {
        if let Some(known) = self.known_alternatives.get(tests.as_slice()) {
            return *known;
        }
        let cost = alternatives(
            tests
                .iter()
                .map(|test| Cost::of(self.program.plan.test(*test))),
        );
        let first = index(self.program.alternatives.len());
        self.program.alternatives.extend_from_slice(&tests);
        let link = self.push(
            Operation::Any(first, index(self.program.alternatives.len())),
            cost,
        );
        self.known_alternatives.insert(tests.into(), link);
        link
    }

    /// Compiles a test for the current kind of event. `self.case` can narrow these events to those
    /// with known values of some fields, such as failed opens. If the kind or such a value decides
    /// the result of the test, the test becomes a constant.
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

        if let Some(link) = self.known_tests[id.index()] {
            return link;
        }
        let link = self.push(Operation::Test(id), Cost::of(predicate));
        self.known_tests[id.index()] = Some(link);
        link
    }

    fn push(&mut self, operation: Operation, cost: Cost) -> Link {
        let link = Link::to(index(self.program.steps.len()));
        self.program.steps.push(operation);
        self.program.costs.push(cost);
        link
    }
}

/// Returns whether the test depends only on the event type.
fn tests_only_kind(predicate: &Predicate) -> bool {
    let field = matches!(
        &predicate.source,
        Source::Field(FieldRef {
            id: FieldId::EvtType,
            argument: Argument::None
        })
    );
    field && !matches!(predicate.check, Check::Values(..))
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
