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

/// The kind of a warning, which determines its diagnostic code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LintWarningKind {
    DeprecatedField,
    /// A comparison with `<NA>`, which is never true for a missing field.
    UnsafeNaComparison,
    /// Any other warning.
    Other,
}

/// Lints a condition without descending into macros, which are linted separately.
pub(crate) fn lint_warnings(expression: &Expression) -> Vec<LintWarning> {
    let mut warnings = Vec::new();
    lint_expression(expression, &mut warnings);
    warnings
}

fn lint_expression(expression: &Expression, warnings: &mut Vec<LintWarning>) {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts
            .iter()
            .for_each(|part| lint_expression(part, warnings)),
        Expression::Not(part) => lint_expression(part, warnings),
        Expression::Macro(..) | Expression::Expanded(..) => {}
        Expression::Check(check) => lint_check(check, warnings),
    }
}

/// Warns about deprecated fields, `<NA>` and suspicious constants in `check`.
fn lint_check(check: &Check, warnings: &mut Vec<LintWarning>) {
    match &check.left {
        Operand::Field(field) => warn_if_deprecated(&field.name, field.offset, warnings),
        Operand::Transformer(transformer) => warn_deprecated_arguments(transformer, warnings),
    }

    let Test::Compare {
        operator, right, ..
    } = &check.test
    else {
        return;
    };
    if let Some(name) = field_compared_with_na(&check.left, *operator, right) {
        warnings.push(LintWarning {
            offset: check.offset,
            message: format!(
                "comparing field '{name}' with <NA> is unsafe because missing fields have no \
                 value; use 'exists' instead"
            ),
            kind: LintWarningKind::UnsafeNaComparison,
        });
    }

    match right {
        Right::Literal(literal) => lint_literal(*operator, literal, warnings),
        Right::List(items) => items
            .iter()
            .for_each(|item| lint_literal(*operator, item, warnings)),
        Right::Field(field) => warn_if_deprecated(&field.name, field.offset, warnings),
        Right::Transformer(transformer) => warn_deprecated_arguments(transformer, warnings),
    }
}

/// Returns the field name if a Kubernetes audit field is compared with `<NA>`. Old Falco releases
/// used this string for missing fields, which now have no value.
fn field_compared_with_na<'a>(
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
    let is_na = |literal: &Literal| literal.text() == "<NA>";
    let has_na_literal = match right {
        Right::Literal(literal) => is_na(literal),
        Right::List(items) => items.iter().any(is_na),
        Right::Field(_) | Right::Transformer(_) => false,
    };

    if !is_equality || !has_na_literal {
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

/// Returns the `evt.type` checks that can never match. Doesn't descend into macros.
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

fn warn_deprecated_arguments(transformer: &Transformer, warnings: &mut Vec<LintWarning>) {
    for argument in &transformer.arguments {
        match argument {
            Argument::Field(field) => warn_if_deprecated(&field.name, field.offset, warnings),
            Argument::Transformer(inner) => warn_deprecated_arguments(inner, warnings),
            Argument::Literal(_) | Argument::List(_) => {}
        }
    }
}

fn warn_if_deprecated(name: &str, offset: usize, warnings: &mut Vec<LintWarning>) {
    let Ok(field) = FieldRef::find(name, None) else {
        return;
    };
    let field = field.field();
    if field.flags.has(FieldFlags::DEPRECATED) {
        let message = format!(
            "usage of deprecated field '{}' has been detected in the rule condition",
            field.name
        );
        warnings.push(LintWarning {
            offset,
            message,
            kind: LintWarningKind::DeprecatedField,
        });
    }
}

/// Warns about constants that look like fields or transformers, constants that aren't valid UTF-8,
/// and regexes that could use a faster operator.
fn lint_literal(operator: Operator, literal: &Literal, warnings: &mut Vec<LintWarning>) {
    let text = literal.text();
    let mut messages = Vec::new();

    if FieldRef::parse(text.trim()).is_ok() {
        messages.push(format!(
            "'{text}' may be a valid field misused as a const string value; to compare with a \
             field, use val({})",
            text.trim()
        ));
    } else if is_transformed_field(&text) {
        messages.push(format!(
            "'{text}' may be a valid field transformer misused as a const string value"
        ));
    }
    if std::str::from_utf8(&literal.bytes).is_err() {
        messages.push(format!(
            "'{text}' contains invalid UTF-8; unlike Falco 0.45, the agent replaces invalid bytes \
             in names, paths and arguments with U+FFFD, so match that character instead"
        ));
    }
    if operator == Operator::Regex
        && let Some(faster_operator) = regex_alternative(&text)
    {
        messages.push(format!(
            "regex '{text}' can be replaced with the faster '{faster_operator}' operator"
        ));
    }

    warnings.extend(messages.into_iter().map(|message| LintWarning {
        offset: literal.offset,
        message,
        kind: LintWarningKind::Other,
    }));
}

/// Returns whether `text` is a transformer applied to a field, ignoring whitespace.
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

/// Suggests a faster operator for a regex that only searches for a literal.
fn regex_alternative(pattern: &str) -> Option<&'static str> {
    const LEADING: [&str; 4] = [".*", ".+", ".?", "^"];
    const TRAILING: [&str; 4] = [".*", ".+", ".?", "$"];
    let start = LEADING.iter().find_map(|open| pattern.strip_prefix(open));
    let rest = start.unwrap_or(pattern);
    let end = TRAILING.iter().find_map(|close| rest.strip_suffix(close));
    let inner = end.unwrap_or(rest);

    let open_start = start.is_some() && !pattern.starts_with('^');
    let open_end = end.is_some() && !pattern.ends_with('$');
    let is_literal = !inner.contains([
        '\\', '.', '+', '*', '?', '(', ')', '[', ']', '{', '}', '|', '^', '$',
    ]);
    is_literal.then_some(match (open_start, open_end) {
        (false, false) => "=",
        (false, true) => "startswith",
        (true, false) => "endswith",
        (true, true) => "contains",
    })
}
