//! Finds conditions that are valid but probably wrong.

use super::contradiction::matches_no_event_type;
use crate::condition::ast::{
    Argument, Check, Expression, Literal, Operand, Operator, Right, Test, Transformer,
};
use crate::field::{FieldFlags, FieldRef};

/// A part of a condition that is probably wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LintWarning {
    /// Byte offset in the condition.
    pub(crate) offset: usize,
    pub(crate) message: String,
    pub(crate) kind: LintWarningKind,
}

/// The type of a warning, which determines its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LintWarningKind {
    DeprecatedField,
    /// A comparison with `<NA>`, which is never true for a missing field.
    UnsafeMissing,
    /// Any other warning.
    Other,
}

/// Checks the text of a condition. Macros are checked separately.
pub(crate) fn lint_warnings(expression: &Expression) -> Vec<LintWarning> {
    let mut found = Vec::new();
    expression_warnings(expression, &mut found);
    found
}

fn expression_warnings(expression: &Expression, found: &mut Vec<LintWarning>) {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts
            .iter()
            .for_each(|part| expression_warnings(part, found)),
        Expression::Not(part) => expression_warnings(part, found),
        Expression::Macro(..) | Expression::Expanded(..) => {}
        Expression::Check(check) => check_warnings(check, found),
    }
}

/// Adds the warnings about one test: deprecated fields, `<NA>`, and suspicious constants.
fn check_warnings(check: &Check, found: &mut Vec<LintWarning>) {
    match &check.left {
        Operand::Field(field) => deprecated(&field.name, field.offset, found),
        Operand::Transformer(transformer) => deprecated_arguments(transformer, found),
    }

    let Test::Compare {
        operator, right, ..
    } = &check.test
    else {
        return;
    };
    if let Some(name) = compares_with_missing(&check.left, *operator, right) {
        found.push(LintWarning {
            offset: check.offset,
            message: format!(
                "comparing the field '{name}' with <NA> is unsafe: it has no value where it is missing; use 'exists'"
            ),
            kind: LintWarningKind::UnsafeMissing,
        });
    }

    match right {
        Right::Literal(literal) => literal_warnings(*operator, literal, found),
        Right::List(items) => items
            .iter()
            .for_each(|item| literal_warnings(*operator, item, found)),
        Right::Field(field) => deprecated(&field.name, field.offset, found),
        Right::Transformer(transformer) => deprecated_arguments(transformer, found),
    }
}

/// Returns the name of the field if the test compares a field of Kubernetes audit events with
/// `<NA>`. Such a test is unsafe: old Falco releases gave missing fields this text, but now they
/// have no value.
fn compares_with_missing<'a>(
    left: &'a Operand,
    operator: Operator,
    right: &Right,
) -> Option<&'a str> {
    let is_equality = matches!(
        operator,
        Operator::Equal
            | Operator::NotEqual
            | Operator::In
            | Operator::Intersects
            | Operator::PathMatch
    );
    let is_missing = |literal: &Literal| literal.text() == "<NA>";
    let has_missing_literal = match right {
        Right::Literal(literal) => is_missing(literal),
        Right::List(items) => items.iter().any(is_missing),
        Right::Field(_) | Right::Transformer(_) => false,
    };

    if !is_equality || !has_missing_literal {
        return None;
    }

    match left {
        Operand::Field(field) => Some(&*field.name).filter(|name| is_audit_field(name)),
        Operand::Transformer(transformer) => audit_field(&transformer.arguments),
    }
}

fn audit_field(arguments: &[Argument]) -> Option<&str> {
    arguments.iter().find_map(|argument| match argument {
        Argument::Field(field) => Some(&*field.name).filter(|name| is_audit_field(name)),
        Argument::Transformer(transformer) => audit_field(&transformer.arguments),
        Argument::List(items) => audit_field(items),
        Argument::Literal(_) => None,
    })
}

fn is_audit_field(name: &str) -> bool {
    name.starts_with("ka.") || name.starts_with("jevt.")
}

