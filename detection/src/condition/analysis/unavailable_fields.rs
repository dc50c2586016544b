//! Rejects fields that aren't available for a rule's event source.

use crate::condition::CompileError;
use crate::condition::ast::{Argument, Check, Expression, FieldName, Operand, Right, Test};
use crate::event::EventSource;
use crate::field::FieldRef;

/// Fails if the condition uses a field from another source. As in Falco, the field is reported as
/// nonexistent.
pub(crate) fn reject_unavailable_fields(
    expression: &Expression,
    source: EventSource,
) -> Result<(), CompileError> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts
            .iter()
            .try_for_each(|part| reject_unavailable_fields(part, source)),
        Expression::Not(part) => reject_unavailable_fields(part, source),
        Expression::Macro(..) => Ok(()),
        Expression::Expanded(name, body) => {
            reject_unavailable_fields(body, source).map_err(|error| error.in_macro(name))
        }
        Expression::Check(check) => validate_check(check, source),
    }
}

fn validate_check(check: &Check, source: EventSource) -> Result<(), CompileError> {
    match &check.left {
        Operand::Field(name) => validate_field(name, source)?,
        Operand::Transformer(transformer) => validate_arguments(&transformer.arguments, source)?,
    }

    let Test::Compare { right, .. } = &check.test else {
        return Ok(());
    };
    match right {
        Right::Literal(_) | Right::List(_) => Ok(()),
        Right::Field(name) => validate_field(name, source),
        Right::Transformer(transformer) => validate_arguments(&transformer.arguments, source),
    }
}

fn validate_arguments(arguments: &[Argument], source: EventSource) -> Result<(), CompileError> {
    arguments.iter().try_for_each(|argument| match argument {
        Argument::Field(name) => validate_field(name, source),
        Argument::Transformer(transformer) => validate_arguments(&transformer.arguments, source),
        Argument::List(items) => validate_arguments(items, source),
        Argument::Literal(_) => Ok(()),
    })
}

fn validate_field(name: &FieldName, source: EventSource) -> Result<(), CompileError> {
    // Unknown fields are reported later by the compiler, with a suggestion.
    let Ok(field) = FieldRef::find(&name.name, name.argument.as_deref()) else {
        return Ok(());
    };
    if field.id.is_supported_by(source) {
        return Ok(());
    }

    let message = format!("filter_check called with nonexistent field {}", name.name);
    Err(CompileError {
        hint: Some(unavailable_field_hint(source)),
        is_unknown_name: true,
        ..CompileError::new(name.offset, message)
    })
}

/// Returns the hint for a field that belongs to another source.
pub(crate) fn unavailable_field_hint(source: EventSource) -> String {
    format!(
        "this field is not available for '{}' events; check the rule's `source`",
        source.name()
    )
}
