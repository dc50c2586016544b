//! Compiles a syntax tree to a plan: resolves fields, checks types and parses constants.

use tiercel_config::most_similar;

use super::CompileError;
use super::constant::parse_constants;
use super::plan::{NodeId, Plan};
use super::predicate::{Check, Predicate, QuantifiedComparison};
use super::syntax::ast::{
    self, Expression, Function, Literal, Modifier, Operand, Operator, Right, Test,
};
use super::transform::{Source, Transform};
use crate::event::EventKind;
use crate::field::{FieldError, FieldFlags, FieldId, FieldRef, FieldType, Value, closest};

/// A value's type. For lists, `kind` is the item type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Type {
    kind: FieldType,
    is_list: bool,
}

impl Type {
    const TEXT: Self = Self {
        kind: FieldType::Text,
        is_list: false,
    };
    const TEXT_LIST: Self = Self {
        kind: FieldType::Text,
        is_list: true,
    };
}

/// Adds a condition to the plan and returns its node. Macros must already be expanded, so any
/// remaining macro reference is an error.
pub(crate) fn compile(expression: &Expression, plan: &mut Plan) -> Result<NodeId, CompileError> {
    Ok(match expression {
        Expression::And(parts) => {
            let parts = compile_each(parts, plan)?;
            plan.all(parts)
        }
        Expression::Or(parts) => {
            let parts = compile_each(parts, plan)?;
            plan.any(parts)
        }
        Expression::Not(part) => {
            let part = compile(part, plan)?;
            plan.not(part)
        }
        Expression::Macro(name, offset) => {
            return Err(CompileError::new(
                *offset,
                format!("Undefined macro '{name}' used in filter."),
            ));
        }
        Expression::Expanded(name, body) => {
            compile(body, plan).map_err(|error| error.in_macro(name))?
        }
        Expression::Check(check) => {
            let predicate = compile_predicate(check)?;

            plan.add_test(dedup_key(check), predicate)
        }
    })
}

fn compile_each(parts: &[Expression], plan: &mut Plan) -> Result<Vec<NodeId>, CompileError> {
    parts.iter().map(|part| compile(part, plan)).collect()
}

/// Returns the key used to share identical checks between rules. Checks with invalid UTF-8 have no
/// key, because all invalid bytes print as U+FFFD, so different checks could collide.
fn dedup_key(check: &ast::Check) -> Option<String> {
    let prefix = match &check.test {
        Test::Exists => "exists",
        Test::Compare {
            right: Right::Literal(_) | Right::List(_),
            ..
        } => "constant",
        // The prefix distinguishes the string constant `"val(fd.name)"` from the field reference
        // `val(fd.name)`.
        Test::Compare {
            right: Right::Field(_) | Right::Transformer(_),
            ..
        } => "value",
    };
    Some(format!("{prefix}: {check}")).filter(|text| !text.contains('\u{fffd}'))
}

/// Looks up a field, suggesting a similar name on failure.
fn resolve_field(name: &ast::FieldName) -> Result<FieldRef, CompileError> {
    FieldRef::find(&name.name, name.argument.as_deref())
        .map_err(|error| unknown_field(&error, name.offset))
}

pub(crate) fn unknown_field(error: &FieldError, offset: usize) -> CompileError {
    let suggestion = if let FieldError::Unknown(name) = error {
        closest(name)
    } else {
        None
    };
    let hint = suggestion.map(|name| format!("did you mean '{name}'?"));
    CompileError {
        hint,
        is_unknown_name: matches!(error, FieldError::Unknown(_) | FieldError::UnknownEvent(_)),
        ..CompileError::new(offset, error.to_string())
    }
}

/// Compiles a field or transformer used in an output.
pub(crate) fn compile_operand(operand: &Operand) -> Result<Source, CompileError> {
    compile_source(operand).map(|(source, _)| source)
}

fn compile_source(operand: &Operand) -> Result<(Source, Type), CompileError> {
    match operand {
        Operand::Field(name) => {
            let field = resolve_field(name)?;
            let kind = field.value_type().ok_or_else(|| {
                CompileError::new(
                    name.offset,
                    format!("filter error: operator not supported for type of field '{field}'"),
                )
            })?;
            let is_list = field.is_list();
            Ok((Source::Field(field), Type { kind, is_list }))
        }
        Operand::Transformer(transformer) => compile_transformer(transformer),
    }
}

/// Compiles a transformer call and returns it with its result type.
fn compile_transformer(transformer: &ast::Transformer) -> Result<(Source, Type), CompileError> {
    let function = transformer.function;
    let invalid = |reason: &str| {
        let message = format!("filter error: transformer '{}' {reason}", function.name());
        CompileError::new(transformer.offset, message)
    };

    let mut arguments = Vec::new();
    let mut types = Vec::new();
    for item in &transformer.arguments {
        let (source, argument_type) = compile_argument(item, function)?;
        arguments.push(source);
        types.push(argument_type);
    }
    let mut result =
        result_type(function, &types).ok_or_else(|| invalid("does not support these arguments"))?;

    // A selector, as in `getopt(...)[c]`, picks one item from the resulting list.
    let mut selector = None;
    if let Some(text) = &transformer.selector {
        let letter = text.parse::<char>();
        selector = Some(letter.map_err(|_| invalid("expects a single option letter in brackets"))?);
        result.is_list = false;
    }

    let source = Source::Apply(Box::new(Transform {
        function,
        arguments,
        selector,
    }));
    Ok((source, result))
}