/// Returns the tests of the event type in the text of the condition that match no event type.
pub(crate) fn impossible_event_types(expression: &Expression) -> Vec<&Check> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => {
            parts.iter().flat_map(impossible_event_types).collect()
        }
        Expression::Not(part) => impossible_event_types(part),
        Expression::Macro(..) | Expression::Expanded(..) => Vec::new(),
        Expression::Check(check) if matches_no_event_type(check) => vec![check],
        Expression::Check(_) => Vec::new(),
    }
}

fn deprecated_arguments(transformer: &Transformer, found: &mut Vec<LintWarning>) {
    for argument in &transformer.arguments {
        match argument {
            Argument::Field(field) => deprecated(&field.name, field.offset, found),
            Argument::Transformer(inner) => deprecated_arguments(inner, found),
            Argument::Literal(_) | Argument::List(_) => {}
        }
    }
}

fn deprecated(name: &str, offset: usize, found: &mut Vec<LintWarning>) {
    let Ok(field) = FieldRef::find(name, None) else {
        return;
    };
    let field = field.field();
    if field.flags.has(FieldFlags::DEPRECATED) {
        let message = format!(
            "usage of deprecated field '{}' has been detected in the rule condition",
            field.name
        );
        found.push(LintWarning {
            offset,
            message,
            kind: LintWarningKind::DeprecatedField,
        });
    }
}

/// Warns about a constant that looks like a field or a transformer or is not UTF-8, and about a
/// regular expression that a faster operator can replace.
fn literal_warnings(operator: Operator, literal: &Literal, found: &mut Vec<LintWarning>) {
    let text = literal.text();
    let mut messages = Vec::new();

    if FieldRef::parse(text.trim()).is_ok() {
        messages.push(format!(
            "'{text}' may be a valid field misused as a const string value; a field on the right side is written val({})",
            text.trim()
        ));
    } else if is_transformed_field(&text) {
        messages.push(format!(
            "'{text}' may be a valid field transformer misused as a const string value"
        ));
    }
    if std::str::from_utf8(&literal.bytes).is_err() {
        messages.push(format!(
            "'{text}' has bytes that are not UTF-8; unlike Falco 0.45, the agent replaces such bytes in names, paths and arguments with U+FFFD, so compare with that character"
        ));
    }
    if operator == Operator::Regex
        && let Some(better) = simpler_than_regex(&text)
    {
        messages.push(format!(
            "regex '{text}' can be replaced by the faster operator '{better}'"
        ));
    }

    found.extend(messages.into_iter().map(|message| LintWarning {
        offset: literal.offset,
        message,
        kind: LintWarningKind::Other,
    }));
}

/// Returns whether the text is a transformer with a field as argument. Spaces are ignored.
fn is_transformed_field(text: &str) -> bool {
    let compact: String = text.chars().filter(|c| !c.is_whitespace()).collect();
    let Some((Operand::Transformer(transformer), length)) =
        crate::condition::parse_operand(&compact)
    else {
        return false;
    };

    length == compact.len()
        && transformer.arguments.iter().any(|argument| match argument {
            Argument::Field(field) => {
                FieldRef::find(&field.name, field.argument.as_deref()).is_ok()
            }
            Argument::Transformer(_) | Argument::Literal(_) | Argument::List(_) => false,
        })
}

/// Returns a faster operator for a regular expression that only matches a literal text.
fn simpler_than_regex(pattern: &str) -> Option<&'static str> {
    const LEADING: [&str; 4] = [".*", ".+", ".?", "^"];
    const TRAILING: [&str; 4] = [".*", ".+", ".?", "$"];
    let start = LEADING.iter().find_map(|open| pattern.strip_prefix(open));
    let rest = start.unwrap_or(pattern);
    let end = TRAILING.iter().find_map(|close| rest.strip_suffix(close));
    let inner = end.unwrap_or(rest);

    let open_start = start.is_some() && !pattern.starts_with('^');
    let open_end = end.is_some() && !pattern.ends_with('$');
    let literal = !inner.contains([
        '\\', '.', '+', '*', '?', '(', ')', '[', ']', '{', '}', '|', '^', '$',
    ]);
    literal.then_some(match (open_start, open_end) {
        (false, false) => "=",
        (false, true) => "startswith",
        (true, false) => "endswith",
        (true, true) => "contains",
    })
}
