//! Conditions over alerts, for searches and routes.
//!
//! These conditions have the operators of rules. In addition to the fields of events, they can use
//! the properties of alerts and the fields of other programs. A word or a quoted string without a
//! field is text that the alert must contain.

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
use crate::condition::compile::has_several_values;
use crate::condition::label::label_value;
use crate::condition::syntax::parser::parse_search;
use crate::condition::{CompileError, Condition, Memo, ParseError, with_deep_stack};
use crate::event::EventKind;
use crate::field::properties::{PROPERTIES, is_known, is_property};
use crate::field::{self, FieldError, FieldId, FieldRef, FieldType, Fields, Value};

/// Maximum nesting depth, as in Falco for conditions outside of rules.
const DEPTH_MAX: usize = 100;

/// Limit for the length of a condition in bytes, so that a client cannot exhaust memory.
const LENGTH_MAX: usize = 8 << 10;

/// A search for a text of several words also gets a pattern for each of its longest words, up to
/// this many; see [`SearchField::words`].
const WORDS_MAX: usize = 3;

/// The field with which a search tests the names of all ancestors of a process, as a rule does.
pub const ANCESTORS: &str = "proc.aname";

/// Returns whether an output field of an alert holds the name of the parent process or of an
/// earlier ancestor.
pub fn names_ancestor(field: &str) -> bool {
    field == "proc.pname" || field.starts_with(ANCESTORS)
}

/// Lists by name, which conditions use as `proc.name in (shells)`.
pub type Lists = BTreeMap<String, Vec<String>>;

/// Why a condition is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchErrorKind {
    /// The text is not a condition.
    Syntax,
    /// No alert has the field.
    UnknownField,
    /// The operator or the value does not fit the field.
    InvalidValue,
}

/// A condition is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SearchError {
    pub kind: SearchErrorKind,
    /// Byte offset of the error.
    pub offset: usize,
    pub message: String,
    /// A suggestion.
    pub hint: Option<String>,
    /// The field that was probably meant.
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

/// A condition over alerts. The caller provides the values of [`SearchCondition::fields`], so it
/// can read them from columns.
#[derive(Debug, Clone)]
pub struct SearchCondition {
    text: String,
    expression: Expression,
    condition: Condition,
    fields: Vec<SearchField>,
    /// The cached result of [`Self::independent_parts`], which a search needs for each block of
    /// alerts.
    parts: OnceLock<Option<Parts>>,
}

/// The parts of a condition.
#[derive(Debug, Clone)]
pub enum Parts {
    /// All parts must match.
    All(Vec<SearchCondition>),
    /// At least one part must match.
    Any(Vec<SearchCondition>),
}

/// The characters that surround the values of fields in the message of an alert.
pub const WORD_SEPARATORS: [char; 4] = [' ', '=', ',', ')'];

/// A value that a condition tests.
#[derive(Debug, Clone)]
pub struct SearchField {
    reference: FieldRef,
    name: String,
    text: Option<Regex>,
    words: Vec<Regex>,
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

    /// Whether conditions compare the field's value as a whole list, and not item by item.
    pub fn is_list(&self) -> bool {
        self.reference.is_list()
    }

    /// Whether the field has several values, so that `!=` must be true for each of them.
    pub fn has_several_values(&self) -> bool {
        has_several_values(&self.reference)
    }

    /// Returns the pattern of a free-text search, or `None` for a real field. For a free-text
    /// search, the caller must provide some value if the alert contains the text, and no value
    /// otherwise.
    pub fn text(&self) -> Option<&Regex> {
        self.text.as_ref()
    }

    /// Returns patterns for the longest words of the searched [`Self::text`]. The result is empty
    /// unless that text contains one of [`WORD_SEPARATORS`].
    pub fn words(&self) -> &[Regex] {
        &self.words
    }

