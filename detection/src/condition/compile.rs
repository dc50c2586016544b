//! Compiles a syntax tree to a plan: finds fields, checks types and parses constants.

use super::CompileError;
use super::constant::constants;
use super::plan::{NodeId, Plan};
use super::predicate::{Check, Predicate, Quantified};
use super::syntax::ast::{
    self, Expression, Function, Literal, Modifier, Operand, Operator, Right, Test,
};
use super::transform::{Source, Transform};
use crate::event::EventKind;
use crate::field::{FieldError, FieldFlags, FieldId, FieldRef, FieldType, Value, closest};

/// Type of a value. For lists, `kind` is the type of the items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Type {
    kind: FieldType,
    list: bool,
}

impl Type {
    const TEXT: Self = Self {
        kind: FieldType::Text,
        list: false,
    };
    const TEXT_LIST: Self = Self {
        kind: FieldType::Text,
        list: true,
    };
}

/// Adds a condition to the plan, which is the graph of the conditions of all rules, and returns its
/// node. Macros must already be expanded, so a remaining name of a macro is an error.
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
            compile(body, plan).map_err(|error| error.inside(name))?
        }
        Expression::Check(check) => {
            let predicate = predicate(check)?;

            // Tests with the same identity, which is their text, are shared between rules.
            plan.add_test(identity(check), predicate)
        }
    })
}

fn compile_each(parts: &[Expression], plan: &mut Plan) -> Result<Vec<NodeId>, CompileError> {
    parts.iter().map(|part| compile(part, plan)).collect()
}

/// Returns a text that identifies the test, so that equal tests are evaluated once. Tests with
/// invalid UTF-8 have no identity, because all such bytes are printed as U+FFFD.
fn identity(check: &ast::Check) -> Option<String> {
    let side = match &check.test {
        Test::Exists => "exists",
        Test::Compare {
            right: Right::Literal(_) | Right::List(_),
            ..
        } => "constant",
        // Distinguishes the constant "val(fd.name)" from the field.
        Test::Compare {
            right: Right::Field(_) | Right::Transformer(_),
            ..
        } => "value",
    };
    Some(format!("{side}: {check}")).filter(|text| !text.contains('\u{fffd}'))
}

/// Finds a field; the error contains a suggestion.
fn field(name: &ast::FieldName) -> Result<FieldRef, CompileError> {
    FieldRef::find(&name.name, name.argument.as_deref())
        .map_err(|error| unknown_field(&error, name.offset))
}

pub(crate) fn unknown_field(error: &FieldError, offset: usize) -> CompileError {
    let unknown = if let FieldError::Unknown(name) = error {
        closest(name)
    } else {
        None
    };
    let hint = unknown.map(|name| format!("did you mean '{name}'?"));
    CompileError {
        hint,
        ..CompileError::new(offset, error.to_string())
    }
}

/// Compiles a field or transformer of an output.
pub(crate) fn source_of(operand: &Operand) -> Result<Source, CompileError> {
    source(operand).map(|(source, _)| source)
}

fn source(operand: &Operand) -> Result<(Source, Type), CompileError> {
    match operand {
        Operand::Field(name) => {
            let field = field(name)?;
            let kind = field.value_type().ok_or_else(|| {
                CompileError::new(
                    name.offset,
                    format!("filter error: operator not supported for type of field '{field}'"),
                )
            })?;
            let list = field.is_list();
            Ok((Source::Field(field), Type { kind, list }))
        }
        Operand::Transformer(transformer) => transform(transformer),
    }
}

/// Compiles a call of a transformer, and returns it with the type of its result.
fn transform(transformer: &ast::Transformer) -> Result<(Source, Type), CompileError> {
    let function = transformer.function;
    let wrong = |what: &str| {
        let message = format!("filter error: transformer '{}' {what}", function.name());
        CompileError::new(transformer.offset, message)
    };

    let mut arguments = Vec::new();
    let mut types = Vec::new();
    for item in &transformer.arguments {
        let (source, kind) = argument(item, function)?;
        arguments.push(source);
        types.push(kind);
    }
    let mut result =
        result_type(function, &types).ok_or_else(|| wrong("does not support these arguments"))?;

    // A selector, as in `getopt(...)[c]`, picks one item from the resulting list.
    let mut selector = None;
    if let Some(text) = &transformer.selector {
        let letter = text.parse::<char>();
        selector = Some(letter.map_err(|_| wrong("needs one option letter in brackets"))?);
        result.list = false;
    }

    let source = Source::Apply(Box::new(Transform {
        function,
        arguments,
        selector,
    }));
    Ok((source, result))
}

