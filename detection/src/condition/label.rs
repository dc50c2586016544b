//! Compares an alert label with a constant. This is the compiled form of an Alertmanager-style
//! matcher, such as `hostname =~ "web-.*"`.
//!
//! Labels follow Alertmanager's semantics, not Falco's: a missing label is the empty string, and
//! regexes use Perl syntax.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

use super::CompileError;
use super::compare::{Comparison, Relation, TextTest};
use super::syntax::ast::{self, Expression, FieldName, Literal, Operand, Operator, Right, Test};
use crate::field::{FieldId, Value};

/// Maximum compiled regex size, so that a matcher can't exhaust memory.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// A `label operator value` test, which holds if any of the label's values match.
#[derive(Debug, Clone)]
pub(crate) struct LabelTest {
    check: ast::Check,
    comparison: Comparison,
}

impl LabelTest {
    /// Compiles a label test. `operator` is `=`, `regex`, or a numeric comparison (`<`, `<=`, `>`
    /// or `>=`).
    pub(crate) fn new(label: &str, operator: Operator, value: &str) -> Result<Self, CompileError> {
        // Build an AST node for `Self::expression`, using an internal field that takes the label as
        // its argument. There is no source text, so all offsets are 0.
        let id = if operator.is_ordering() {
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

/// Compiles a comparison between a label and a constant.
pub(crate) fn comparison(
    operator: Operator,
    literal: &Literal,
) -> Result<Comparison, CompileError> {
    let text = literal.text();
    let invalid = |message: String| CompileError::new(literal.offset, message);

    Ok(match Relation::from_operator(operator) {
        Some(Relation::Equal) => {
            Comparison::Text(TextTest::Order(Relation::Equal, text.as_bytes().into()))
        }
        Some(relation) => {
            let number = text.parse().map_err(|_| {
                invalid(format!(
                    "invalid number '{text}'; {} requires a numeric value",
                    operator.text()
                ))
            })?;
            Comparison::Float(relation, number)
        }
        None => {
            // The operator is `regex`, which must match the entire label.
            //
            // Validate the pattern on its own first, so that input like `a)|(b` can't close our
            // group and escape the anchors.
            regex(&text).map_err(invalid)?;
            let anchored = regex(&format!("^(?:{text})$")).map_err(invalid)?;
            Comparison::Text(TextTest::Regex(anchored))
        }
    })
}

fn regex(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern)
        .dot_matches_new_line(true)
        .size_limit(REGEX_BYTES_MAX)
        .build()
        .map_err(|error| format!("invalid regular expression: {error}"))
}

/// Converts an alert value to a string, or to a number if `is_number` is set. Lists are flattened
/// and converted item by item. As in Alertmanager, missing values are treated as the empty string,
/// and so are empty lists. Returns `None` if a number fails to parse.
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
