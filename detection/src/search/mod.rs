//! Conditions on alerts, as used in searches and routes.
//!
//! These conditions use the same operators as rules. In addition to event fields, they can test
//! alert properties, such as `rule` and `priority`, and third-party fields. A bare word or quoted
//! string is a free-text search.

pub mod label;
pub mod matcher;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use regex::bytes::Regex;
use tiercel_alert::{Alert, FieldValue, Priority, Timestamp};

use crate::condition::ast::{
    Argument, Check, Expression, FieldName, Literal, Operand, Operator, Right, Test, Transformer,
};
use crate::condition::compile::is_multivalued;
use crate::condition::label::label_value;
use crate::condition::syntax::parser::parse_search;
use crate::condition::{CompileError, Condition, Memo, ParseError, with_deep_stack};
use crate::event::EventKind;
use crate::field::properties::{PROPERTIES, is_known, is_property};
use crate::field::{self, FieldError, FieldId, FieldRef, FieldType, Fields, Value};

/// Maximum nesting depth. Matches Falco's limit for conditions outside of rules.
const DEPTH_MAX: usize = 100;

/// Maximum condition length in bytes, so that a client can't exhaust memory.
const LENGTH_MAX: usize = 8 << 10;

/// The maximum number of per-word patterns for a multi-word search. See
/// [`SearchField::word_patterns`].
const WORDS_MAX: usize = 3;

/// The field that matches the name of any ancestor process, as in rules.
pub const ANCESTOR_NAME_FIELD: &str = "proc.aname";

/// Returns whether an output field holds the name of the parent process or another ancestor.
pub fn is_ancestor_name_field(field: &str) -> bool {
    field == "proc.pname" || field.starts_with(ANCESTOR_NAME_FIELD)
}

/// Named lists for use in conditions, as in `proc.name in (shells)`.
pub type Lists = BTreeMap<String, Vec<String>>;

/// Why a condition is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchErrorKind {
    /// The input failed to parse.
    Syntax,
    /// The field name isn't recognized.
    UnknownField,
    /// The operator or value is incompatible with the field.
    InvalidValue,
}

/// An error in a search condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SearchError {
    pub kind: SearchErrorKind,
    /// Byte offset of the error.
    pub offset: usize,
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// The field that the user probably meant.
    pub suggestion: Option<&'static str>,
}

impl From<ParseError> for SearchError {
    fn from(ParseError { offset, message }: ParseError) -> Self {
        Self {
            kind: SearchErrorKind::Syntax,
            offset,
            message,
            hint: None,
            suggestion: None,
        }
    }
}

impl From<CompileError> for SearchError {
    fn from(error: CompileError) -> Self {
        // The compiler adds this prefix to match Falco's log. It means nothing in a search.
        let message = error
            .message
            .strip_prefix("filter error: ")
            .unwrap_or(&error.message)
            .to_owned();
        Self {
            kind: SearchErrorKind::InvalidValue,
            offset: error.offset,
            message,
            hint: error.hint,
            suggestion: None,
        }
    }
}

/// A compiled alert condition. The caller supplies the values for [`SearchCondition::fields`],
/// which lets it read them from columnar storage.
#[derive(Debug, Clone)]
pub struct SearchCondition {
    text: String,
    expression: Expression,
    condition: Condition,
    fields: Vec<SearchField>,
    /// The result of [`Self::independent_parts`], cached because a search calls it repeatedly.
    parts: OnceLock<Option<Parts>>,
}

/// The operands of a condition's top-level `and` or `or`.
#[derive(Debug, Clone)]
pub enum Parts {
    /// All parts must match.
    All(Vec<SearchCondition>),
    /// At least one part must match.
    Any(Vec<SearchCondition>),
}

/// The characters that delimit field values in an alert message.
pub const WORD_SEPARATORS: [char; 4] = [' ', '=', ',', ')'];

/// A field or free-text term that a condition tests.
#[derive(Debug, Clone)]
pub struct SearchField {
    reference: FieldRef,
    name: String,
    free_text_pattern: Option<Regex>,
    word_patterns: Vec<Regex>,
}

impl SearchField {
    /// Name of the property or output field.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The type of the field's value or, for a list, of its items.
    pub fn value_type(&self) -> FieldType {
        self.reference.value_type().unwrap_or(FieldType::Text)
    }

    /// Whether conditions compare the value as a whole list rather than item by item.
    pub fn is_list(&self) -> bool {
        self.reference.is_list()
    }

    /// Whether the field is multi-valued, in which case `!=` must hold for every value.
    pub fn is_multi_valued(&self) -> bool {
        is_multivalued(&self.reference)
    }