    /// Whether the field is the label of a matcher. A label is one of [`label::COMMON`] or an
    /// output field. Unlike other fields, a missing label can match.
    pub fn is_label(&self) -> bool {
        matches!(
            self.reference.id,
            FieldId::AlertLabel | FieldId::AlertLabelNumber
        )
    }

    /// Converts a value of an alert to the type of the field; `None` if the field cannot have this
    /// value.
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

    /// Returns the value that an alert has for this field of a search, before [`Self::convert`]
    /// gives it the type of the field.
    fn value_of<'a>(&self, alert: &'a Alert) -> Option<Value<'a>> {
        // `self.text` is the pattern of a search for free text. Such a field has a value only if
        // the text occurs somewhere in the alert.
        if let Some(text) = &self.text {
            let properties = [alert.message(), &alert.rule, &alert.hostname];
            let mut texts = properties
                .into_iter()
                .chain(alert.tags.iter().map(|tag| &**tag));
            let mut values = alert.fields.iter().flat_map(|(_, value)| value.texts());
            let is_found = texts.any(|property| text.is_match(property.as_bytes()))
                || values.any(|value| text.is_match(value.as_bytes()));
            return is_found.then_some(Value::Bool(true));
        }

        match self.name() {
            // `label_of` reads a property of every alert, such as `rule`, or else an output field.
            // The labels of matchers go there even if they are named `output` or `tactic`.
            name if self.is_label() || label::COMMON.contains(&name) => label_of(alert, name),
            "output" => Some(Value::text(alert.message())),
            "tactic" => Some(Value::List(alert.tactics().map(Value::text).collect())),
            ANCESTORS => {
                let fields = alert.fields.iter().filter(|(name, _)| names_ancestor(name));
                Some(Value::List(
                    fields
                        .filter_map(|(_, value)| output_field(value))
                        .collect(),
                ))
            }
            // The other properties, such as `outcome`, are not stored in the alert itself.
            name if is_property(name) => None,
            name => label_of(alert, name),
        }
    }
}

