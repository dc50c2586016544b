//! Kernel tests in disjunctive normal form. An expression that grows too large is replaced with a
//! simpler, more permissive one.

use super::kernel_test::{KernelTest, Quantity};
use crate::field::access;

/// Maximum number of terms in a filter. If more are needed, the filter accepts all events.
pub(super) const TERMS_MAX: usize = 24;

/// Maximum number of tests in a term. Additional tests are dropped, which makes the term more
/// permissive.
const TESTS_MAX: usize = 4;

/// Maximum number of terms while a filter is being built.
const DRAFT_TERMS_MAX: usize = 64;

/// A conjunction of tests, with redundant tests removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term(Vec<KernelTest>);

impl Term {
    pub fn tests(&self) -> &[KernelTest] {
        &self.0
    }

    /// Adds a test unless it is redundant or the term is full. Dropping a test is safe because it
    /// only lets more events through to the rules.
    fn add(&mut self, test: KernelTest) {
        if self.0.iter().any(|existing| existing.implies(&test)) {
            return;
        }
        self.0.retain(|existing| !test.implies(existing));

        // The kernel applies only one path test, so prefer a selective one.
        let is_path = |test: &KernelTest| matches!(test, KernelTest::Path(..));
        let is_broad =
            |test: &KernelTest| matches!(test, KernelTest::Path(_, paths) if paths.is_broad());
        if is_broad(&test) && self.0.iter().any(is_path) {
            return;
        }
        if is_path(&test) {
            self.0.retain(|existing| !is_broad(existing));
        }

        // Merge tests on the same quantity by intersecting their ranges. Ports are exempt: a socket
        // has two, and each may satisfy a different test.
        for existing in &mut self.0 {
            if let (
                KernelTest::Number(quantity, existing_ranges),
                KernelTest::Number(other, ranges),
            ) = (existing, &test)
                && quantity == other
                && *quantity != Quantity::Port
            {
                // Keep the test even if the intersection is empty, because events with an unknown
                // value still pass.
                *existing_ranges = existing_ranges.intersection(ranges);
                return;
            }
        }

        // If the term is full, make room for a path test by evicting one that rejects only failed
        // syscalls. The path test is far more selective.
        let position = |evicted| {
            let mut tests = self.0.iter();
            tests.position(
                |test| matches!(test, KernelTest::Number(quantity, _) if *quantity == evicted),
            )
        };
        if self.0.len() == TESTS_MAX
            && is_path(&test)
            && let Some(index) =
                position(Quantity::Descriptor).or_else(|| position(Quantity::Result))
        {
            self.0.remove(index);
        }
        if self.0.len() < TESTS_MAX {
            self.0.push(test);
        }
    }

    fn and(&self, other: &Self) -> Self {
        let mut combined = self.clone();
        other.0.iter().for_each(|test| combined.add(test.clone()));
        combined
    }

    fn implies(&self, other: &Self) -> bool {
        other
            .0
            .iter()
            .all(|test| self.0.iter().any(|ours| ours.implies(test)))
    }

    /// Returns a single term equivalent to "`self` or `other`", if the two differ in exactly one
    /// mergeable test.
    fn or(&self, other: &Self) -> Option<Self> {
        let mut ours = self.0.iter().filter(|test| !other.0.contains(test));
        let mut theirs = other.0.iter().filter(|test| !self.0.contains(test));
        let (Some(left), None, Some(right), None) =
            (ours.next(), ours.next(), theirs.next(), theirs.next())
        else {
            return None;
        };
        let merged = left.or(right)?;
        let shared = self.0.iter().filter(|test| other.0.contains(test)).cloned();
        Some(Self(shared.chain(std::iter::once(merged)).collect()))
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

    /// Creates terms that reject every event.
    pub(crate) fn none() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn test(test: KernelTest) -> Self {
        Self(vec![Term(vec![test])])
    }

    pub(crate) fn is_all(&self) -> bool {
        self.0.iter().any(|term| term.0.is_empty())
    }

    /// Returns whether every successful open for reading passes the filter, regardless of path or
    /// user.
    pub(crate) fn accepts_every_read(&self) -> bool {
        self.0
            .iter()
            .any(|term| term.0.iter().all(passes_every_read))
    }

    /// Returns terms that accept every event accepted by both `self` and `other`, and possibly
    /// more.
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
                    // The product is too large, so return the operand with fewer terms. This is
                    // safe because either operand accepts every event that the product would.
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

    /// Adds a term, merging it with existing terms where the result is equivalent.
    fn add(&mut self, mut term: Term) {
        if self.0.iter().any(|existing| term.implies(existing)) {
            return;
        }
        self.0.retain(|existing| !existing.implies(&term));
        while let Some((index, merged)) = self
            .0
            .iter()
            .enumerate()
            .find_map(|(i, existing)| Some((i, existing.or(&term)?)))
        {
            self.0.remove(index);
            term = merged;
            self.0.retain(|existing| !existing.implies(&term));
        }
        self.0.push(term);
    }
}

/// Returns whether every successful open for reading passes the test, regardless of path or user.
fn passes_every_read(test: &KernelTest) -> bool {
    /// A typical return value for a successful open.
    const DESCRIPTOR: i64 = 3;
    /// The index of regular files in [`DESCRIPTOR_KINDS`](super::DESCRIPTOR_KINDS).
    const FILE: i64 = 0;

    match test {
        KernelTest::Number(Quantity::Result | Quantity::Descriptor, ranges) => {
            ranges.contains(DESCRIPTOR)
        }
        KernelTest::Number(Quantity::DescriptorKind, ranges) => ranges.contains(FILE),
        KernelTest::Number(quantity, _) => *quantity == Quantity::InContainer,
        KernelTest::Bits { mask, .. } => mask & access::READ != 0,
        KernelTest::Path(..) => false,
    }
}