    /// Returns the pattern for a free-text search, or `None` for a real field. When evaluating a
    /// free-text search, the caller supplies `Some` with any value if the alert contains the text,
    /// and `None` otherwise.
    pub fn free_text_pattern(&self) -> Option<&Regex> {
        self.free_text_pattern.as_ref()
    }

    /// Returns patterns for the longest words of a free-text search. Empty unless the search text
    /// contains one of the [`WORD_SEPARATORS`].
    pub fn word_patterns(&self) -> &[Regex] {
        &self.word_patterns
    }

    /// Whether the field is a label in an Alertmanager-style matcher. A label is one of
    /// [`label::COMMON`] or an output field. Unlike other fields, it can match even when it's
    /// missing.
    pub fn is_label(&self) -> bool {
        matches!(
            self.reference.id,
            FieldId::AlertLabel | FieldId::AlertLabelNumber
        )
    }

    /// Converts an alert's value to the field's type. Returns `None` if the value isn't valid for
    /// the field.
    pub fn convert<'a>(&self, value: Option<Value<'a>>) -> Option<Value<'a>> {
        if self.is_label() {
            return label_value(value, self.value_type() == FieldType::Double);
        }

        let value = value?;
        // Some versions of Falco write `<NA>` for a missing value.
        let is_missing = |value: &Value<'_>| matches!(value, Value::Text(text) if text == "<NA>");
        if is_missing(&value) {
            return None;
        }
        let value = if let Value::List(items) = value {
            Value::List(items.into_iter().filter(|item| !is_missing(item)).collect())
        } else {
            value
        };
        value
            .convert(self.value_type())
            .filter(|value| *value != Value::List(Vec::new()))
    }

    /// Extracts this field from an alert, without applying [`Self::convert`].
    fn extract<'a>(&self, alert: &'a Alert) -> Option<Value<'a>> {
        // A free-text field has a value only if the text occurs somewhere in the alert.
        if let Some(pattern) = &self.free_text_pattern {
            let properties = [alert.message(), &alert.rule, &alert.hostname];
            let mut haystacks = properties
                .into_iter()
                .chain(alert.tags.iter().map(|tag| &**tag));
            let mut values = alert
                .fields
                .iter()
                .flat_map(|(_, value)| value.to_strings());
            let is_found = haystacks.any(|property| pattern.is_match(property.as_bytes()))
                || values.any(|value| pattern.is_match(value.as_bytes()));
            return is_found.then_some(Value::Bool(true));
        }

        match self.name() {
            // This arm comes first so that a matcher label named `output` or `tactic` is read as an
            // output field.
            name if self.is_label() || label::COMMON.contains(&name) => read_label(alert, name),
            "output" => Some(Value::text(alert.message())),
            "tactic" => Some(Value::List(alert.tactics().map(Value::text).collect())),
            ANCESTOR_NAME_FIELD => {
                let fields = alert
                    .fields
                    .iter()
                    .filter(|(name, _)| is_ancestor_name_field(name));
                Some(Value::List(
                    fields
                        .filter_map(|(_, value)| output_field_value(value))
                        .collect(),
                ))
            }
            // The other properties, such as `outcome`, are not stored in the alert itself.
            name if is_property(name) => None,
            name => read_label(alert, name),
        }
    }
}

/// Returns the value of a [`label::COMMON`] label or an output field. Priorities are returned as
/// numbers.
pub(crate) fn read_label<'a>(alert: &'a Alert, name: &str) -> Option<Value<'a>> {
    Some(match name {
        "rule" => Value::text(&alert.rule),
        "priority" => Value::Unsigned(alert.priority.number().into()),
        "source" => Value::text(&alert.source),
        "hostname" => Value::text(&alert.hostname),
        "tags" => Value::List(alert.tags.iter().map(|tag| Value::text(tag)).collect()),
        name => return output_field_value(alert.field(name)?),
    })
}

impl fmt::Display for SearchCondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl SearchCondition {
    /// Compiles a condition without lists.
    pub fn parse(text: &str) -> Result<Self, SearchError> {
        Self::with_lists(text, &Lists::new())
    }

    /// Compiles user input, falling back to a free-text search for each word if the input doesn't
    /// look like a condition.
    pub fn parse_or_free_text(text: &str) -> Result<Self, SearchError> {
        Self::parse(text).or_else(|error| {
            if error.kind == SearchErrorKind::UnknownField || !looks_like_free_text(text) {
                return Err(error);
            }
            let quoted: Vec<_> = text.split_whitespace().map(quote).collect();
            Self::parse(&quoted.join(" and "))
        })
    }

