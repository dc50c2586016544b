//! Estimates the cost of tests and how often they match. The estimates determine only the order of
//! tests, not their result.

use super::compare::{Comparison, Relation, TextTest};
use super::predicate::{Check, Predicate};
use super::syntax::ast::Modifier;
use super::transform::Source;
use crate::field::{FieldId, FieldRef};

/// How much less likely a test of a Sigma rule is to match than another test of the same form.
/// Sigma rules list many alternatives, each of which is rare.
const SIGMA_RARITY: f64 = 8.0;

/// The estimated cost of a condition.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Cost {
    /// The time that one evaluation takes.
    pub(crate) nanoseconds: f64,
    /// The probability that the condition matches.
    pub(crate) probability: f64,
}

impl Cost {
    /// Estimates the cost of a test.
    pub(crate) fn of(predicate: &Predicate) -> Self {
        // The numbers are estimates: costs in nanoseconds, and probabilities that the test is true.
        // A coarse value is one of only a few possible values, so tests of it are true more often.
        let (value_cost, is_coarse) = match &predicate.source {
            Source::Field(field) => (field_cost(field), is_coarse(field)),
            Source::Constant(_) => (1.0, true),
            Source::List(_) | Source::Apply(_) => (60.0, false),
        };

        let (comparison_cost, mut probability) = match &predicate.check {
            Check::Exists => (0.0, 0.9),
            Check::Single(quantified) => comparison(&quantified.comparison, is_coarse),
            Check::Each(modifier, list) => {
                let (costs, probabilities): (Vec<f64>, Vec<f64>) = list
                    .iter()
                    .map(|quantified| comparison(&quantified.comparison, is_coarse))
                    .unzip();
                let probability = match modifier {
                    Modifier::AnyOf | Modifier::OneOf => probabilities.iter().sum::<f64>().min(0.9),
                    Modifier::AllOf => probabilities.iter().product(),
                };

                // The value is read again for each constant.
                let cost = costs.iter().sum::<f64>() + value_cost * list.len() as f64;
                (cost, probability)
            }
            Check::Values(_, _) => (40.0, 0.1),
        };

        // A test of `tolower(...)` usually comes from a Sigma rule, whose tests rarely match.
        // `patterns` is `Some` for tests that look for certain texts, unlike `!=` or `exists`.
        if predicate.source.is_lower_case() && predicate.patterns().is_some() {
            probability /= SIGMA_RARITY;
        }

        Self {
            nanoseconds: value_cost + comparison_cost,
            probability,
        }
    }

    pub(crate) fn negated_if(self, negated: bool) -> Self {
        if negated {
            Self {
                probability: 1.0 - self.probability,
                ..self
            }
        } else {
            self
        }
    }

    /// Returns the expected cost of proving that the condition does not match. Conjunctions
    /// evaluate the lowest rank first.
    pub(crate) fn rank(self) -> f64 {
        self.nanoseconds / (1.0 - self.probability).max(0.001)
    }
}

/// Estimates a conjunction whose parts are evaluated in this order.
pub(crate) fn conjunction(parts: impl Iterator<Item = Cost>) -> Cost {
    let mut all = Cost {
        nanoseconds: 1.0,
        probability: 1.0,
    };
    for part in parts {
        // A part is evaluated only if all parts before it have matched.
        all.nanoseconds += all.probability * part.nanoseconds;
        all.probability *= part.probability;
    }
    all
}

/// Estimates a disjunction of tests of one field.
pub(crate) fn alternatives(tests: impl Iterator<Item = Cost>) -> Cost {
    let mut any = Cost {
        nanoseconds: 1.0,
        probability: 0.0,
    };
    for test in tests {
        // About half of the cost of a test is the extraction of the value, which happens once.
        any.nanoseconds += test.nanoseconds / 2.0;
        any.probability += test.probability;
    }
    any.probability = any.probability.min(0.9);
    any
}

/// Estimates the nanoseconds that it takes to read the value of a field from an event.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the values of the other fields are stored in the event"
)]
fn field_cost(field: &FieldRef) -> f64 {
    match field.id {
        FieldId::EvtArgs | FieldId::EvtInfo => 150.0,
        FieldId::EvtArg => 15.0,
        FieldId::ThreadCapPermitted
        | FieldId::ThreadCapEffective
        | FieldId::ThreadCapInheritable => 60.0,
        FieldId::ProcExeline
        | FieldId::ProcEnv
        | FieldId::ContainerImage
        | FieldId::ContainerMounts => 60.0,
        FieldId::ProcSname | FieldId::ProcVpgidName | FieldId::ProcPgidName => 10.0,
        FieldId::ProcAname
        | FieldId::ProcAexe
        | FieldId::ProcAexepath
        | FieldId::ProcAprogram
        | FieldId::ProcAcmdline => 15.0,
        _ => 3.0,
    }
}

/// Returns whether the field has few different values, so that tests of it are not selective.
fn is_coarse(field: &FieldRef) -> bool {
    matches!(
        field.id,
        FieldId::EvtType
            | FieldId::EvtDir
            | FieldId::EvtRes
            | FieldId::EvtCategory
            | FieldId::EvtSource
            | FieldId::SyscallType
            | FieldId::FdType
            | FieldId::FdTypechar
            | FieldId::FdL4proto
            | FieldId::FdSockfamily
            | FieldId::UserName
            | FieldId::UserLoginname
            | FieldId::OriginKind
            | FieldId::GroupName
            | FieldId::ContainerId
            | FieldId::ContainerType
            | FieldId::ContainerName
    )
}

/// Estimates the nanoseconds of a comparison and the probability that it holds.
fn comparison(comparison: &Comparison, is_coarse: bool) -> (f64, f64) {
    match comparison {
        Comparison::Text(test) => text(test, is_coarse),
        Comparison::Signed(relation, _)
        | Comparison::Unsigned(relation, _)
        | Comparison::Float(relation, _) => (1.0, relation_probability(*relation, 0.15)),
        Comparison::SignedIn(_) | Comparison::UnsignedIn(_) | Comparison::FloatIn(_) => (3.0, 0.2),
        Comparison::Bool(_) => (1.0, 0.3),
        Comparison::BoolIn(_) => (2.0, 0.5),
        Comparison::Address(_, wanted) | Comparison::Network(_, wanted) => {
            (8.0, if *wanted { 0.1 } else { 0.9 })
        }
    }
}

/// Estimates the nanoseconds of a test of a text and the probability that it holds.
fn text(test: &TextTest, is_coarse: bool) -> (f64, f64) {
    let one = if is_coarse { 0.4 } else { 0.01 };
    match test {
        TextTest::Order(relation, _) => (2.0, relation_probability(*relation, one)),
        TextTest::In(set) => (
            4.0,
            (one * set.len() as f64).min(if is_coarse { 0.7 } else { 0.25 }),
        ),
        TextTest::StartsWith(_) | TextTest::EndsWith(_) => {
            (2.0, if is_coarse { 0.3 } else { 0.05 })
        }
        TextTest::Contains(_) => (15.0, 0.05),
        TextTest::IgnoreCaseContains(_) => (60.0, 0.05),
        TextTest::Glob(_) => (30.0, 0.05),
        TextTest::Regex(_) => (100.0, 0.05),
        TextTest::PathMatch(_) => (40.0, 0.1),
    }
}

fn relation_probability(relation: Relation, equal: f64) -> f64 {
    match relation {
        Relation::Equal => equal,
        Relation::NotEqual => 1.0 - equal,
        Relation::Less | Relation::LessEqual | Relation::Greater | Relation::GreaterEqual => 0.5,
    }
}
