//! The compiled conditions of all rules, specialized for each event kind. Shared subexpressions are
//! evaluated at most once per event.

use std::sync::Arc;

use super::cost::{Cost, conjunction};
use super::patterns::Pattern;
use super::plan::{Plan, TestId};
use super::transform::Source;
use crate::field::Fields;

/// A possibly negated reference to a program step. The lowest bit is the negation flag, and the
/// remaining bits are the step index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Link(u32);

impl Link {
    /// Matches every event.
    pub(crate) const ALWAYS: Self = Self(0);
    /// Matches no event.
    pub(crate) const NEVER: Self = Self(1);

    pub(crate) fn new(index: u32) -> Self {
        Self(index << 1)
    }

    pub(crate) fn index(self) -> usize {
        (self.0 >> 1) as usize
    }

    pub(crate) fn is_negated(self) -> bool {
        self.0 & 1 == 1
    }

    /// Returns the negation.
    pub(crate) fn not(self) -> Self {
        self.negated_if(true)
    }

    pub(crate) fn negated_if(self, negated: bool) -> Self {
        Self(self.0 ^ u32::from(negated))
    }
}

/// A program step. Disjunctions are encoded using De Morgan's law: `a or b` is
/// `not (not a and not b)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Always true. Only used as a program's first step.
    Always,
    /// A conjunction of the conditions in this range of [`Program::parts`].
    All(u32, u32),
    Test(TestId),
    /// A disjunction of the tests in this range of [`Program::alternatives`]. They all test one
    /// field, whose value is extracted only once.
    Any(u32, u32),
}

/// The conditions of all rules.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub(crate) plan: Arc<Plan>,
    pub(crate) steps: Vec<Step>,
    /// The parts of every [`Step::All`].
    pub(crate) parts: Vec<Link>,
    /// The tests of every [`Step::Any`].
    pub(crate) alternatives: Vec<TestId>,
    /// Estimated cost of each step.
    pub(crate) costs: Vec<Cost>,
}

/// Statistics are collected for one in this many events, which keeps the overhead negligible. Unit
/// tests sample every event, so that a few events are enough to change the evaluation order.
const SAMPLE_INTERVAL: u64 = if cfg!(test) { 1 } else { 64 };

/// Number of samples at which a step's measured match probability has the same weight as its
/// previous estimate.
const PRIOR_WEIGHT: f64 = 16.0;

/// Per-step statistics.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    evaluated: u32,
    matched: u32,
}

/// Cached step results for the current event. Each evaluation of an event is a *round*. Entries are
/// tagged with the round number, so the cache doesn't need to be cleared between events.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memo {
    round: u64,
    /// The cached result of each step, as `round << 1 | result`.
    results: Vec<u64>,
    /// Whether statistics are collected in this round.
    is_sampled: bool,
    counts: Vec<Counts>,
}

impl Memo {
    /// Starts a new round, which invalidates all cached results. Called for each event and each of
    /// its path aliases.
    pub(crate) fn begin(&mut self, program: &Program) {
        self.round += 1;
        self.is_sampled = self.round.is_multiple_of(SAMPLE_INTERVAL);
        if self.results.len() != program.steps.len() {
            self.results.resize(program.steps.len(), 0);
            self.counts.resize(program.steps.len(), Counts::default());
        }
    }

    fn record_sample(&mut self, index: usize, holds: bool) {
        let counts = &mut self.counts[index];
        counts.evaluated = counts.evaluated.saturating_add(1);
        counts.matched = counts.matched.saturating_add(u32::from(holds));
    }

    fn get(&self, index: usize) -> Option<bool> {
        let entry = self.results[index];
        (entry >> 1 == self.round).then_some(entry & 1 == 1)
    }

    fn set(&mut self, index: usize, holds: bool) {
        self.results[index] = self.round << 1 | u64::from(holds);
    }
}

impl Program {
    /// Returns whether the event matches the condition.
    #[inline]
    pub(crate) fn holds<F: Fields>(&self, link: Link, fields: &F, memo: &mut Memo) -> bool {
        let index = link.index();
        let holds = memo
            .get(index)
            .unwrap_or_else(|| self.evaluate(index, fields, memo));
        holds != link.is_negated()
    }