    /// Compiles a condition that may refer to `lists` by name.
    pub fn with_lists(text: &str, lists: &Lists) -> Result<Self, SearchError> {
        if text.len() > LENGTH_MAX {
            let message = format!(
                "condition is too long: {} bytes exceeds the limit of {LENGTH_MAX}",
                text.len()
            );
            return Err(ParseError {
                offset: text.floor_char_boundary(LENGTH_MAX),
                message,
            }
            .into());
        }
        with_deep_stack(|| {
            let mut expression = parse_search(text, DEPTH_MAX)?;
            expand_lists(&mut expression, lists);
            resolve(&mut expression)?;
            Self::from_expression(text.trim(), expression)
        })
    }

    pub(crate) fn from_expression(text: &str, expression: Expression) -> Result<Self, SearchError> {
        let condition = Condition::from_expression(&expression)?;
        let fields = condition
            .fields()
            .into_iter()
            .map(search_field)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            text: text.to_owned(),
            expression,
            condition,
            fields,
            parts: OnceLock::new(),
        })
    }

    /// Returns the conditions that must all match for this one to match.
    pub fn conjuncts(&self) -> Vec<Self> {
        let Expression::And(parts) = &self.expression else {
            return vec![self.clone()];
        };
        self.compile_parts(parts)
            .unwrap_or_else(|| vec![self.clone()])
    }

    /// Returns the operands of the top-level `and` or `or` if they have no fields in common.
    pub fn independent_parts(&self) -> Option<&Parts> {
        self.parts.get_or_init(|| self.split()).as_ref()
    }

    fn split(&self) -> Option<Parts> {
        if self.fields.len() < 2 {
            return None;
        }
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other variants can't be split"
        )]
        let (parts, combine): (_, fn(Vec<Self>) -> Parts) = match &self.expression {
            Expression::And(parts) => (parts, Parts::All),
            Expression::Or(parts) => (parts, Parts::Any),
            _ => return None,
        };
        let parts = self.compile_parts(parts)?;
        let field_count: usize = parts.iter().map(|part| part.fields.len()).sum();
        (field_count == self.fields.len()).then(|| combine(parts))
    }

    fn compile_parts(&self, parts: &[Expression]) -> Option<Vec<Self>> {
        with_deep_stack(|| {
            parts
                .iter()
                .map(|part| Self::from_expression(&self.text, part.clone()).ok())
                .collect()
        })
    }

    /// The syntax tree, with lists expanded. Use [`Self::field`] to look up its fields.
    pub fn expression(&self) -> &Expression {
        &self.expression
    }

    /// Looks up a field that appears in [`Self::expression`].
    pub fn field(&self, name: &FieldName) -> Option<&SearchField> {
        let reference = FieldRef::find(&name.name, name.argument.as_deref()).ok()?;
        self.fields
            .iter()
            .find(|field| field.reference == reference)
    }

    /// The fields that the condition tests.
    pub fn fields(&self) -> &[SearchField] {
        &self.fields
    }

    /// Returns whether an alert matches. Properties that are assigned later, such as the outcome,
    /// are treated as missing.
    pub fn matches_alert(&self, alert: &Alert) -> bool {
        let values: Vec<_> = self
            .fields
            .iter()
            .map(|field| field.convert(field.extract(alert)))
            .collect();
        self.matches(1, |_, field| values[field].as_ref()) == [true]
    }

    /// Evaluates the condition for a batch of alerts. `value(alert_index, field_index)` must return
    /// the alert's converted value for one of [`Self::fields`]. As in rules, any comparison with a
    /// missing value is false.
    pub fn matches<'v>(
        &self,
        alert_count: usize,
        value: impl Fn(usize, usize) -> Option<&'v Value<'v>>,
    ) -> Vec<bool> {
        let mut memo = Memo::default();
        let Condition { program, root, .. } = &self.condition;
        (0..alert_count)
            .map(|alert| {
                memo.begin(program);
                let values = Values {
                    fields: &self.fields,
                    value: &|field| value(alert, field),
                };
                program.holds(*root, &values, &mut memo)
            })
            .collect()
    }
}

/// Returns whether `text` looks like free text rather than a malformed condition: it has no
/// operators or keywords and doesn't start with a field.
fn looks_like_free_text(text: &str) -> bool {
    let Some(first) = text.split_whitespace().next() else {
        return false;
    };
    let starts_with_field = is_known(first.split('[').next().unwrap_or(first));
    let has_syntax = text.split_whitespace().any(|word| {
        word.contains(['=', '<', '>', '"', '(']) || ["and", "or", "not"].contains(&word)
    });
    !starts_with_field && !has_syntax
}