/// Compiles one argument of a call of `function`, and returns it with its type.
fn argument(item: &ast::Argument, function: Function) -> Result<(Source, Type), CompileError> {
    match item {
        ast::Argument::Field(name) => {
            let (source, kind) = source(&Operand::Field(name.clone()))?;
            if has_flag(&source, FieldFlags::NO_TRANSFORM) {
                let text = format!(
                    "filter error: field '{name}' does not support transformer '{}'",
                    function.name()
                );
                return Err(CompileError::new(name.offset, text));
            }
            Ok((source, kind))
        }
        ast::Argument::Transformer(inner) => transform(inner),
        ast::Argument::Literal(literal) => {
            let value = Value::owned(literal.text().into_owned());
            Ok((Source::Constant(value), Type::TEXT))
        }
        ast::Argument::List(items) => {
            let sources = items
                .iter()
                .map(|item| argument(item, function).map(|(source, _)| source))
                .collect::<Result<_, _>>()?;
            Ok((Source::List(sources), Type::TEXT_LIST))
        }
    }
}

/// Returns whether the source is a plain field that has this flag.
fn has_flag(source: &Source, flag: FieldFlags) -> bool {
    matches!(source, Source::Field(field) if field.field().flags.has(flag))
}

/// Returns whether the source is the plain field with this ID.
fn is_field(source: &Source, id: FieldId) -> bool {
    matches!(source, Source::Field(field) if field.id == id)
}

/// Returns the type of a function's result, or `None` if the function rejects these arguments.
fn result_type(function: Function, arguments: &[Type]) -> Option<Type> {
    let is_bytes = |argument: &Type| matches!(argument.kind, FieldType::Text | FieldType::Bytes);
    match (function, arguments) {
        (Function::ToLower | Function::ToUpper | Function::BaseName, [only])
            if only.kind == FieldType::Text =>
        {
            Some(*only)
        }
        (Function::Base64, [only]) if is_bytes(only) => Some(*only),
        (Function::Length, [only]) if only.list || is_bytes(only) => Some(Type {
            kind: FieldType::Unsigned,
            list: false,
        }),
        (Function::Join, [Type::TEXT, items]) if items.list => Some(Type::TEXT),
        (Function::Concatenate, [_, _, ..])
            if arguments.iter().all(|argument| *argument == Type::TEXT) =>
        {
            Some(Type::TEXT)
        }
        (Function::GetOption, [words, Type::TEXT]) if words.list => Some(Type::TEXT_LIST),
        _ => None,
    }
}

