//! Rejects fields that the event source of a rule does not have.

use crate::condition::CompileError;
use crate::condition::ast::{Argument, Check, Expression, FieldName, Operand, Right, Test};
use crate::event::EventSource;
use crate::field::FieldRef;

/// Returns an error if the condition uses a field of another source. As in Falco, such a field does
/// not exist.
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
            reject_unavailable_fields(body, source).map_err(|error| error.inside(name))
        }
        Expression::Check(check) => of_check(check, source),
    }
}

fn of_check(check: &Check, source: EventSource) -> Result<(), CompileError> {
    match &check.left {
        Operand::Field(name) => of_field(name, source)?,
        Operand::Transformer(transformer) => of_arguments(&transformer.arguments, source)?,
    }

    let Test::Compare { right, .. } = &check.test else {
        return Ok(());
    };
    match right {
        Right::Literal(_) | Right::List(_) => Ok(()),
        Right::Field(name) => of_field(name, source),
        Right::Transformer(transformer) => of_arguments(&transformer.arguments, source),
    }
}

fn of_arguments(arguments: &[Argument], source: EventSource) -> Result<(), CompileError> {
    arguments.iter().try_for_each(|argument| match argument {
        Argument::Field(name) => of_field(name, source),
        Argument::Transformer(transformer) => of_arguments(&transformer.arguments, source),
        Argument::List(items) => of_arguments(items, source),
        Argument::Literal(_) => Ok(()),
    })
}

fn of_field(name: &FieldName, source: EventSource) -> Result<(), CompileError> {
    // Unknown fields are reported later by the compiler, with a suggestion.
    let Ok(field) = FieldRef::find(&name.name, name.argument.as_deref()) else {
        return Ok(());
    };
    if field.id.is_of(source) {
        return Ok(());
    }

    let message = format!("filter_check called with nonexistent field {}", name.name);
    Err(CompileError {
        hint: Some(unavailable_field_hint(source)),
        ..CompileError::new(name.offset, message)
    })
}

/// Returns the hint for fields of another source.
pub(crate) fn unavailable_field_hint(source: EventSource) -> String {
    format!(
        "events of the source '{}' have no such field; is the `source` of the rule right?",
        source.name()
    )
}
