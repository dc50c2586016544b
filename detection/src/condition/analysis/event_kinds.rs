//! Determines which event kinds can match a condition. The result is used to index rules and to
//! decide which events to capture.

use crate::condition::CompileError;
use crate::condition::ast::{
    Argument, Check, Expression, Operand, Operator, Right, Test, Transformer,
};
use crate::event::{EventKind, KindSet};

/// Returns a superset of the event kinds that can match. Only considers checks on `evt.type` and
/// `syscall.type`, and checks on `evt.num` that are always true or always false.
pub fn required_kinds(expression: &Expression) -> Result<KindSet, CompileError> {
    kinds(expression, false)
}

/// Returns the kinds that can match an expression, or its negation. Negation is pushed down to the
/// individual checks. Complementing the result instead would lose kinds, because the result is a
/// superset.
fn kinds(expression: &Expression, negated: bool) -> Result<KindSet, CompileError> {
    match (expression, negated) {
        (Expression::And(parts), false) | (Expression::Or(parts), true) => {
            parts.iter().try_fold(KindSet::all(), |set, part| {
                Ok(set.intersection(kinds(part, negated)?))
            })
        }
        (Expression::And(parts), true) | (Expression::Or(parts), false) => {
            parts.iter().try_fold(KindSet::EMPTY, |set, part| {
                Ok(set.union(kinds(part, negated)?))
            })
        }
        (Expression::Not(part), _) => kinds(part, !negated),
        (Expression::Macro(..), _) => Ok(KindSet::all()),
        (Expression::Expanded(name, body), _) => {
            kinds(body, negated).map_err(|error| error.in_macro(name))
        }
        (Expression::Check(check), _) => kinds_for_check(check, negated),
    }
}

/// Returns the event kinds that can match `check` or its negation. Rules are indexed by kind, so it
/// is an error to transform `evt.type` or compare it with another field.
fn kinds_for_check(check: &Check, negated: bool) -> Result<KindSet, CompileError> {
    // Only a plain field that is compared with constants can exclude kinds.
    let field = match &check.left {
        Operand::Transformer(transformer) if mentions_event_type(transformer) => {
            return Err(not_indexable(check));
        }
        Operand::Transformer(_) => return Ok(KindSet::all()),
        Operand::Field(field) if field.argument.is_some() => return Ok(KindSet::all()),
        Operand::Field(field) => &*field.name,
    };
    let (operator, right) = match &check.test {
        Test::Compare {
            operator, right, ..
        } => (*operator, right),
        Test::Exists => return Ok(KindSet::all()),
    };

    let indexable = matches!(
        operator,
        Operator::Equal | Operator::NotEqual | Operator::In
    );
    match (field, right) {
        ("evt.type", Right::Field(_) | Right::Transformer(_)) => Err(not_indexable(check)),
        ("evt.type" | "syscall.type", Right::Literal(_) | Right::List(_)) if indexable => {
            Ok(kinds_for_type_check(check, operator, right, negated))
        }
        // By convention, rules use `evt.num = 0` to match nothing.
        ("evt.num", Right::Literal(_) | Right::List(_)) => {
            Ok(kinds_for_number_check(operator, right, negated))
        }
        _ => Ok(KindSet::all()),
    }
}

fn not_indexable(check: &Check) -> CompileError {
    CompileError::new(
        check.offset,
        "filter error: 'evt.type' cannot be compared through transformers or with fields",
    )
}

fn mentions_event_type(transformer: &Transformer) -> bool {
    fn mentions(argument: &Argument) -> bool {
        match argument {
            Argument::Field(field) => field.name == "evt.type",
            Argument::Transformer(transformer) => mentions_event_type(transformer),
            Argument::List(items) => items.iter().any(mentions),
            Argument::Literal(_) => false,
        }
    }
    transformer.arguments.iter().any(mentions)
}

/// Returns the kinds that can match an event type comparison.
fn kinds_for_type_check(
    check: &Check,
    operator: Operator,
    right: &Right,
    negated: bool,
) -> KindSet {
    let named_kinds: KindSet = right
        .literals()
        .iter()
        .filter_map(|name| EventKind::from_name(&name.text()))
        .collect();
    let has_modifier = matches!(
        check.test,
        Test::Compare {
            modifier: Some(_),
            ..
        }
    );
    let excludes_names = (operator == Operator::NotEqual) != negated;

    match (has_modifier, excludes_names) {
        (false, false) => named_kinds,
        (false, true) => named_kinds.complement(),
        // With a modifier such as `anyof`, only a non-negated equality check narrows the result.
        (true, false) if !negated => named_kinds,
        (true, _) => KindSet::all(),
    }
}

/// Returns the kinds that can match an `evt.num` comparison. Event numbers start at 1, so a check
/// such as `evt.num = 0` never matches.
fn kinds_for_number_check(operator: Operator, right: &Right, negated: bool) -> KindSet {
    let numbers: Option<Vec<u64>> = right
        .literals()
        .iter()
        .map(|literal| literal.text().parse().ok())
        .collect();
    let Some(numbers) = numbers else {
        return KindSet::all();
    };

    let constant_result = match (operator, numbers.as_slice()) {
        (Operator::Equal | Operator::LessEqual, [0]) | (Operator::Less, [0 | 1]) => Some(false),
        (Operator::In, items) if items.iter().all(|number| *number == 0) => Some(false),
        (Operator::NotEqual | Operator::Greater | Operator::GreaterEqual, [0])
        | (Operator::GreaterEqual, [1]) => Some(true),
        _ => None,
    };

    match constant_result {
        Some(holds) if holds == negated => KindSet::EMPTY,
        _ => KindSet::all(),
    }
}