/// Returns one of [`label::COMMON`], or an output field. A priority is its number.
pub(crate) fn label_of<'a>(alert: &'a Alert, name: &str) -> Option<Value<'a>> {
    Some(match name {
        "rule" => Value::text(&alert.rule),
        "priority" => Value::Unsigned(alert.priority.number().into()),
        "source" => Value::text(&alert.source),
        "hostname" => Value::text(&alert.hostname),
        "tags" => Value::List(alert.tags.iter().map(|tag| Value::text(tag)).collect()),
        name => return output_field(alert.field(name)?),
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

    /// Compiles what a person has typed. Words that do not look like a condition are texts that an
    /// alert must contain.
    pub fn parse_or_words(text: &str) -> Result<Self, SearchError> {
        Self::parse(text).or_else(|error| {
            if error.kind == SearchErrorKind::UnknownField || !is_plain_words(text) {
                return Err(error);
            }
            let quoted: Vec<_> = text.split_whitespace().map(quote).collect();
            Self::parse(&quoted.join(" and "))
        })
    }

    /// Compiles a condition.
    pub fn with_lists(text: &str, lists: &Lists) -> Result<Self, SearchError> {
        if text.len() > LENGTH_MAX {
            let message = format!(
                "the condition has {} bytes, expected at most {LENGTH_MAX}",
                text.len()
            );
            return Err(ParseError {
                offset: LENGTH_MAX,
                message,
            }
            .into());
        }
        with_deep_stack(|| {
            let mut expression = parse_search(text, DEPTH_MAX)?;
            insert_lists(&mut expression, lists);
            resolve(&mut expression)?;
            Self::of(text.trim(), expression)
        })
    }

    pub(crate) fn of(text: &str, expression: Expression) -> Result<Self, SearchError> {
        let condition = Condition::of(&expression)?;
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

    /// Returns the parts of this condition if they have no fields in common.
    pub fn independent_parts(&self) -> Option<&Parts> {
        self.parts.get_or_init(|| self.split()).as_ref()
    }

    fn split(&self) -> Option<Parts> {
        if self.fields.len() < 2 {
            return None;
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no parts")]
        let (parts, combine): (_, fn(Vec<Self>) -> Parts) = match &self.expression {
            Expression::And(parts) => (parts, Parts::All),
            Expression::Or(parts) => (parts, Parts::Any),
            _ => return None,
        };
        let parts = self.compile_parts(parts)?;
        let fields: usize = parts.iter().map(|part| part.fields.len()).sum();
        (fields == self.fields.len()).then(|| combine(parts))
    }

    fn compile_parts(&self, parts: &[Expression]) -> Option<Vec<Self>> {
        with_deep_stack(|| {
            parts
                .iter()
                .map(|part| Self::of(&self.text, part.clone()).ok())
                .collect()
        })
    }

    /// The syntax tree, with the items of lists. [`Self::field`] returns its fields.
    pub fn expression(&self) -> &Expression {
        &self.expression
    }

    /// Returns a field of [`Self::expression`].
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

    /// Returns whether an alert matches. The properties that an alert gets only later, such as its
    /// outcome, count as missing.
    pub fn holds(&self, alert: &Alert) -> bool {
        let values: Vec<_> = self
            .fields
            .iter()
            .map(|field| field.convert(field.value_of(alert)))
            .collect();
        self.matches(1, |_, field| values[field].as_ref()) == [true]
    }

    /// Tests a number of alerts, and returns for each whether it matches. `value(alert, field)`
    /// returns the converted value that an alert has for one of [`Self::fields`]; both arguments
    /// are indexes. As in rules, every comparison with a missing value is false.
    pub fn matches<'v>(
        &self,
        alerts: usize,
        value: impl Fn(usize, usize) -> Option<&'v Value<'v>>,
    ) -> Vec<bool> {
        let mut memo = Memo::default();
        let Condition { program, root, .. } = &self.condition;
        (0..alerts)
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

/// Returns whether a text consists of words that do not look like an attempt at a condition: it
/// has no operators or keywords, and does not begin with a field.
fn is_plain_words(text: &str) -> bool {
    let Some(first) = text.split_whitespace().next() else {
        return false;
    };
    let begins_with_field = is_known(first.split('[').next().unwrap_or(first));
    let has_syntax = text.split_whitespace().any(|word| {
        word.contains(['=', '<', '>', '"', '(']) || ["and", "or", "not"].contains(&word)
    });
    !begins_with_field && !has_syntax
}

/// Describes a field of a compiled condition for the caller, who has to provide its values.
fn search_field(reference: FieldRef) -> Result<SearchField, SearchError> {
    // The `Alert*` fields are internal. Their argument is what the user has written: the name of a
    // property or label, or the free text.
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

    // In a search for free text, `name` is the searched text, and gets a pattern. If the text has
    // several words, the longest words also get a pattern each.
    let is_free_text = reference.id == FieldId::AlertContains;
    let text = is_free_text.then_some(&*name);
    let mut words: Vec<_> = text
        .iter()
        .flat_map(|text| text.split(WORD_SEPARATORS))
        .filter(|word| *word != name)
        .collect();
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    let words = words
        .into_iter()
        .take(WORDS_MAX)
        .map(text_pattern)
        .collect::<Result<_, _>>()?;

    Ok(SearchField {
        text: text.map(text_pattern).transpose()?,
        words,
        reference,
        name,
    })
}

/// Returns a pattern that finds a literal text in any case.
fn text_pattern(text: &str) -> Result<Regex, ParseError> {
    Regex::new(&format!("(?i){}", regex::escape(text))).map_err(|error| ParseError {
        offset: 0,
        message: error.to_string(),
    })
}

/// The values of one alert, in the form in which a compiled condition reads an event.
struct Values<'f, 'v> {
    fields: &'f [SearchField],
    value: &'f dyn Fn(usize) -> Option<&'v Value<'v>>,
}

impl<'v> Values<'_, 'v> {
    fn get(&self, field: &FieldRef) -> Option<&'v Value<'v>> {
        let index = self
            .fields
            .iter()
            .position(|known| known.reference == *field)?;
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

/// Returns a quoted string with this value.
pub fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            // Falco cannot read a string that ends with an escaped backslash.
            '"' | '\\' => quoted.push_str(&format!("\\x{:02x}", u32::from(character))),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

fn output_field(value: &FieldValue) -> Option<Value<'_>> {
    Some(match value {
        FieldValue::Missing => return None,
        FieldValue::Text(text) => Value::text(text),
        FieldValue::Bool(value) => Value::Bool(*value),
        FieldValue::Signed(value) => Value::Signed(*value),
        FieldValue::Unsigned(value) => Value::Unsigned(*value),
        FieldValue::Float(value) => Value::Float(*value),
        FieldValue::List(items) => Value::List(items.iter().filter_map(output_field).collect()),
    })
}

/// Replaces names of lists by their items.
fn insert_lists(expression: &mut Expression, lists: &Lists) {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => {
            parts.iter_mut().for_each(|part| insert_lists(part, lists))
        }
        Expression::Not(part) => insert_lists(part, lists),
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

/// Replaces the names that only alerts have by internal fields with an argument, so that the
/// compiler for rules can compile the condition.
fn resolve(expression: &mut Expression) -> Result<(), SearchError> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts.iter_mut().try_for_each(resolve),
        Expression::Not(part) => resolve(part),
        Expression::Check(check) => resolve_check(check),
        // The parser for searches does not create macros.
        Expression::Macro(..) | Expression::Expanded(..) => Ok(()),
    }
}

/// Adapts one comparison to alerts: resolves its fields and the names of priorities, and lets
/// regular expressions match across line breaks. Resolving rewrites the syntax so that the compiler
/// for rules accepts it: a property such as `rule` becomes an internal field, and the name of a
/// priority becomes its number.
fn resolve_check(check: &mut Check) -> Result<(), SearchError> {
    let is_priority = matches!(&check.left, Operand::Field(name) if name.name == "priority");
    let as_number = matches!(&check.test, Test::Compare { operator, .. } if operator.orders());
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
        *operator = Operator::RegexAcrossLines;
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

/// Rewrites a name that is not a field of events, so that the compiler for rules accepts it. Such a
/// name is a property of alerts or a field of another program. It becomes the argument of an
/// internal field: a numeric one if `as_number` is set, as for `<` and `>`, and otherwise a text.
fn resolve_field(field: &mut FieldName, as_number: bool) -> Result<(), SearchError> {
    let error = match FieldRef::find(&field.name, field.argument.as_deref()) {
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    let name = match &field.argument {
        Some(argument) => format!("{}[{argument}]", field.name),
        None => field.name.clone(),
    };

    // An unknown name is accepted as a field of another program only if it has a dot and does not
    // look like a mistake for a known label.
    if !is_property(&name) {
        let FieldError::Unknown(_) = error else {
            return Err(CompileError::new(field.offset, error.to_string()).into());
        };
        if !name.contains('.') || label::hint(&name).is_some() {
            return Err(unknown_field(field.offset, &name));
        }
    }

    // Priorities are always compared by their numbers.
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
    /// Limit for typing errors in the name of a property.
    const DIFFERENCES_MAX: usize = 2;
    let property = PROPERTIES.iter().find(|property| {
        name.len() > 2 * DIFFERENCES_MAX
            && strsim::osa_distance(property.name, name) <= DIFFERENCES_MAX
    });
    let suggestion = property
        .map(|property| property.name)
        .or_else(|| label::similar(name));
    let hint = match suggestion {
        Some(name) => format!("did you mean {name}?"),
        None => format!("to search for the text, write {}", quote(name)),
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

/// Replaces the name of a priority by its number.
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
