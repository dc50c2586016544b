//! Evaluates transformers, the functions that can be applied to fields, such as
//! `tolower(proc.name)`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::syntax::ast::Function;
use crate::field::{FieldRef, Fields, Value};

/// Standard alphabet with optional padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Where a compared or printed value comes from.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Source {
    Field(FieldRef),
    Constant(Value<'static>),
    List(Vec<Source>),
    /// The result of a transformer.
    Apply(Box<Transform>),
}

/// A call to a transformer.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transform {
    pub(crate) function: Function,
    pub(crate) arguments: Vec<Source>,
    pub(crate) selector: Option<char>,
}

impl Source {
    /// Returns the value for an event, or `None` if a field is missing or a transformer fails.
    pub(crate) fn value<'a, F: Fields>(&'a self, fields: &'a F) -> Option<Value<'a>> {
        match self {
            Self::Field(field) => fields.value(field),
            Self::Constant(value) => Some(value.clone()),
            Self::List(items) => items
                .iter()
                .map(|item| item.value(fields))
                .collect::<Option<Vec<_>>>()
                .map(Value::List),
            Self::Apply(transform) => transform.apply(fields),
        }
    }

    /// Returns whether `test` is true for any of this source's values. Only a field can have more
    /// than one value.
    #[inline]
    pub(crate) fn any_value<F: Fields>(
        &self,
        fields: &F,
        test: impl FnMut(&Value<'_>) -> bool,
    ) -> bool {
        match self {
            Self::Field(field) => fields.any_value(field, test),
            Self::Constant(_) | Self::List(_) | Self::Apply(_) => {
                self.value(fields).as_ref().is_some_and(test)
            }
        }
    }

    /// Returns whether this is a `tolower(...)` call. Most comparisons in Sigma rules use
    /// `tolower`.
    pub(crate) fn is_tolower(&self) -> bool {
        matches!(self, Self::Apply(transform) if transform.function == Function::ToLower)
    }

    /// Calls `visit` for each field that this source reads.
    pub(crate) fn visit_fields(&self, visit: &mut impl FnMut(&FieldRef)) {
        match self {
            Self::Field(field) => visit(field),
            Self::Constant(_) => {}
            Self::List(items) => items.iter().for_each(|item| item.visit_fields(visit)),
            Self::Apply(transform) => transform
                .arguments
                .iter()
                .for_each(|argument| argument.visit_fields(visit)),
        }
    }
}

impl Transform {
    /// Applies the transformer to an event. Returns `None` if an argument is missing or has the
    /// wrong type.
    fn apply<'a, F: Fields>(&'a self, fields: &'a F) -> Option<Value<'a>> {
        let argument = |index: usize| self.arguments.get(index)?.value(fields);
        match self.function {
            Function::ToLower => match argument(0)? {
                // Avoid copying strings that are already lowercase.
                Value::Text(text) if !has_uppercase(&text) => Some(Value::Text(text)),
                value @ (Value::Text(_) | Value::Bytes(_) | Value::List(_)) => {
                    map_strings(&value, <[u8]>::to_ascii_lowercase)
                }
                Value::Signed(_)
                | Value::Unsigned(_)
                | Value::Float(_)
                | Value::Bool(_)
                | Value::Address(_) => None,
            },
            Function::ToUpper => map_strings(&argument(0)?, <[u8]>::to_ascii_uppercase),
            Function::BaseName => map_strings(&argument(0)?, |path| {
                let start = memchr::memrchr(b'/', path).map_or(0, |slash| slash + 1);
                path[start..].to_owned()
            }),
            Function::Base64 => decode_base64(&argument(0)?),
            Function::Length => length(&argument(0)?),
            Function::Join => join(&argument(0)?, &argument(1)?),
            Function::Concatenate => self.concatenate(fields),
            Function::GetOption => self.getopt(&argument(0)?, &argument(1)?),
        }
    }

    fn concatenate<'a, F: Fields>(&'a self, fields: &'a F) -> Option<Value<'a>> {
        let parts = self
            .arguments
            .iter()
            .map(|argument| to_bytes(&argument.value(fields)?));
        parts
            .collect::<Option<Vec<_>>>()
            .map(|texts| from_bytes(texts.concat()))
    }

    /// Evaluates `getopt(words, optstring)`. With a selector, as in `getopt(...)[b]`, returns the
    /// value of the last `-b`, or the letter itself if the option takes no value. Without a
    /// selector, returns all letters and values.
    fn getopt<'a>(&self, words: &Value<'a>, optstring: &Value<'a>) -> Option<Value<'a>> {
        let Value::List(words) = words else {
            return None;
        };
        let words: Vec<String> = words.iter().map(to_text).collect::<Option<_>>()?;
        let options = parse_options(&words, &to_text(optstring)?);

        match self.selector {
            None => Some(Value::List(
                options
                    .into_iter()
                    .flat_map(ParsedOption::into_values)
                    .map(Value::owned)
                    .collect(),
            )),
            Some(letter) => {
                let last = options
                    .into_iter()
                    .rev()
                    .find(|option| option.letter == letter)?;
                Some(Value::owned(
                    last.value.unwrap_or_else(|| letter.to_string()),
                ))
            }
        }
    }
}

#[inline]
fn has_uppercase(text: &str) -> bool {
    // The compiler can vectorize `fold`, but not the short-circuiting `any`.
    text.bytes()
        .fold(false, |any, byte| any | byte.is_ascii_uppercase())
}

/// A command-line option.
struct ParsedOption {
    letter: char,
    /// The value, if the option takes one.
    value: Option<String>,
    /// Set if the option takes a value but is at the end of the command line.
    value_missing: bool,
}

impl ParsedOption {
    fn without_value(letter: char) -> Self {
        Self {
            letter,
            value: None,
            value_missing: false,
        }
    }

