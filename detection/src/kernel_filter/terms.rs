//! Disjunctions of conjunctions of kernel tests. A disjunction that becomes too large is replaced
//! by a simpler one that accepts more events.

use super::kernel_test::{KernelTest, Quantity};
use crate::field::access;

/// Maximum number of terms in a filter. If more are needed, the filter accepts all events.
pub(super) const TERMS_MAX: usize = 24;

/// Maximum number of tests in a term. Further tests are omitted, so that the term accepts more
/// events.
const TESTS_MAX: usize = 4;

/// Maximum number of terms while a filter is built.
const DRAFT_TERMS_MAX: usize = 64;

/// A conjunction of tests without redundant ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term(Vec<KernelTest>);

impl Term {
    pub fn tests(&self) -> &[KernelTest] {
        &self.0
    }

    /// Adds a test to this term, which is a conjunction of at most `TESTS_MAX` kernel tests, unless
    /// the test is redundant or the term is full. Omitting a test is safe: it only lets more events
    /// pass to the rules.
    fn add(&mut self, test: KernelTest) {
        if self.0.iter().any(|known| known.implies(&test)) {
            return;
        }
        self.0.retain(|known| !test.implies(known));

        // The kernel applies only one test of a path, which should not be a vague one.
        let is_path = |test: &KernelTest| matches!(test, KernelTest::Path(..));
        let is_vague =
            |test: &KernelTest| matches!(test, KernelTest::Path(_, paths) if paths.is_vague());
        if is_vague(&test) && self.0.iter().any(is_path) {
            return;
        }
        if is_path(&test) {
            self.0.retain(|known| !is_vague(known));
        }

        // Two tests of the same quantity are merged by intersecting their ranges. Ports are exempt:
        // a socket has two ports, and each may satisfy a different test.
        for known in &mut self.0 {
            if let (KernelTest::Number(quantity, known), KernelTest::Number(other, ranges)) =
                (known, &test)
                && quantity == other
                && *quantity != Quantity::Port
            {
                // The test is kept even if the intersection is empty, because an event for which
                // the quantity is unknown still passes it.
                *known = known.intersection(ranges);
                return;
            }
        }

        // If the term is full, drop the test of the descriptor number to make room for a test of a
        // path. The descriptor test rejects only failed calls, which are rare, so the path test
        // filters far more events.
        if self.0.len() == TESTS_MAX
            && is_path(&test)
            && let Some(at) = self
                .0
                .iter()
                .position(|known| matches!(known, KernelTest::Number(Quantity::Descriptor, _)))
        {
            self.0.remove(at);
        }
        if self.0.len() < TESTS_MAX {
            self.0.push(test);
        }
    }

    fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        other.0.iter().for_each(|test| both.add(test.clone()));
        both
    }

    fn implies(&self, other: &Self) -> bool {
        other
            .0
            .iter()
            .all(|test| self.0.iter().any(|own| own.implies(test)))
    }

    /// Returns a term that is equivalent to the disjunction, if the terms differ in one test that
    /// can be merged.
    fn or(&self, other: &Self) -> Option<Self> {
        let mut own = self.0.iter().filter(|test| !other.0.contains(test));
        let mut theirs = other.0.iter().filter(|test| !self.0.contains(test));
        let (Some(left), None, Some(right), None) =
            (own.next(), own.next(), theirs.next(), theirs.next())
        else {
            return None;
        };
        let joined = left.or(right)?;
        let shared = self.0.iter().filter(|test| other.0.contains(test)).cloned();
        Some(Self(shared.chain(std::iter::once(joined)).collect()))
    }
}

/// A disjunction of terms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Terms(pub(super) Vec<Term>);

impl Terms {
    /// Creates terms that accept every event.
    pub(crate) fn all() -> Self {
        Self(vec![Term(Vec::new())])
    }

    /// Creates terms that accept no event.
    pub(crate) fn none() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn test(test: KernelTest) -> Self {
        Self(vec![Term(vec![test])])
    }

    pub(crate) fn is_all(&self) -> bool {
        self.0.iter().any(|term| term.0.is_empty())
    }

    /// Returns whether a successful open for reading passes, whatever its path and its user are.
    pub(crate) fn pass_every_read(&self) -> bool {
        self.0
            .iter()
            .any(|term| term.0.iter().all(passes_every_read))
    }

    /// Returns terms that accept every event that both sides accept.
    pub(crate) fn and(self, other: &Self) -> Self {
        if other.is_all() {
            return self;
        }
        if self.is_all() {
            return other.clone();
        }

        let mut product = Self::none();
        for left in &self.0 {
            for right in &other.0 {
                product.add(left.and(right));
                if product.0.len() > DRAFT_TERMS_MAX {
                    // The conjunction would have too many terms. Keeping only the side with fewer
                    // terms is safe, because that accepts more events.
                    return if self.0.len() <= other.0.len() {
                        self
                    } else {
                        other.clone()
                    };
                }
            }
        }
        product
    }

    pub(crate) fn or(mut self, other: Self) -> Self {
        other.0.into_iter().for_each(|term| self.add(term));
        if self.0.len() > DRAFT_TERMS_MAX {
            Self::all()
        } else {
            self
        }
    }

    /// Adds a term, merged with an existing one if the result is equivalent.
    fn add(&mut self, mut term: Term) {
        if self.0.iter().any(|known| term.implies(known)) {
            return;
        }
        self.0.retain(|known| !known.implies(&term));
        while let Some((at, joined)) = self
            .0
            .iter()
            .enumerate()
            .find_map(|(at, known)| Some((at, known.or(&term)?)))
        {
            self.0.remove(at);
            term = joined;
            self.0.retain(|known| !known.implies(&term));
        }
        self.0.push(term);
    }
}

/// Returns whether a successful open of a file for reading passes the test, whatever its path and
/// its user are.
fn passes_every_read(test: &KernelTest) -> bool {
    /// A typical result of a successful open.
    const DESCRIPTOR: i64 = 3;
    /// The index of regular files in [`DESCRIPTOR_KINDS`](super::DESCRIPTOR_KINDS).
    const FILE: i64 = 0;

    match test {
        KernelTest::Number(Quantity::Result | Quantity::Descriptor, ranges) => {
            ranges.contains(DESCRIPTOR)
        }
        KernelTest::Number(Quantity::DescriptorKind, ranges) => ranges.contains(FILE),
        KernelTest::Number(quantity, _) => *quantity == Quantity::Contained,
        KernelTest::Bits { any, .. } => any & access::READ != 0,
        KernelTest::Path(..) => false,
    }
}
