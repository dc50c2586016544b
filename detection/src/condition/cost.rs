//! Estimates the cost and selectivity of tests such as `proc.name = sh`. Estimates affect
//! performance, but never which events match.

use super::compare::{Comparison, Relation, TextTest};
use super::predicate::{Check, Predicate};
use super::syntax::ast::Modifier;
use super::transform::Source;
use crate::field::{FieldId, FieldRef};

/// How much less likely a Sigma test is to match than other tests of the same form. Sigma rules
/// list many alternatives, each of which is rare.
const SIGMA_RARITY: f64 = 8.0;

/// The estimated cost of a condition.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Cost {
    /// Time per evaluation.
    pub(crate) nanoseconds: f64,
    /// The probability that the condition matches.
    pub(crate) probability: f64,
}

impl Cost {
    /// Estimates the cost of a test.
    pub(crate) fn estimate(predicate: &Predicate) -> Self {
        // Costs are in nanoseconds.
        let (value_cost, low_cardinality) = match &predicate.source {
            Source::Field(field) => (field_cost(field), is_low_cardinality(field)),
            Source::Constant(_) => (1.0, true),
            Source::List(_) | Source::Apply(_) => (60.0, false),
        };

        let (comparison_cost, mut probability) = match &predicate.check {
            Check::Exists => (0.0, 0.9),
            Check::Single(quantified) => {
                comparison_estimate(&quantified.comparison, low_cardinality)
            }
            Check::Each(modifier, list) => {
                let (costs, probabilities): (Vec<f64>, Vec<f64>) = list
                    .iter()
                    .map(|quantified| comparison_estimate(&quantified.comparison, low_cardinality))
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

        // Searching for specific strings in `tolower(...)` usually indicates a Sigma rule.
        if predicate.source.is_tolower() && predicate.patterns().is_some() {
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

    /// Returns the expected time spent per rejected event. A conjunction evaluates its parts in
    /// order of increasing rank.
    pub(crate) fn rank(self) -> f64 {
        self.nanoseconds / (1.0 - self.probability).max(0.001)
    }
}

/// Estimates the cost of a conjunction evaluated in the given order.
pub(crate) fn conjunction(parts: impl Iterator<Item = Cost>) -> Cost {
    let mut all = Cost {
        nanoseconds: 1.0,
        probability: 1.0,
    };
    for part in parts {
        // A part is only evaluated if all earlier parts matched.
        all.nanoseconds += all.probability * part.nanoseconds;
        all.probability *= part.probability;
    }
    all
}

/// Estimates the cost of a disjunction of tests on one field.
pub(crate) fn disjunction(tests: impl Iterator<Item = Cost>) -> Cost {
    let mut any = Cost {
        nanoseconds: 1.0,
        probability: 0.0,
    };
    for test in tests {
        // About half of a test's cost is extracting the value, which only happens once.
        any.nanoseconds += test.nanoseconds / 2.0;
        any.probability += test.probability;
    }
    any.probability = any.probability.min(0.9);
    any
}

/// Estimates the time to extract a field from an event, in nanoseconds.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields are stored directly in the event"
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
        | FieldId::ProcTrustedLineage
        | FieldId::ProcAcmdline => 15.0,
        _ => 3.0,
    }
}

/// Returns whether the field has few distinct values, which makes tests on it less selective.
fn is_low_cardinality(field: &FieldRef) -> bool {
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

/// Estimates a comparison's cost in nanoseconds and its match probability.
fn comparison_estimate(comparison: &Comparison, low_cardinality: bool) -> (f64, f64) {
    match comparison {
        Comparison::Text(test) => text_estimate(test, low_cardinality),
        Comparison::Signed(relation, _)
        | Comparison::Unsigned(relation, _)
        | Comparison::Float(relation, _) => (1.0, relation_probability(*relation, 0.15)),
        Comparison::SignedIn(_) | Comparison::UnsignedIn(_) | Comparison::FloatIn(_) => (3.0, 0.2),
        Comparison::Bool(_) => (1.0, 0.3),
        Comparison::BoolIn(_) => (2.0, 0.5),
        Comparison::Address(_, should_contain) | Comparison::Network(_, should_contain) => {
            (8.0, if *should_contain { 0.1 } else { 0.9 })
        }
    }
}

/// Estimates a string test's cost in nanoseconds and its match probability.
fn text_estimate(test: &TextTest, low_cardinality: bool) -> (f64, f64) {
    let equal_probability = if low_cardinality { 0.4 } else { 0.01 };
    match test {
        TextTest::Order(relation, _) => (2.0, relation_probability(*relation, equal_probability)),
        TextTest::In(set) => (
            4.0,
            (equal_probability * set.len() as f64).min(if low_cardinality { 0.7 } else { 0.25 }),
        ),
        TextTest::StartsWith(_) | TextTest::EndsWith(_) => {
            (2.0, if low_cardinality { 0.3 } else { 0.05 })
        }
        TextTest::Contains(_) => (15.0, 0.05),
        TextTest::IgnoreCaseContains(_) => (60.0, 0.05),
        TextTest::Glob(_) => (30.0, 0.05),
        TextTest::Regex(_) => (100.0, 0.05),
        TextTest::PathMatch(_) => (40.0, 0.1),
    }
}

fn relation_probability(relation: Relation, equal_probability: f64) -> f64 {
    match relation {
        Relation::Equal => equal_probability,
        Relation::NotEqual => 1.0 - equal_probability,
        Relation::Less | Relation::LessEqual | Relation::Greater | Relation::GreaterEqual => 0.5,
    }
}