    fn evaluate<F: Fields>(&self, index: usize, fields: &F, memo: &mut Memo) -> bool {
        let holds = match self.steps[index] {
            Step::Always => true,
            Step::All(first, end) => self.parts[first as usize..end as usize]
                .iter()
                .all(|part| self.holds(*part, fields, memo)),
            Step::Test(test) => self.plan.test(test).holds(fields),
            Step::Any(first, end) => {
                self.any(&self.alternatives[first as usize..end as usize], fields)
            }
        };

        memo.set(index, holds);
        if memo.is_sampled {
            memo.record_sample(index, holds);
        }
        holds
    }

    /// Reorders each conjunction using the statistics in `memo`, then resets the statistics.
    /// Reordering can't change any results, because tests have no side effects.
    pub(crate) fn reorder(&mut self, memo: &mut Memo) {
        // A conjunction comes after its parts in `steps`, so their costs are updated before its
        // own.
        for (index, step) in self.steps.iter().enumerate() {
            let counts = memo
                .counts
                .get_mut(index)
                .map(std::mem::take)
                .unwrap_or_default();

            let mut cost = self.costs[index];
            if let Step::All(first, end) = *step {
                let costs = &self.costs;
                let cost_of = |link: &Link| costs[link.index()].negated_if(link.is_negated());
                let parts = &mut self.parts[first as usize..end as usize];

                // Move parts that are cheap and likely to fail to the front.
                parts.sort_unstable_by(|left, right| {
                    cost_of(left).rank().total_cmp(&cost_of(right).rank())
                });
                cost.nanoseconds = conjunction(parts.iter().map(cost_of)).nanoseconds;
            }

            // Blend the measured probability with the estimate, which counts as a few samples.
            let matched = f64::from(counts.matched);
            let evaluated = f64::from(counts.evaluated);
            cost.probability =
                (matched + PRIOR_WEIGHT * cost.probability) / (evaluated + PRIOR_WEIGHT);
            self.costs[index] = cost;
        }
    }

    /// Returns whether any of `tests` matches, extracting their common field only once.
    fn any<F: Fields>(&self, tests: &[TestId], fields: &F) -> bool {
        let field = tests
            .first()
            .and_then(|test| self.plan.test(*test).single_field());
        field.is_some_and(|field| {
            fields.any_value(field, |value| {
                tests
                    .iter()
                    .any(|test| self.plan.test(*test).holds_for(value))
            })
        })
    }

    /// Returns the parts of a conjunction, or `link` itself if it isn't a conjunction.
    pub(crate) fn conjuncts<'a>(&'a self, link: &'a Link) -> &'a [Link] {
        match self.step(*link) {
            Step::All(first, end) if !link.is_negated() => {
                &self.parts[first as usize..end as usize]
            }
            Step::Always if !link.is_negated() => &[],
            Step::Always | Step::All(..) | Step::Test(_) | Step::Any(..) => {
                std::slice::from_ref(link)
            }
        }
    }

    /// Returns the negated alternatives of a disjunction; empty for other conditions.
    pub(crate) fn negated_alternatives(&self, link: Link) -> &[Link] {
        match self.step(link) {
            Step::All(first, end) if link.is_negated() => &self.parts[first as usize..end as usize],
            Step::Always | Step::All(..) | Step::Test(_) | Step::Any(..) => &[],
        }
    }

    /// Returns whether the conditions in `given` together imply `link`, judging only by their
    /// `and`/`or` structure.
    pub(crate) fn is_implied(&self, link: Link, given: &[Link]) -> bool {
        if given.contains(&link) {
            return true;
        }

        // A disjunction is implied if any of its alternatives is.
        let negations = self.negated_alternatives(link);
        if negations
            .iter()
            .any(|negation| self.is_implied(negation.not(), given))
        {
            return true;
        }

        // A conjunction is implied if all of its parts are.
        let parts = self.conjuncts(&link);
        let is_conjunction = link != Link::ALWAYS && parts != [link];
        is_conjunction && parts.iter().all(|part| self.is_implied(*part, given))
    }

    /// Returns the field and patterns under which `test` is indexed.
    pub(crate) fn patterns(&self, test: NecessaryTest) -> Option<(&Source, Vec<Pattern<'_>>)> {
        self.plan.test(test.0).patterns()
    }

    /// Returns the unoptimized conditions.
    #[cfg(test)]
    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn step(&self, link: Link) -> Step {
        self.steps[link.index()]
    }
}

/// One of a set of tests, at least one of which must match for a condition to match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct NecessaryTest(pub(crate) TestId);