/// Compiles one test, such as `proc.name in (sh, bash)`.
pub(crate) fn predicate(check: &ast::Check) -> Result<Predicate, CompileError> {
    let (source, kind) = source(&check.left)?;
    if let Source::Field(field) = &source
        && field.field().flags.has(FieldFlags::PRINT_ONLY)
    {
        return Err(CompileError::new(
            check.offset,
            format!("filter error: field '{field}' is only usable in outputs"),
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
            supported(*operator, kind)
                .map_err(|message| CompileError::new(check.offset, message))?;
            comparison(&source, kind, *operator, *modifier, right)?
        }
    };
    Ok(Predicate { source, check })
}

/// Compiles the operator and the right side of a test whose left side is `source`.
fn comparison(
    source: &Source,
    kind: Type,
    operator: Operator,
    modifier: Option<Modifier>,
    right: &Right,
) -> Result<Check, CompileError> {
    let literals = match right {
        Right::Field(name) => {
            let right = Operand::Field(name.clone());
            return comparison_with_operand(source, kind, operator, &right, name.offset);
        }
        Right::Transformer(transformer) => {
            let right = Operand::Transformer(transformer.clone());
            return comparison_with_operand(source, kind, operator, &right, transformer.offset);
        }
        Right::Literal(literal) => std::slice::from_ref(literal),
        Right::List(items) => items.as_slice(),
    };

    if is_field(source, FieldId::EvtType) || is_field(source, FieldId::SyscallType) {
        check_event_names(operator, literals)?;
    }
    // The value of `evt.around` is a distance in time, and `=` means "at most this far".
    let operator = if is_field(source, FieldId::EvtAround) {
        Operator::LessEqual
    } else {
        operator
    };

    // For a field with several values, `!=` must hold for every value. For the other operators one
    // value is enough.
    let every = operator == Operator::NotEqual
        && matches!(source, Source::Field(field) if has_several_values(field));
    let quantified = |literals: &[Literal]| {
        constants(source, kind.kind, operator, literals)
            .map(|comparison| Quantified { every, comparison })
    };
    match modifier {
        // With `anyof`, `oneof` or `allof`, each constant is compared on its own.
        Some(modifier) => {
            let each = literals
                .iter()
                .map(|literal| quantified(std::slice::from_ref(literal)));
            Ok(Check::Each(modifier, each.collect::<Result<_, _>>()?))
        }
        // A value that is itself a list is compared as a whole with the list of constants.
        None if kind.list => {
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

/// Compiles a comparison whose right side is a field or a transformer instead of constants.
fn comparison_with_operand(
    source: &Source,
    kind: Type,
    operator: Operator,
    right: &Operand,
    offset: usize,
) -> Result<Check, CompileError> {
    let reject = |message: String| Err(CompileError::new(offset, message));
    let (right, right_kind) = self::source(right)?;

    // `NO_RIGHT` marks a field that can be compared only with constants, on whichever side it is.
    if has_flag(source, FieldFlags::NO_RIGHT) || has_flag(&right, FieldFlags::NO_RIGHT) {
        return reject("filter error: this field cannot be compared with another field".to_owned());
    }
    if matches!(
        operator,
        Operator::Regex
            | Operator::RegexAcrossLines
            | Operator::RegexContains
            | Operator::PathMatch
    ) {
        return reject(format!(
            "filter error: '{}' does not compare with another field",
            operator.text()
        ));
    }
    if kind != right_kind {
        return reject("filter error: fields of different types cannot be compared".to_owned());
    }

    Ok(Check::Values(operator, right))
}

/// Returns whether the field has several values and `!=` must be true for each of them. Such values
/// are both ends of a connection, all names of an address or, in searches, the tags of an alert.
pub(crate) fn has_several_values(field: &FieldRef) -> bool {
    let ends = matches!(
        field.id,
        FieldId::FdIp | FieldId::FdNet | FieldId::FdPort | FieldId::FdProto
    );
    ends || field.id.is_host_name() || field.id == FieldId::AlertText
}

/// Fails if the event type is compared for equality with a name that is not an event type.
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
        hint: nearest_event(&text).map(|name| format!("did you mean '{name}'?")),
        ..CompileError::new(unknown.offset, message)
    })
}

fn nearest_event(text: &str) -> Option<&'static str> {
    /// Minimum similarity of a suggested name.
    const SIMILARITY_MIN: f64 = 0.8;
    let similar =
        EventKind::all().map(|kind| (strsim::jaro_winkler(text, kind.name()), kind.name()));
    similar
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, name)| name)
}

/// Returns an error if the operator cannot be used for the type.
fn supported(operator: Operator, kind: Type) -> Result<(), String> {
    use Operator::{
        BytesContain, BytesStartWith, Contains, EndsWith, Equal, In, Intersects, NotEqual,
        StartsWith,
    };

    let equality = matches!(operator, Equal | NotEqual | In | Intersects);

    // `family` is only the word for the type in the error message.
    let (allowed, family) = match kind.kind {
        _ if kind.list => (matches!(operator, In | Intersects), "list"),
        FieldType::Text | FieldType::Dynamic => {
            (!matches!(operator, BytesContain | BytesStartWith), "string")
        }
        FieldType::Bytes => {
            let bytes = matches!(
                operator,
                Contains | StartsWith | EndsWith | BytesContain | BytesStartWith
            );
            (equality || bytes, "buffer")
        }
        FieldType::Address | FieldType::Network => (equality, "ip address and network"),
        FieldType::Bool => (equality, "numeric"),
        FieldType::Signed
        | FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Double
        | FieldType::Port => (equality || operator.orders(), "numeric"),
    };

    if !allowed {
        return Err(format!(
            "filter error: '{}' operator not supported for {family} filters",
            operator.text()
        ));
    }
    Ok(())
}
