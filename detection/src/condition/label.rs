//! Conditions on one label of an alert, to which matchers are compiled.
//!
//! Labels follow Alertmanager, not Falco: a missing label is the empty text, and regular
//! expressions have the syntax of Perl.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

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
    /// Compiles the test of a matcher on one label of an alert. `operator` is `=`, `regex`, or one
    /// of `<`, `<=`, `>` and `>=`, which compare numbers.
    pub(crate) fn new(label: &str, operator: Operator, value: &str) -> Result<Self, CompileError> {
        // The test is also kept as syntax, as if a rule compared an internal field that has the
        // label as its argument. There is no source text, so all offsets are 0.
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

/// Compiles the comparison of a label with a constant.
pub(crate) fn comparison(
    operator: Operator,
    literal: &Literal,
) -> Result<Comparison, CompileError> {
    let text = literal.text();
    let invalid = |message: String| CompileError::new(literal.offset, message);

    Ok(match Relation::of(operator) {
        Some(Relation::Equal) => {
            Comparison::Text(TextTest::Order(Relation::Equal, text.as_bytes().into()))
        }
        Some(relation) => {
            let number = text.parse().map_err(|_| {
                invalid(format!(
                    "'{text}' is not a number, and {} compares numbers",
                    operator.text()
                ))
            })?;
            Comparison::Float(relation, number)
        }
        None => {
            // The operator is `regex`, and the pattern must match the whole label.
            //
            // The pattern must also be valid without the anchors. Otherwise a pattern such as
            // `a)|(b` could close our group, and its parts would escape from the anchors.
            regex(&text).map_err(invalid)?;
            let anchored = regex(&format!("^(?:{text})$")).map_err(invalid)?;
            Comparison::Text(TextTest::Regex(anchored))
        }
    })
}

fn regex(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern)
        .dot_matches_new_line(true)
        .size_limit(PATTERN_BYTES_MAX)
        .build()
        .map_err(|error| format!("invalid regular expression: {error}"))
}

/// Converts a value of an alert to text, or to a number if `is_number` is set. A list becomes a
/// flat list of them. As in Alertmanager, a missing value counts as the empty text, and so does an
/// empty list. Returns `None` if a number is wanted and the text is not one.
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
