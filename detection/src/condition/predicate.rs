//! Compiled tests of a value.

use super::compare::{Comparison, compare_values};
use super::patterns::Pattern;
use super::syntax::ast::{Modifier, Operator};
use super::transform::Source;
use crate::field::{FieldRef, Fields, Value};

/// A compiled test of a value.
#[derive(Debug, Clone)]
pub(crate) struct Predicate {
    pub(crate) source: Source,
    pub(crate) check: Check,
}

/// The type of a test.
#[derive(Debug, Clone)]
pub(crate) enum Check {
    Exists,
    /// The value is compared with constants.
    Single(Quantified),
    /// The value is compared with each of several constants.
    Each(Modifier, Vec<Quantified>),
    /// The value is compared with another value of the event.
    Values(Operator, Source),
}

/// A comparison. If `every` is set, all values of a field with several values must match, otherwise
/// one is enough.
#[derive(Debug, Clone)]
pub(crate) struct Quantified {
    pub(crate) every: bool,
    pub(crate) comparison: Comparison,
}

impl Predicate {
    /// Returns whether the event passes this test. `self.source` is the left side of the test: a
    /// field, or a transformer such as `tolower(proc.name)`, which is `Source::Apply`.
    #[inline]
    pub(crate) fn holds<F: Fields>(&self, fields: &F) -> bool {
        match &self.check {
            Check::Exists => self.source.any_value(fields, |_| true),
            Check::Single(quantified) => self.satisfies(fields, quantified),
            // `Each` has one comparison for each constant. This arm is a shortcut for the next one:
            // it applies the transformer only once for all constants.
            Check::Each(Modifier::AnyOf, list) if matches!(self.source, Source::Apply(_)) => {
                self.source.any_value(fields, |value| {
                    list.iter()
                        .any(|quantified| quantified.comparison.holds(value))
                })
            }
            Check::Each(modifier, list) => {
                let mut holding = list
                    .iter()
                    .filter(|quantified| self.satisfies(fields, quantified));
                match modifier {
                    Modifier::AnyOf => holding.next().is_some(),
                    Modifier::AllOf => !list.is_empty() && holding.count() == list.len(),
                    Modifier::OneOf => holding.count() == 1,
                }
            }
            Check::Values(operator, right) => {
                match (self.source.value(fields), right.value(fields)) {
                    (Some(left), Some(right)) => compare_values(*operator, &left, &right),
                    _ => false,
                }
            }
        }
    }

    /// Returns the field of a plain test, which compares a field with constants and matches as soon
    /// as one value of the field does. Returns `None` for any other test.
    pub(crate) fn single_field(&self) -> Option<&FieldRef> {
        match (&self.source, &self.check) {
            (Source::Field(field), Check::Single(Quantified { every: false, .. })) => Some(field),
            _ => None,
        }
    }

    /// Returns whether the value matches a test that consists of one comparison with constants.
    pub(crate) fn holds_for(&self, value: &Value<'_>) -> bool {
        matches!(&self.check, Check::Single(quantified) if quantified.comparison.holds(value))
    }

    /// Calls `visit` with every field.
    pub(crate) fn visit_fields(&self, visit: &mut impl FnMut(&FieldRef)) {
        self.source.visit_fields(visit);
        if let Check::Values(_, right) = &self.check {
            right.visit_fields(visit);
        }
    }

    /// Returns the tested field and patterns for the index of rules: the test can match only if a
    /// value of the field matches one of the patterns. The field may be wrapped in `tolower()`.
    pub(crate) fn patterns(&self) -> Option<(&Source, Vec<Pattern<'_>>)> {
        let field = &self.source;
        if !matches!(field, Source::Field(_)) && !field.is_lower_case() {
            return None;
        }
        let list = match &self.check {
            Check::Single(quantified) => std::slice::from_ref(quantified),
            Check::Each(Modifier::AnyOf | Modifier::OneOf, list) => list,
            Check::Each(Modifier::AllOf, _) | Check::Exists | Check::Values(..) => return None,
        };

        let mut patterns = Vec::new();
        for quantified in list {
            if quantified.every {
                return None;
            }
            quantified.comparison.patterns(&mut patterns)?;
        }
        Some((field, patterns))
    }

    #[inline]
    fn satisfies<F: Fields>(&self, fields: &F, quantified: &Quantified) -> bool {
        let comparison = &quantified.comparison;
        if !quantified.every {
            return self
                .source
                .any_value(fields, |value| comparison.holds(value));
        }

        // All values must match, and there must be at least one.
        let mut found = false;
        let violated = self.source.any_value(fields, |value| {
            found = true;
            !comparison.holds(value)
        });
        found && !violated
    }
}