/// Describes a field in a compiled condition so that the caller can supply its values.
fn search_field(reference: FieldRef) -> Result<SearchField, SearchError> {
    // The `Alert*` fields are internal. Their argument is what the user typed: free text, or the
    // name of a property, label or third-party field.
    let name = match (&reference.id, &reference.argument) {
        (
            FieldId::AlertContains
            | FieldId::AlertLabel
            | FieldId::AlertLabelNumber
            | FieldId::AlertNumber
            | FieldId::AlertText,
            field::Argument::Key(name),
        ) => name.to_string(),
        _ => reference.to_string(),
    };

    // For a free-text search, `name` is the search text. If it has multiple words, the longest ones
    // also get their own patterns.
    let is_free_text = reference.id == FieldId::AlertContains;
    let text = is_free_text.then_some(&*name);
    let mut words: Vec<_> = text
        .iter()
        .flat_map(|text| text.split(WORD_SEPARATORS))
        .filter(|word| *word != name)
        .collect();
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    let word_patterns = words
        .into_iter()
        .take(WORDS_MAX)
        .map(text_pattern)
        .collect::<Result<_, _>>()?;

    Ok(SearchField {
        free_text_pattern: text.map(text_pattern).transpose()?,
        word_patterns,
        reference,
        name,
    })
}

/// Returns a case-insensitive pattern for a literal string.
fn text_pattern(text: &str) -> Result<Regex, ParseError> {
    Regex::new(&format!("(?i){}", regex::escape(text))).map_err(|error| ParseError {
        offset: 0,
        message: error.to_string(),
    })
}

/// Adapts one alert's values to the [`Fields`] trait that compiled conditions read from.
struct Values<'f, 'v> {
    fields: &'f [SearchField],
    value: &'f dyn Fn(usize) -> Option<&'v Value<'v>>,
}

impl<'v> Values<'_, 'v> {
    fn get(&self, field: &FieldRef) -> Option<&'v Value<'v>> {
        let index = self
            .fields
            .iter()
            .position(|candidate| candidate.reference == *field)?;
        (self.value)(index)
    }
}

impl Fields for Values<'_, '_> {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        let value = self.get(field)?;
        if let Value::List(items) = value
            && !field.is_list()
        {
            return items.first().cloned();
        }
        Some(value.clone())
    }

    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool {
        match self.get(field) {
            Some(Value::List(items)) if !field.is_list() => items.iter().any(test),
            value => value.is_some_and(test),
        }
    }

    fn kind(&self) -> Option<EventKind> {
        None
    }

    fn time(&self) -> Timestamp {
        Timestamp::default()
    }
}

/// Quotes `text` as a string literal for use in a condition.
pub fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            // Use hex escapes, because Falco can't parse a string that ends with `\\`.
            '"' | '\\' => quoted.push_str(&format!("\\x{:02x}", u32::from(character))),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

fn output_field_value(value: &FieldValue) -> Option<Value<'_>> {
    Some(match value {
        FieldValue::Missing => return None,
        FieldValue::Text(text) => Value::text(text),
        FieldValue::Bool(value) => Value::Bool(*value),
        FieldValue::Signed(value) => Value::Signed(*value),
        FieldValue::Unsigned(value) => Value::Unsigned(*value),
        FieldValue::Float(value) => Value::Float(*value),
        FieldValue::List(items) => {
            Value::List(items.iter().filter_map(output_field_value).collect())
        }
    })
}

/// Replaces list names with their items.
fn expand_lists(expression: &mut Expression, lists: &Lists) {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => {
            parts.iter_mut().for_each(|part| expand_lists(part, lists))
        }
        Expression::Not(part) => expand_lists(part, lists),
        Expression::Macro(..) | Expression::Expanded(..) => {}
        Expression::Check(check) => {
            if let Test::Compare {
                right: Right::List(items),
                ..
            } = &mut check.test
            {
                for item in std::mem::take(items) {
                    match lists.get(&*item.text()) {
                        Some(list) => items.extend(list.iter().map(|text| Literal {
                            bytes: text.as_bytes().into(),
                            ..item
                        })),
                        None => items.push(item),
                    }
                }
            }
        }
    }
}

/// Rewrites names that only exist for alerts, such as `rule`, as internal `Alert*` fields so that
/// the rule compiler accepts the condition.
fn resolve(expression: &mut Expression) -> Result<(), SearchError> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts.iter_mut().try_for_each(resolve),
        Expression::Not(part) => resolve(part),
        Expression::Check(check) => resolve_check(check),
        // The search parser never produces macros.
        Expression::Macro(..) | Expression::Expanded(..) => Ok(()),
    }
}

