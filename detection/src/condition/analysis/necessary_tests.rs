//! Finds tests without which a condition cannot match. If none of them matches, the rule is not
//! evaluated.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use crate::condition::plan::TestId;
use crate::condition::program::{Link, NecessaryTest, Operation};
use crate::condition::specialise::Compiler;

/// Limit for the probability that one of the necessary tests matches. Above this limit, a lookup in
/// the index would exclude too few events.
const PROBABILITY_MAX: f64 = 0.3;
/// Maximum number of tests. Conditions with more alternatives are always evaluated.
const TESTS_MAX: usize = 64;

/// Tests of which at least one matches if the condition matches.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NecessaryTests {
    pub(crate) tests: Vec<NecessaryTest>,
    /// Probability that at least one test matches.
    probability: f64,
}

/// Finds the necessary tests of conditions, and caches the results for the parts that they share.
#[derive(Debug, Default)]
pub(crate) struct NecessaryTestsCache(FxHashMap<Link, Option<Rc<NecessaryTests>>>);

impl NecessaryTestsCache {
    /// Returns the most selective necessary tests of a condition.
    pub(crate) fn get(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        self.find(compiler, link)
            .filter(|necessary| necessary.probability <= PROBABILITY_MAX)
    }

    /// Returns a set of tests such that the condition `link` can only match if one of them does.
    /// Returns `None` if there is no such set that the rule index supports. A `Link` refers to an
    /// operation of the compiled program, or to its negation.
    fn find(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        // Conditions share their parts, so the result for each part is cached.
        if let Some(known) = self.0.get(&link) {
            return known.clone();
        }

        let program = compiler.program();
        let found = match (program.operation(link), link.is_negated()) {
            (Operation::Test(test), false) => indexable(compiler, link, &[test]),
            // `Any` is a disjunction of tests of one field, so one of these tests must match.
            (Operation::Any(first, end), false) => indexable(
                compiler,
                link,
                &program.alternatives[first as usize..end as usize],
            ),
            // Every part of a conjunction is necessary, so the most selective one is enough.
            (Operation::All(..), false) => {
                let necessary = program
                    .conjuncts(&link)
                    .iter()
                    .filter_map(|part| self.find(compiler, *part));
                necessary.min_by(|left, right| left.probability.total_cmp(&right.probability))
            }
            // A negated conjunction is a disjunction, which needs the tests of all alternatives.
            // `union` gets the parts of the conjunction, which are the negated alternatives.
            (Operation::All(..), true) => {
                self.union(compiler, program.opposites_of_alternatives(link))
            }
            // The index finds rules by texts that an event has, not by texts that it lacks.
            (Operation::Test(_) | Operation::Any(..), true) | (Operation::Always, _) => None,
        };

        self.0.insert(link, found.clone());
        found
    }

    /// Returns the necessary tests of a disjunction, given the negations of its alternatives.
    fn union(&mut self, compiler: &Compiler, opposites: &[Link]) -> Option<Rc<NecessaryTests>> {
        let mut all = NecessaryTests {
            tests: Vec::new(),
            probability: 0.0,
        };
        for opposite in opposites {
            let necessary = self.find(compiler, opposite.not())?;
            let new_tests = necessary
                .tests
                .iter()
                .filter(|test| !all.tests.contains(test));
            let new_tests: Vec<_> = new_tests.copied().collect();
            all.tests.extend(new_tests);
            all.probability += necessary.probability;
            if all.tests.len() > TESTS_MAX {
                return None;
            }
        }
        Some(Rc::new(all))
    }
}

/// Returns `tests` as the necessary tests of the condition `link`, if the index can look up each.
fn indexable(compiler: &Compiler, link: Link, tests: &[TestId]) -> Option<Rc<NecessaryTests>> {
    let tests: Vec<_> = tests.iter().copied().map(NecessaryTest).collect();
    let have_patterns = tests
        .iter()
        .all(|test| compiler.program().patterns(*test).is_some());
    let probability = compiler.cost(link).probability;
    have_patterns.then(|| Rc::new(NecessaryTests { tests, probability }))
}
