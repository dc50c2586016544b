//! The compiled conditions of all rules, simplified for each kind of event. Each part that several
//! rules share is evaluated at most once per event.

use std::sync::Arc;

use super::cost::{Cost, conjunction};
use super::patterns::Pattern;
use super::plan::{Plan, TestId};
use super::transform::Source;
use crate::field::Fields;

/// A reference to a condition of a program, or to its negation. The lowest bit is the negation, and
/// the other bits are the index of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Link(u32);

impl Link {
    /// Matches every event.
    pub(crate) const ALWAYS: Self = Self(0);
    /// Matches no event.
    pub(crate) const NEVER: Self = Self(1);

    pub(crate) fn to(index: u32) -> Self {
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

/// An operation. A disjunction is the negation of a conjunction of negations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Always true; only the first operation of a program.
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
    pub(crate) steps: Vec<Operation>,
    /// The parts of [`Operation::All`].
    pub(crate) parts: Vec<Link>,
    /// The tests of [`Operation::Any`].
    pub(crate) alternatives: Vec<TestId>,
    /// Estimated cost of each step.
    pub(crate) costs: Vec<Cost>,
}

/// Statistics are collected for one in this many events, which is rare enough to cost nothing. Unit
/// tests collect them for every event, so that a few events change the order of tests.
const SAMPLED_ROUNDS: u64 = if cfg!(test) { 1 } else { 64 };

/// Number of samples at which the measured probability has the same weight as the estimate.
const PRIOR_RESULTS: f64 = 16.0;

/// Statistics of a step.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    evaluated: u32,
    held: u32,
}

/// Cached results for the current event. An entry is valid only if it contains the number of the
/// current round, so that starting a new event costs nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memo {
    round: u64,
    /// The cached result of each step, as `round << 1 | result`.
    results: Vec<u64>,
    /// Whether statistics are collected in this round.
    is_counted: bool,
    counts: Vec<Counts>,
}

impl Memo {
    /// Invalidates all results. Called for each event, and for each name of its file.
    pub(crate) fn begin(&mut self, program: &Program) {
        self.round += 1;
        self.is_counted = self.round.is_multiple_of(SAMPLED_ROUNDS);
        if self.results.len() != program.steps.len() {
            self.results.resize(program.steps.len(), 0);
            self.counts.resize(program.steps.len(), Counts::default());
        }
    }

    fn count(&mut self, index: usize, holds: bool) {
        let counts = &mut self.counts[index];
        counts.evaluated = counts.evaluated.saturating_add(1);
        counts.held = counts.held.saturating_add(u32::from(holds));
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
            Operation::Always => true,
            Operation::All(first, end) => self.parts[first as usize..end as usize]
                .iter()
                .all(|part| self.holds(*part, fields, memo)),
            Operation::Test(test) => self.plan.test(test).holds(fields),
            Operation::Any(first, end) => {
                self.any(&self.alternatives[first as usize..end as usize], fields)
            }
        };

        memo.set(index, holds);
        if memo.is_counted {
            memo.count(index, holds);
        }
        holds
    }

    /// Sorts the parts of each conjunction by the collected statistics, and resets the statistics.
    /// The result of a condition does not change, because tests have no side effects. `memo.counts`
    /// has the statistics: how often each step was evaluated, and how often it was true.
    pub(crate) fn reorder(&mut self, memo: &mut Memo) {
        // Steps come after their parts, so the estimates for the parts are already updated.
        for (index, step) in self.steps.iter().enumerate() {
            let counts = memo
                .counts
                .get_mut(index)
                .map(std::mem::take)
                .unwrap_or_default();

            let mut cost = self.costs[index];
            if let Operation::All(first, end) = *step {
                let costs = &self.costs;
                let cost_of = |link: &Link| costs[link.index()].negated_if(link.is_negated());
                let parts = &mut self.parts[first as usize..end as usize];

                // The lowest rank comes first: the part that is cheap and most likely to fail.
                parts.sort_unstable_by(|left, right| {
                    cost_of(left).rank().total_cmp(&cost_of(right).rank())
                });
                cost.nanoseconds = conjunction(parts.iter().map(cost_of)).nanoseconds;
            }

            // Blend the measured probability with the estimate, which counts as a few samples.
            let held = f64::from(counts.held);
            let evaluated = f64::from(counts.evaluated);
            cost.probability =
                (held + PRIOR_RESULTS * cost.probability) / (evaluated + PRIOR_RESULTS);
            self.costs[index] = cost;
        }
    }

    /// Returns whether any of several tests of one field matches. The field is read only once.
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

    /// Returns the conditions that must all match for this one to match: the condition itself if it
    /// is not a conjunction.
    pub(crate) fn conjuncts<'a>(&'a self, link: &'a Link) -> &'a [Link] {
        match self.operation(*link) {
            Operation::All(first, end) if !link.is_negated() => {
                &self.parts[first as usize..end as usize]
            }
            Operation::Always if !link.is_negated() => &[],
            Operation::Always | Operation::All(..) | Operation::Test(_) | Operation::Any(..) => {
                std::slice::from_ref(link)
            }
        }
    }

    /// Returns the negated alternatives of a disjunction; empty for other conditions.
    pub(crate) fn opposites_of_alternatives(&self, link: Link) -> &[Link] {
        match self.operation(link) {
            Operation::All(first, end) if link.is_negated() => {
                &self.parts[first as usize..end as usize]
            }
            Operation::Always | Operation::All(..) | Operation::Test(_) | Operation::Any(..) => &[],
        }
    }

    /// Returns whether the conditions in `given` together imply `link`, judging only by their
    /// `and`/`or` structure.
    pub(crate) fn follows(&self, link: Link, given: &[Link]) -> bool {
        if given.contains(&link) {
            return true;
        }

        // A disjunction follows if one of its alternatives does.
        let opposites = self.opposites_of_alternatives(link);
        if opposites
            .iter()
            .any(|opposite| self.follows(opposite.not(), given))
        {
            return true;
        }

        // A conjunction follows if all of its parts do.
        let parts = self.conjuncts(&link);
        let is_conjunction = link != Link::ALWAYS && parts != [link];
        is_conjunction && parts.iter().all(|part| self.follows(*part, given))
    }

    /// Returns a field and patterns: the test can match only if a value of the field matches one of
    /// the patterns.
    pub(crate) fn patterns(&self, test: NecessaryTest) -> Option<(&Source, Vec<Pattern<'_>>)> {
        self.plan.test(test.0).patterns()
    }

    /// Returns the conditions as written.
    #[cfg(test)]
    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn operation(&self, link: Link) -> Operation {
        self.steps[link.index()]
    }
}

/// One of a set of tests, of which at least one must match for a condition to match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct NecessaryTest(pub(crate) TestId);