/// Rewrites one comparison for the rule compiler. Properties such as `rule` become internal fields,
/// priority names become numbers, and regular expressions are made to match across line breaks.
fn resolve_check(check: &mut Check) -> Result<(), SearchError> {
    let is_priority = matches!(&check.left, Operand::Field(name) if name.name == "priority");
    let as_number = matches!(&check.test, Test::Compare { operator, .. } if operator.is_ordering());
    match &mut check.left {
        Operand::Field(name) => resolve_field(name, as_number)?,
        Operand::Transformer(transformer) => resolve_arguments(transformer)?,
    }

    let Test::Compare {
        operator, right, ..
    } = &mut check.test
    else {
        return Ok(());
    };
    if *operator == Operator::Regex {
        *operator = Operator::RegexDotAll;
    }
    match right {
        Right::Literal(priority) if is_priority => resolve_priority(priority),
        Right::List(priorities) if is_priority => {
            priorities.iter_mut().try_for_each(resolve_priority)
        }
        Right::Literal(_) | Right::List(_) => Ok(()),
        Right::Field(name) => resolve_field(name, as_number),
        Right::Transformer(transformer) => resolve_arguments(transformer),
    }
}

fn resolve_arguments(transformer: &mut Transformer) -> Result<(), SearchError> {
    fn resolve_argument(argument: &mut Argument) -> Result<(), SearchError> {
        match argument {
            Argument::Field(name) => resolve_field(name, false),
            Argument::Transformer(transformer) => resolve_arguments(transformer),
            Argument::List(items) => items.iter_mut().try_for_each(resolve_argument),
            Argument::Literal(_) => Ok(()),
        }
    }
    transformer
        .arguments
        .iter_mut()
        .try_for_each(resolve_argument)
}

/// Replaces an alert property or third-party field with an internal field that takes the original
/// name as its argument. The internal field is `AlertNumber` if the name is `priority` or if
/// `as_number` is set (for comparisons such as `<` and `>`), and `AlertText` otherwise. Event
/// fields are left unchanged.
fn resolve_field(field: &mut FieldName, as_number: bool) -> Result<(), SearchError> {
    let error = match FieldRef::find(&field.name, field.argument.as_deref()) {
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    let name = match &field.argument {
        Some(argument) => format!("{}[{argument}]", field.name),
        None => field.name.clone(),
    };

    // Accept an unknown name as a third-party field only if it contains a dot and doesn't look like
    // a typo for a known label.
    if !is_property(&name) {
        let FieldError::Unknown(_) = error else {
            return Err(CompileError::new(field.offset, error.to_string()).into());
        };
        if !name.contains('.') || label::hint(&name).is_some() {
            return Err(unknown_field(field.offset, &name));
        }
    }

    // Priorities are always compared numerically.
    let internal = if as_number || name == "priority" {
        FieldId::AlertNumber
    } else {
        FieldId::AlertText
    };
    field.name = internal.field().name.to_owned();
    field.argument = Some(name);
    Ok(())
}

fn unknown_field(offset: usize, name: &str) -> SearchError {
    const EDIT_DISTANCE_MAX: usize = 2;
    let property = PROPERTIES.iter().find(|property| {
        name.len() > 2 * EDIT_DISTANCE_MAX
            && strsim::osa_distance(property.name, name) <= EDIT_DISTANCE_MAX
    });
    let suggestion = property
        .map(|property| property.name)
        .or_else(|| label::suggest(name));
    let hint = match suggestion {
        Some(name) => format!("did you mean {name}?"),
        None => format!("to search for it as text, use {}", quote(name)),
    };

    let kind = SearchErrorKind::UnknownField;
    let message = format!("unknown field {name}");
    SearchError {
        kind,
        offset,
        message,
        hint: Some(hint),
        suggestion,
    }
}

/// Replaces a priority name with its number.
fn resolve_priority(literal: &mut Literal) -> Result<(), SearchError> {
    let name: Cow<'_, str> = literal.text();
    let Some(priority) = Priority::from_name(&name) else {
        let names = Priority::ALL
            .map(|priority| priority.name().to_lowercase())
            .join(", ");
        let error = CompileError::new(literal.offset, format!("unknown priority {name}"));
        return Err(CompileError {
            hint: Some(format!("expected one of {names}")),
            ..error
        }
        .into());
    };
    literal.bytes = priority.number().to_string().as_bytes().into();
    Ok(())
}
