//! Finds tests without which a condition cannot match. If none of them matches, the rule is not evaluated.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use crate::condition::program::{Link, NecessaryTest, Operation};
use crate::condition::specialise::Compiler;

/// Maximum probability of the tests. Above it, the lookup excludes too few events.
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

/// Finds necessary tests and caches those of shared parts.
#[derive(Debug, Default)]
pub(crate) struct NecessaryTestsCache(FxHashMap<Link, Option<Rc<NecessaryTests>>>);

impl NecessaryTestsCache {
    /// Returns the most selective necessary tests of a condition.
    pub(crate) fn get(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        self.find(compiler, link)
            .filter(|necessary| necessary.probability <= PROBABILITY_MAX)
    }

    fn find(&mut self, compiler: &Compiler, link: Link) -> Option<Rc<NecessaryTests>> {
        if let Some(known) = self.0.get(&link) {
            return known.clone();
        }
        let program = compiler.program();
        let found = match (program.operation(link), link.is_negated()) {
            (Operation::Test(test), false) => {
                let test = NecessaryTest(test);
                let probability = compiler.cost(link).probability;
                program.patterns(test).map(|_| {
                    Rc::new(NecessaryTests {
                        tests: vec![test],
                        probability,
                    })
                })
            }
            (Operation::All(..), false) => {
                let necessary = program
                    .conjuncts(&link)
                    .iter()
                    .filter_map(|part| self.find(compiler, *part));
                necessary.min_by(|left, right| left.probability.total_cmp(&right.probability))
            }
            (Operation::All(..), true) => {
                self.union(compiler, program.opposites_of_alternatives(link))
            }
            (Operation::Any(first, end), false) => {
                let tests = program.alternatives[first as usize..end as usize]
                    .iter()
                    .copied()
                    .map(NecessaryTest);
                let necessary = NecessaryTests {
                    tests: tests.collect(),
                    probability: compiler.cost(link).probability,
                };
                let usable = necessary
                    .tests
                    .iter()
                    .all(|test| program.patterns(*test).is_some());
                Some(Rc::new(necessary)).filter(|_| usable)
            }
            (Operation::Test(_) | Operation::Any(..), true) | (Operation::Always, _) => None,
        };
        self.0.insert(link, found.clone());
        found
    }

    fn union(&mut self, compiler: &Compiler, opposites: &[Link]) -> Option<Rc<NecessaryTests>> {
        let mut all = NecessaryTests {
            tests: Vec::new(),
            probability: 0.0,
        };
        for opposite in opposites {
            let necessary = self.find(compiler, opposite.not())?;
            all.tests.extend(
                necessary
                    .tests
                    .iter()
                    .filter(|test| !all.tests.contains(test))
                    .copied()
                    .collect::<Vec<_>>(),
            );
            all.probability += necessary.probability;
            if all.tests.len() > TESTS_MAX {
                return None;
            }
        }
        Some(Rc::new(all))
    }
}