    /// Yields the option letter, followed by its value if any. If a required value is missing,
    /// yields only an empty string.
    fn into_values(self) -> impl Iterator<Item = String> {
        let letter = (!self.value_missing).then(|| self.letter.to_string());
        letter.into_iter().chain(self.value)
    }
}

/// Parses short options like `getopt`, and skips long options. Stops at `-`, `--` or the first
/// non-option argument. `optstring` lists the option letters, each followed by `:` if it takes a
/// value.
fn parse_options(words: &[String], optstring: &str) -> Vec<ParsedOption> {
    let mut options = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let Some(letters) = word
            .strip_prefix('-')
            .filter(|letters| !letters.is_empty() && *letters != "-")
        else {
            break;
        };
        if letters.starts_with('-') {
            continue;
        }

        // Options can be combined in one word. The first that takes a value consumes the rest of
        // the word, or else the next word.
        let mut rest = letters.chars();
        while let Some(letter) = rest.next() {
            match takes_value(letter, optstring) {
                // As in `getopt`, an unknown option is reported as `?`.
                None => options.push(ParsedOption::without_value('?')),
                Some(false) => options.push(ParsedOption::without_value(letter)),
                Some(true) => {
                    let attached = rest.as_str();
                    let value = if attached.is_empty() {
                        words.next().cloned()
                    } else {
                        Some(attached.to_owned())
                    };
                    options.push(ParsedOption {
                        letter,
                        value_missing: value.is_none(),
                        value: Some(value.unwrap_or_default()),
                    });
                    break;
                }
            }
        }
    }
    options
}

/// Returns whether a known option takes a value; `None` for unknown options.
fn takes_value(letter: char, optstring: &str) -> Option<bool> {
    let (_, after) = optstring.split_once(letter).filter(|_| letter != ':')?;
    Some(after.starts_with(':'))
}

/// Applies `function` to a string or to each item in a list.
fn map_strings<'a>(
    value: &Value<'a>,
    function: impl Fn(&[u8]) -> Vec<u8> + Copy,
) -> Option<Value<'a>> {
    match value {
        Value::List(items) => items
            .iter()
            .map(|item| map_strings(item, function))
            .collect::<Option<_>>()
            .map(Value::List),
        Value::Text(_) | Value::Bytes(_) => {
            value.as_bytes().map(|bytes| from_bytes(function(bytes)))
        }
        Value::Signed(_)
        | Value::Unsigned(_)
        | Value::Float(_)
        | Value::Bool(_)
        | Value::Address(_) => None,
    }
}

/// Returns a text value if `bytes` is valid UTF-8, or a bytes value otherwise.
fn from_bytes(bytes: Vec<u8>) -> Value<'static> {
    String::from_utf8(bytes).map_or_else(
        |error| Value::Bytes(error.into_bytes().into()),
        Value::owned,
    )
}

fn decode_base64<'a>(value: &Value<'a>) -> Option<Value<'a>> {
    if let Value::List(items) = value {
        return items
            .iter()
            .map(decode_base64)
            .collect::<Option<Vec<_>>>()
            .map(Value::List);
    }
    let bytes = BASE64.decode(value.as_bytes()?).ok()?;
    Some(if let Value::Text(_) = value {
        from_bytes(bytes)
    } else {
        Value::Bytes(Cow::Owned(bytes))
    })
}

fn length<'a>(value: &Value<'a>) -> Option<Value<'a>> {
    let length = if let Value::List(items) = value {
        items.len()
    } else {
        value.as_bytes()?.len()
    };
    Some(Value::Unsigned(length as u64))
}

fn join<'a>(separator: &Value<'a>, items: &Value<'a>) -> Option<Value<'a>> {
    let Value::List(items) = items else {
        return None;
    };
    let parts: Vec<Vec<u8>> = items.iter().map(to_bytes).collect::<Option<_>>()?;
    Some(from_bytes(parts.join(&*to_bytes(separator)?)))
}

fn to_text(value: &Value<'_>) -> Option<String> {
    to_bytes(value).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn to_bytes(value: &Value<'_>) -> Option<Vec<u8>> {
    match value {
        Value::Text(_) | Value::Bytes(_) => value.as_bytes().map(<[u8]>::to_vec),
        Value::List(_) => None,
        Value::Signed(_)
        | Value::Unsigned(_)
        | Value::Float(_)
        | Value::Bool(_)
        | Value::Address(_) => Some(value.to_field_value().to_string().into_bytes()),
    }
}