/// Compiles one argument to `function` and returns it with its type.
fn compile_argument(
    item: &ast::Argument,
    function: Function,
) -> Result<(Source, Type), CompileError> {
    match item {
        ast::Argument::Field(name) => {
            let (source, value_type) = compile_source(&Operand::Field(name.clone()))?;
            if has_flag(&source, FieldFlags::NO_TRANSFORM) {
                let message = format!(
                    "filter error: field '{name}' does not support transformer '{}'",
                    function.name()
                );
                return Err(CompileError::new(name.offset, message));
            }
            Ok((source, value_type))
        }
        ast::Argument::Transformer(inner) => compile_transformer(inner),
        ast::Argument::Literal(literal) => {
            let value = Value::owned(literal.text().into_owned());
            Ok((Source::Constant(value), Type::TEXT))
        }
        ast::Argument::List(items) => {
            let sources = items
                .iter()
                .map(|item| compile_argument(item, function).map(|(source, _)| source))
                .collect::<Result<_, _>>()?;
            Ok((Source::List(sources), Type::TEXT_LIST))
        }
    }
}

/// Returns whether `source` is a plain field with `flag` set.
fn has_flag(source: &Source, flag: FieldFlags) -> bool {
    matches!(source, Source::Field(field) if field.field().flags.has(flag))
}

/// Returns whether the source is the plain field with this ID.
fn is_field(source: &Source, id: FieldId) -> bool {
    matches!(source, Source::Field(field) if field.id == id)
}

/// Returns the function's result type, or `None` if the argument types are invalid.
fn result_type(function: Function, arguments: &[Type]) -> Option<Type> {
    let is_bytes = |argument: &Type| matches!(argument.kind, FieldType::Text | FieldType::Bytes);
    match (function, arguments) {
        (Function::ToLower | Function::ToUpper | Function::BaseName, [only])
            if only.kind == FieldType::Text =>
        {
            Some(*only)
        }
        (Function::Base64, [only]) if is_bytes(only) => Some(*only),
        (Function::Length, [only]) if only.is_list || is_bytes(only) => Some(Type {
            kind: FieldType::Unsigned,
            is_list: false,
        }),
        (Function::Join, [Type::TEXT, items]) if items.is_list => Some(Type::TEXT),
        (Function::Concatenate, [_, _, ..])
            if arguments.iter().all(|argument| *argument == Type::TEXT) =>
        {
            Some(Type::TEXT)
        }
        (Function::GetOption, [words, Type::TEXT]) if words.is_list => Some(Type::TEXT_LIST),
        _ => None,
    }
}

/// Compiles one check, such as `proc.name in (sh, bash)`.
pub(crate) fn compile_predicate(check: &ast::Check) -> Result<Predicate, CompileError> {
    let (source, source_type) = compile_source(&check.left)?;
    if let Source::Field(field) = &source
        && field.field().flags.has(FieldFlags::OUTPUT_ONLY)
    {
        return Err(CompileError::new(
            check.offset,
            format!("filter error: field '{field}' can only be used in outputs"),
        ));
    }

    let check = match &check.test {
        Test::Exists => Check::Exists,
        Test::Compare {
            operator,
            modifier,
            right,
        } => {
            if is_field(&source, FieldId::EvtAround) && *operator != Operator::Equal {
                return Err(CompileError::new(
                    check.offset,
                    "filter error: evt.around supports only '='",
                ));
            }
            check_operator(*operator, source_type)
                .map_err(|message| CompileError::new(check.offset, message))?;
            compile_comparison(&source, source_type, *operator, *modifier, right)?
        }
    };
    Ok(Predicate { source, check })
}

