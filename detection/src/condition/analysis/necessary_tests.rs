//! Finds a condition's *necessary tests*: a set of tests, at least one of which must match for the
//! condition to match. The rule index skips a rule when all of its necessary tests fail.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use crate::condition::plan::TestId;
use crate::condition::program::{Link, NecessaryTest, Step};
use crate::condition::specialize::Compiler;

/// Maximum probability that any of the necessary tests matches. Above this, an index lookup would
/// rule out too few events.
const PROBABILITY_MAX: f64 = 0.3;
/// Maximum number of necessary tests per condition. A condition that needs more isn't indexed, so
/// it is always evaluated.
const TESTS_MAX: usize = 64;

/// A set of tests, at least one of which matches whenever the condition does.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NecessaryTests {
    pub(crate) tests: Vec<NecessaryTest>,
    /// Probability that at least one test matches.
    probability: f64,
}

/// Finds necessary tests, caching the results for shared subexpressions.
#[derive(Debug, Default)]
pub(crate) struct NecessaryTestsCache(FxHashMap<Link, Option<Rc<NecessaryTests>>>);

impl NecessaryTestsCache {
    /// Returns the most selective necessary tests of a condition, or `None` if none are worth
    /// indexing.
    pub(crate) fn get(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        self.find(compiler, link)
            .filter(|necessary| necessary.probability <= PROBABILITY_MAX)
    }

    /// Returns the necessary tests for `link`, or `None` if there is no set that the rule index
    /// supports.
    fn find(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        if let Some(cached) = self.0.get(&link) {
            return cached.clone();
        }

        let program = compiler.program();
        let result = match (program.step(link), link.is_negated()) {
            (Step::Test(test), false) => indexable(compiler, link, &[test]),
            // `Any` is a disjunction of tests on one field.
            (Step::Any(first, end), false) => indexable(
                compiler,
                link,
                &program.alternatives[first as usize..end as usize],
            ),
            // Every part of a conjunction is necessary, so the most selective one is enough.
            (Step::All(..), false) => {
                let necessary = program
                    .conjuncts(&link)
                    .iter()
                    .filter_map(|part| self.find(compiler, *part));
                necessary.min_by(|left, right| left.probability.total_cmp(&right.probability))
            }
            // A negated conjunction is a disjunction, which needs tests from every alternative.
            (Step::All(..), true) => self.union(compiler, program.negated_alternatives(link)),
            // The index can only look up the presence of a string, not its absence.
            (Step::Test(_) | Step::Any(..), true) | (Step::Always, _) => None,
        };

        self.0.insert(link, result.clone());
        result
    }

    /// Returns the necessary tests of a disjunction, given the negations of its alternatives.
    fn union(
        &mut self,
        compiler: &Compiler,
        negated_alternatives: &[Link],
    ) -> Option<Rc<NecessaryTests>> {
        let mut combined = NecessaryTests {
            tests: Vec::new(),
            probability: 0.0,
        };
        for part in negated_alternatives {
            let necessary = self.find(compiler, part.not())?;
            let new_tests = necessary
                .tests
                .iter()
                .filter(|test| !combined.tests.contains(test));
            let new_tests: Vec<_> = new_tests.copied().collect();
            combined.tests.extend(new_tests);
            combined.probability += necessary.probability;
            if combined.tests.len() > TESTS_MAX {
                return None;
            }
        }
        Some(Rc::new(combined))
    }
}

/// Returns `tests` as the necessary tests for `link` if all of them can be indexed.
fn indexable(compiler: &Compiler, link: Link, tests: &[TestId]) -> Option<Rc<NecessaryTests>> {
    let tests: Vec<_> = tests.iter().copied().map(NecessaryTest).collect();
    let all_have_patterns = tests
        .iter()
        .all(|test| compiler.program().patterns(*test).is_some());
    let probability = compiler.cost(link).probability;
    all_have_patterns.then(|| Rc::new(NecessaryTests { tests, probability }))
}
