//! Compiles a [`Plan`] to a [`Program`], specializing the conditions for each event kind. Tests on
//! the event kind (`evt.type`) are constant-folded, and cheap, selective tests are moved to the
//! front. Reordering is safe because tests have no side effects.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::Timestamp;

use super::cost::{Cost, conjunction, disjunction};
use super::plan::{Node, NodeId, Plan, TestId, index};
use super::predicate::{Check, Predicate};
use super::program::{Link, Program, Step};
use super::transform::Source;
use crate::event::EventKind;
use crate::field::{Argument, FieldId, FieldRef, Fields, Value};

/// A subset of events, such as failed opens, in which some fields have known values. Tests on these
/// fields can be constant-folded. Each field must be single-valued and must have the same value for
/// all of an event's path aliases.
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
    /// Whether to combine tests on the same field into a *batch*, which reads the field only once.
    /// Disabled when the program is analyzed rather than evaluated.
    batching: bool,
    /// Tests that depend only on the event kind.
    kind_tests: Vec<TestId>,
    kind: Option<EventKind>,
    case: Option<&'static Case>,
    /// Each node's compiled form for the current event kind.
    node_cache: Vec<Option<Link>>,
}

impl Compiler {
    /// Creates a compiler for `plan`. With `batching`, alternatives that test the same field are
    /// combined into one step.
    pub(crate) fn new(plan: Arc<Plan>, batching: bool) -> Self {
        let kind_tests = plan
            .tests()
            .filter(|(_, predicate)| depends_only_on_kind(predicate))
            .map(|(id, _)| id)
            .collect();
        let node_count = plan.node_count();
        let test_count = plan.tests().count();

        // The first step of every program is `Always`, which is free and matches every event.
        let program = Program {
            plan,
            steps: vec![Step::Always],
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

    /// Returns the signature of `kind`: the results of all tests that depend only on the event
    /// kind. Kinds with the same signature compile to the same conditions.
    pub(crate) fn signature(&self, kind: EventKind) -> Vec<bool> {
        self.kind_tests
            .iter()
            .map(|test| self.program.plan.test(*test).holds(&KindOnlyEvent(kind)))
            .collect()
    }

    /// Begins compiling conditions for events of the given `kind`. Pass `None` if the kind is
    /// unknown.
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
        self.compile_node(root)
    }

    /// Adds a condition without the exemptions that unknown data can affect. The result shares its
    /// tests with the full condition, so most of them are already cached when it is evaluated.
    pub(crate) fn add_without_fallible_exemptions(&mut self, id: NodeId) -> Link {
        let plan = self.program.plan.clone();
        if !plan.has_fallible_exemption(id) {
            return self.compile_node(id);
        }

        let (parts, negated) = match plan.node(id) {
            Node::And(parts) => (parts, false),
            Node::Or(parts) => (parts, true),
            Node::Not(_) | Node::Test(_) => return Link::ALWAYS,
        };
        let links = parts
            .iter()
            .map(|part| {
                self.add_without_fallible_exemptions(*part)
                    .negated_if(negated)
            })
            .collect();
        self.all(links).negated_if(negated)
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
    fn compile_node(&mut self, id: NodeId) -> Link {
        if let Some(link) = self.node_cache[id.index()] {
            return link;
        }
        let plan = self.program.plan.clone();
        let link = match plan.node(id) {
            Node::And(parts) => self.compile_conjunction(parts, false),
            // `a or b` is compiled as `not (not a and not b)`.
            Node::Or(parts) => self.compile_conjunction(parts, true).not(),
            Node::Not(part) => self.compile_node(*part).not(),
            Node::Test(test) => self.compile_test(*test),
        };
        self.node_cache[id.index()] = Some(link);
        link
    }

    /// Compiles a conjunction of the parts, or of their negations.
    fn compile_conjunction(&mut self, parts: &[NodeId], negated: bool) -> Link {
        let mut links = Vec::new();
        for part in parts {
            self.collect_conjuncts(*part, negated, &mut links);
        }
        self.all(links)
    }

    /// Adds a conjunct to `links`, flattening nested conjunctions unless they are shared.
    fn collect_conjuncts(&mut self, id: NodeId, negated: bool, links: &mut Vec<Link>) {
        let plan = self.program.plan.clone();
        match plan.node(id) {
            Node::Not(part) => self.collect_conjuncts(*part, !negated, links),
            Node::And(parts) if !negated && !plan.is_shared(id) => {
                parts
                    .iter()
                    .for_each(|part| self.collect_conjuncts(*part, false, links));
            }
            Node::Or(parts) if negated && !plan.is_shared(id) => {
                parts
                    .iter()
                    .for_each(|part| self.collect_conjuncts(*part, true, links));
            }
            Node::And(_) | Node::Or(_) | Node::Test(_) => {
                let link = self.compile_node(id).negated_if(negated);
                links.push(link);
            }
        }
    }

    /// Returns the conjunction of `links`, simplified and sorted into evaluation order. Reuses an
    /// identical conjunction if one exists.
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

        // Move parts that are cheap and likely to fail to the front.
        links.sort_by(|left, right| self.cost(*left).rank().total_cmp(&self.cost(*right).rank()));
        if let Some(cached) = self.conjunction_cache.get(links.as_slice()) {
            return *cached;
        }

        let cost = conjunction(links.iter().map(|link| self.cost(*link)));
        let first = index(self.program.parts.len());
        self.program.parts.extend_from_slice(&links);
        let step = Step::All(first, index(self.program.parts.len()));
        let link = self.push(step, cost);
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
            let Step::Test(test) = self.program.step(*link) else {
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

        // Replace each group with a single batch.
        for (_, mut tests) in fields.into_iter().filter(|(_, tests)| tests.len() > 1) {
            tests.sort_unstable();
            links.retain(|link| match self.program.step(*link) {
                Step::Test(test) => !(link.is_negated() && tests.contains(&test)),
                Step::Always | Step::All(..) | Step::Any(..) => true,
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
        let cost = disjunction(
            tests
                .iter()
                .map(|test| Cost::estimate(self.program.plan.test(*test))),
        );
        let first = index(self.program.alternatives.len());
        self.program.alternatives.extend_from_slice(&tests);
        let link = self.push(
            Step::Any(first, index(self.program.alternatives.len())),
            cost,
        );
        self.batch_cache.insert(tests.into(), link);
        link
    }

    /// Compiles a test, folding it to a constant if the current event kind or case determines the
    /// result.
    fn compile_test(&mut self, id: TestId) -> Link {
        let plan = self.program.plan.clone();
        let predicate = plan.test(id);
        if let Some(kind) = self.kind
            && depends_only_on_kind(predicate)
        {
            return if predicate.holds(&KindOnlyEvent(kind)) {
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
        let link = self.push(Step::Test(id), Cost::estimate(predicate));
        self.test_cache[id.index()] = Some(link);
        link
    }

    fn push(&mut self, step: Step, cost: Cost) -> Link {
        let link = Link::new(index(self.program.steps.len()));
        self.program.steps.push(step);
        self.program.costs.push(cost);
        link
    }
}

fn depends_only_on_kind(predicate: &Predicate) -> bool {
    let is_event_type = matches!(
        &predicate.source,
        Source::Field(FieldRef {
            id: FieldId::EvtType,
            argument: Argument::None
        })
    );
    is_event_type && !matches!(predicate.check, Check::Values(..))
}

/// A stub event whose only field is `evt.type`.
struct KindOnlyEvent(EventKind);

impl Fields for KindOnlyEvent {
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