/// Compiles the operator and right-hand side of a comparison whose left-hand side is `source`.
fn compile_comparison(
    source: &Source,
    source_type: Type,
    operator: Operator,
    modifier: Option<Modifier>,
    right: &Right,
) -> Result<Check, CompileError> {
    let literals = match right {
        Right::Field(name) => {
            let right = Operand::Field(name.clone());
            return compile_operand_comparison(source, source_type, operator, &right, name.offset);
        }
        Right::Transformer(transformer) => {
            let right = Operand::Transformer(transformer.clone());
            return compile_operand_comparison(
                source,
                source_type,
                operator,
                &right,
                transformer.offset,
            );
        }
        Right::Literal(literal) => std::slice::from_ref(literal),
        Right::List(items) => items.as_slice(),
    };

    if is_field(source, FieldId::EvtType) || is_field(source, FieldId::SyscallType) {
        check_event_names(operator, literals)?;
    }
    // `evt.around` evaluates to a time difference, so `=` means "within".
    let operator = if is_field(source, FieldId::EvtAround) {
        Operator::LessEqual
    } else {
        operator
    };

    // For multivalued fields, `!=` must hold for every value. Other operators need only one match.
    let all_must_match = operator == Operator::NotEqual
        && matches!(source, Source::Field(field) if is_multivalued(field));
    let quantified = |literals: &[Literal]| {
        parse_constants(source, source_type.kind, operator, literals).map(|comparison| {
            QuantifiedComparison {
                all_must_match,
                comparison,
            }
        })
    };
    match modifier {
        // With `anyof`, `oneof` or `allof`, each constant is compared separately.
        Some(modifier) => {
            let each = literals
                .iter()
                .map(|literal| quantified(std::slice::from_ref(literal)));
            Ok(Check::Each(modifier, each.collect::<Result<_, _>>()?))
        }
        // A list-valued field is compared with the whole list of constants, not item by item.
        None if source_type.is_list => {
            let items = literals
                .iter()
                .map(|literal| Value::owned(literal.text().into_owned()))
                .collect();
            Ok(Check::Values(
                operator,
                Source::Constant(Value::List(items)),
            ))
        }
        None => Ok(Check::Single(quantified(literals)?)),
    }
}

/// Compiles a comparison whose right-hand side is a field or transformer.
fn compile_operand_comparison(
    source: &Source,
    source_type: Type,
    operator: Operator,
    right: &Operand,
    offset: usize,
) -> Result<Check, CompileError> {
    let reject = |message: String| Err(CompileError::new(offset, message));
    let (right, right_type) = self::compile_source(right)?;

    // `NO_FIELD_COMPARISON` fields can only be compared with constants, regardless of which side they are on.
    if has_flag(source, FieldFlags::NO_FIELD_COMPARISON)
        || has_flag(&right, FieldFlags::NO_FIELD_COMPARISON)
    {
        return reject("filter error: this field cannot be compared with another field".to_owned());
    }
    if matches!(
        operator,
        Operator::Regex | Operator::RegexDotAll | Operator::RegexContains | Operator::PathMatch
    ) {
        return reject(format!(
            "filter error: '{}' cannot be used to compare two fields",
            operator.text()
        ));
    }
    if source_type != right_type {
        return reject("filter error: fields of different types cannot be compared".to_owned());
    }

    Ok(Check::Values(operator, right))
}

/// Returns whether the field has multiple values that must all satisfy `!=`. These are the fields
/// that cover both endpoints of a connection, the hostnames of an address and, in searches, an
/// alert's tags.
pub(crate) fn is_multivalued(field: &FieldRef) -> bool {
    let has_both_endpoints = matches!(
        field.id,
        FieldId::FdIp | FieldId::FdNet | FieldId::FdPort | FieldId::FdProto
    );
    has_both_endpoints || field.id.is_hostname() || field.id == FieldId::AlertText
}

/// Rejects unknown event type names in equality comparisons.
fn check_event_names(operator: Operator, literals: &[Literal]) -> Result<(), CompileError> {
    if !matches!(
        operator,
        Operator::Equal | Operator::NotEqual | Operator::In | Operator::Intersects
    ) {
        return Ok(());
    }
    let unknown = literals
        .iter()
        .find(|literal| EventKind::from_name(&literal.text()).is_none());
    let Some(unknown) = unknown else {
        return Ok(());
    };

    let text = unknown.text();
    let message = format!("filter error: unknown event type {text}");
    Err(CompileError {
        hint: closest_event_name(&text).map(|name| format!("did you mean '{name}'?")),
        is_unknown_name: true,
        ..CompileError::new(unknown.offset, message)
    })
}

fn closest_event_name(text: &str) -> Option<&'static str> {
    /// Minimum similarity of a suggested name.
    const SIMILARITY_MIN: f64 = 0.8;
    most_similar(text, EventKind::all().map(EventKind::name), SIMILARITY_MIN)
}

/// Fails if the type doesn't support the operator.
fn check_operator(operator: Operator, value_type: Type) -> Result<(), String> {
    use Operator::{
        BytesContain, BytesStartWith, Contains, EndsWith, Equal, In, Intersects, NotEqual,
        StartsWith,
    };

    let is_equality = matches!(operator, Equal | NotEqual | In | Intersects);

    let (allowed, type_name) = match value_type.kind {
        _ if value_type.is_list => (matches!(operator, In | Intersects), "list"),
        FieldType::Text | FieldType::Dynamic => {
            (!matches!(operator, BytesContain | BytesStartWith), "string")
        }
        FieldType::Bytes => {
            let is_byte_operator = matches!(
                operator,
                Contains | StartsWith | EndsWith | BytesContain | BytesStartWith
            );
            (is_equality || is_byte_operator, "buffer")
        }
        FieldType::Address | FieldType::Network => (is_equality, "ip address and network"),
        FieldType::Bool => (is_equality, "numeric"),
        FieldType::Signed
        | FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Double
        | FieldType::Port => (is_equality || operator.is_ordering(), "numeric"),
    };

    if !allowed {
        return Err(format!(
            "filter error: '{}' operator not supported for {type_name} filters",
            operator.text()
        ));
    }
    Ok(())
}
