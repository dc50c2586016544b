//! Conditions on one label of an alert, to which matchers are compiled.
//!
//! Labels follow Alertmanager, not Falco: a missing one is the empty text, and regular expressions have the syntax of Perl.

use std::borrow::Cow;

use regex::bytes::RegexBuilder;

use super::CompileError;
use super::compare::{Comparison, Relation, TextTest};
use super::syntax::ast::{self, Expression, FieldName, Literal, Operand, Operator, Right, Test};
use crate::field::{FieldId, Value};

/// Limit for the compiled size of a pattern, so that a configuration cannot exhaust memory.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// `label operator value`, which holds if one of the values of the label passes.
#[derive(Debug, Clone)]
pub(crate) struct LabelTest {
    check: ast::Check,
    comparison: Comparison,
}

impl LabelTest {
    /// `operator` is `=`, `regex` or an order. Orders compare numbers.
    pub(crate) fn new(label: &str, operator: Operator, value: &str) -> Result<Self, CompileError> {
        let id = if operator.orders() {
            FieldId::AlertLabelNumber
        } else {
            FieldId::AlertLabel
        };
        let name = FieldName {
            offset: 0,
            name: id.field().name.to_owned(),
            argument: Some(label.to_owned()),
        };
        let literal = Literal {
            offset: 0,
            bytes: value.as_bytes().into(),
        };
        let comparison = comparison(operator, &literal)?;
        let test = Test::Compare {
            operator,
            modifier: None,
            right: Right::Literal(literal),
        };
        Ok(Self {
            check: ast::Check {
                offset: 0,
                left: Operand::Field(name),
                test,
            },
            comparison,
        })
    }

    pub(crate) fn holds_for(&self, value: Option<Value<'_>>) -> bool {
        let is_number = matches!(self.comparison, Comparison::Float(..));
        match label_value(value, is_number) {
            Some(Value::List(items)) => items.iter().any(|item| self.comparison.holds(item)),
            value => value.is_some_and(|value| self.comparison.holds(&value)),
        }
    }

    pub(crate) fn expression(&self) -> Expression {
        Expression::Check(Box::new(self.check.clone()))
    }
}

pub(crate) fn comparison(
    operator: Operator,
    literal: &Literal,
) -> Result<Comparison, CompileError> {
    let text = literal.text();
    let invalid = |message: String| CompileError::new(literal.offset, message);
    let regex = |pattern: &str| {
        let built = RegexBuilder::new(pattern)
            .dot_matches_new_line(true)
            .size_limit(PATTERN_BYTES_MAX)
            .build();
        built.map_err(|error| invalid(format!("invalid regular expression: {error}")))
    };
    Ok(match Relation::of(operator) {
        Some(Relation::Equal) => {
            Comparison::Text(TextTest::Order(Relation::Equal, text.as_bytes().into()))
        }
        Some(relation) => {
            let not_a_number = |_| {
                invalid(format!(
                    "'{text}' is not a number, and {} compares numbers",
                    operator.text()
                ))
            };
            Comparison::Float(relation, text.parse().map_err(not_a_number)?)
        }
        // Alone first: the parentheses in `a)|(b` would exclude its parts from the anchors.
        None => Comparison::Text(TextTest::Regex(
            regex(&text).and_then(|_| regex(&format!("^(?:{text})$")))?,
        )),
    })
}

/// Converts a value of an alert to text or a number, or to a flat list of them.
pub(crate) fn label_value(value: Option<Value<'_>>, is_number: bool) -> Option<Value<'_>> {
    let text = match value {
        Some(Value::List(items)) if !items.is_empty() => {
            let items = items
                .into_iter()
                .filter_map(|item| label_value(Some(item), is_number));
            let flat = items.flat_map(|item| {
                if let Value::List(inner) = item {
                    inner
                } else {
                    vec![item]
                }
            });
            return Some(Value::List(flat.collect()));
        }
        None | Some(Value::List(_)) => Cow::Borrowed(""),
        Some(Value::Text(text)) => text,
        Some(other) => other.to_field_value().to_string().into(),
    };
    if is_number {
        text.parse().ok().map(Value::Float)
    } else {
        Some(Value::Text(text))
    }
}
