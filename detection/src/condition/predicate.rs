//! Evaluates predicates, the individual tests that make up a condition.

use super::compare::{Comparison, compare_values};
use super::patterns::Pattern;
use super::syntax::ast::{Modifier, Operator};
use super::transform::Source;
use crate::field::{FieldRef, Fields, Value};

/// A compiled test, such as `proc.name = sh`.
#[derive(Debug, Clone)]
pub(crate) struct Predicate {
    pub(crate) source: Source,
    pub(crate) check: Check,
}

/// The check that a predicate applies to its value.
#[derive(Debug, Clone)]
pub(crate) enum Check {
    Exists,
    /// A single comparison with a constant or a set of constants, as with `=` or `in`.
    Single(QuantifiedComparison),
    /// One comparison per constant. The modifier (`anyof`, `oneof` or `allof`) determines how many
    /// must match.
    Each(Modifier, Vec<QuantifiedComparison>),
    /// The value is compared as a whole with another value: a field, a transformer result or a
    /// constant list.
    Values(Operator, Source),
}

/// A comparison on a possibly multivalued field. One matching value is enough unless
/// `all_must_match` is set.
#[derive(Debug, Clone)]
pub(crate) struct QuantifiedComparison {
    pub(crate) all_must_match: bool,
    pub(crate) comparison: Comparison,
}

impl Predicate {
    /// Returns whether the event passes this test.
    #[inline]
    pub(crate) fn holds<F: Fields>(&self, fields: &F) -> bool {
        match &self.check {
            Check::Exists => self.source.any_value(fields, |_| true),
            Check::Single(quantified) => self.satisfies(fields, quantified),
            // Fast path: apply the transformer once instead of once per constant.
            Check::Each(Modifier::AnyOf, list) if matches!(self.source, Source::Apply(_)) => {
                self.source.any_value(fields, |value| {
                    list.iter()
                        .any(|quantified| quantified.comparison.holds(value))
                })
            }
            Check::Each(modifier, list) => {
                let mut matching = list
                    .iter()
                    .filter(|quantified| self.satisfies(fields, quantified));
                match modifier {
                    Modifier::AnyOf => matching.next().is_some(),
                    Modifier::AllOf => !list.is_empty() && matching.count() == list.len(),
                    Modifier::OneOf => matching.count() == 1,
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

    /// Returns the field if this test is a single comparison on an untransformed field, and one
    /// matching value is enough.
    pub(crate) fn single_field(&self) -> Option<&FieldRef> {
        match (&self.source, &self.check) {
            (
                Source::Field(field),
                Check::Single(QuantifiedComparison {
                    all_must_match: false,
                    ..
                }),
            ) => Some(field),
            _ => None,
        }
    }

    /// Tests `value` directly. Always false unless the check is [`Check::Single`].
    pub(crate) fn holds_for(&self, value: &Value<'_>) -> bool {
        matches!(&self.check, Check::Single(quantified) if quantified.comparison.holds(value))
    }

    /// Calls `visit` with every field that the test reads.
    pub(crate) fn visit_fields(&self, visit: &mut impl FnMut(&FieldRef)) {
        self.source.visit_fields(visit);
        if let Check::Values(_, right) = &self.check {
            right.visit_fields(visit);
        }
    }

    /// Returns the field and patterns to add to the rule index. The test can only match if the
    /// field matches one of the patterns. The field may be wrapped in `tolower()`.
    pub(crate) fn patterns(&self) -> Option<(&Source, Vec<Pattern<'_>>)> {
        let field = &self.source;
        if !matches!(field, Source::Field(_)) && !field.is_tolower() {
            return None;
        }
        let list = match &self.check {
            Check::Single(quantified) => std::slice::from_ref(quantified),
            Check::Each(Modifier::AnyOf | Modifier::OneOf, list) => list,
            Check::Each(Modifier::AllOf, _) | Check::Exists | Check::Values(..) => return None,
        };

        let mut patterns = Vec::new();
        for quantified in list {
            if quantified.all_must_match {
                return None;
            }
            quantified.comparison.patterns(&mut patterns)?;
        }
        Some((field, patterns))
    }

    #[inline]
    fn satisfies<F: Fields>(&self, fields: &F, quantified: &QuantifiedComparison) -> bool {
        let comparison = &quantified.comparison;
        if !quantified.all_must_match {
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
