//! An event as a map of fields: `{"evt.type": "openat", "proc.name": "cat"}`.
//!
//! Used by the examples in rule files, by `rules eval` and by tests. A missing key is a missing
//! field; no field is derived from others.

use std::collections::HashMap;
use std::time::Duration;

use rustc_hash::FxBuildHasher;
use serde_json::Value as Json;
use tiercel_alert::Timestamp;

use crate::event::{EventKind, EventSource};
use crate::field::{FieldError, FieldId, FieldRef, FieldType, Fields, Value};

/// A field map could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ExampleError {
    /// Invalid JSON.
    #[error("failed to parse fields: {0}")]
    Json(#[from] serde_json::Error),
    /// The JSON value is not an object.
    #[error("failed to parse fields: expected an object of field names and values")]
    NotAnObject,
    /// Unknown or invalid field name.
    #[error("failed to parse fields: {0}{hint}", hint = hint(.0))]
    Field(#[from] FieldError),
    #[error("failed to parse fields: unknown event type {0}")]
    Event(String),
    /// The value does not have the type of the field.
    #[error("failed to parse fields: {field} must be {expected}, not {value}")]
    Value {
        field: String,
        /// The expected type.
        expected: &'static str,
        /// The given value.
        value: String,
    },
}

fn hint(error: &FieldError) -> String {
    let FieldError::Unknown(name) = error else {
        return String::new();
    };
    crate::field::closest(name)
        .map(|name| format!(", did you mean {name}?"))
        .unwrap_or_default()
}

/// The examples in the definition of a rule.
#[derive(Debug, Clone, Default)]
pub struct Examples {
    /// Each of these examples must cause an alert.
    pub fires: Vec<Example>,
    /// None of these examples may cause an alert.
    pub quiet: Vec<Example>,
}

/// The events of one example, in their order. An example of a plain rule has exactly one event.
#[derive(Debug, Clone)]
pub struct Example(pub(crate) Vec<RepeatedEvent>);

#[derive(Debug, Clone)]
pub(crate) struct RepeatedEvent {
    /// A JSON object of fields.
    pub(crate) json: String,
    /// How often the event happens. In each repetition, `$n` is replaced by 1, 2, ...
    pub(crate) repeat: Option<u64>,
    /// The time since the previous event.
    pub(crate) after: Duration,
}

impl RepeatedEvent {
    pub(crate) fn events(&self) -> impl DoubleEndedIterator<Item = Result<FieldMap, ExampleError>> {
        (1..=self.repeat.unwrap_or(1)).map(|number| match self.repeat {
            Some(_) => FieldMap::parse(&self.json.replace("$n", &number.to_string())),
            None => FieldMap::parse(&self.json),
        })
    }
}

impl Example {
    /// Returns the events with their times. Invalid events are skipped: the loader reports them.
    pub(crate) fn events(&self) -> impl Iterator<Item = FieldMap> {
        let events = self.0.iter().flat_map(|repeated| {
            let valid = repeated.events().flatten();
            valid.map(|event| (repeated.after, event))
        });
        events.scan(Duration::ZERO, |time, (after, event)| {
            *time = time.saturating_add(after);
            Some(FieldMap {
                time: Timestamp(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)),
                ..event
            })
        })
    }
}

/// An event that consists only of the given fields and their values.
#[derive(Debug, Clone, Default)]
pub struct FieldMap {
    values: HashMap<FieldRef, Vec<Value<'static>>, FxBuildHasher>,
    kind: Option<EventKind>,
    time: Timestamp,
}

impl FieldMap {
    /// Parses one JSON object.
    pub fn parse(text: &str) -> Result<Self, ExampleError> {
        match serde_json::from_str(text)? {
            Json::Object(fields) => Self::from_json(&fields),
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Array(_) => {
                Err(ExampleError::NotAnObject)
            }
        }
    }

    /// Converts the fields of a JSON object. A list sets several values for fields that conditions
    /// test one by one (`fd.ip`, `proc.aname` without an argument); `null` is the same as a missing
    /// key. `{"hex": "2f70ff"}` sets bytes that are not valid UTF-8. `evt.time` and `evt.rawtime`
    /// are in nanoseconds. With a field of `k8s_audit`, the event belongs to that source.
    pub fn from_json(fields: &serde_json::Map<String, Json>) -> Result<Self, ExampleError> {
        let mut map = Self::default();
        for (name, value) in fields {
            if !value.is_null() {
                let field = FieldRef::parse(name)?;
                if !field.id.is_of(EventSource::Syscall) {
                    map.kind = Some(EventSource::audit_kind());
                }
                map.set(field, value)?;
            }
        }
        Ok(map)
    }

    /// Stores the JSON value of one field. The type and the time of the event are also copied to
    /// `self.kind` and `self.time`.
    fn set(&mut self, field: FieldRef, value: &Json) -> Result<(), ExampleError> {
        if field.id == FieldId::EvtType {
            let name = value.as_str().unwrap_or_default();
            self.kind = Some(
                EventKind::from_name(name).ok_or_else(|| ExampleError::Event(value.to_string()))?,
            );
        }
        if matches!(field.id, FieldId::EvtTime | FieldId::EvtRawtime) {
            self.time = Timestamp(value.as_u64().unwrap_or_default());
        }

        // An array is one value for a list field, and several values for any other field.
        let values = match value.as_array() {
            Some(items) => {
                let items = items
                    .iter()
                    .map(|item| typed(&field, item))
                    .collect::<Result<Vec<_>, _>>()?;
                if field.is_list() {
                    vec![Value::List(items)]
                } else {
                    items
                }
            }
            None => vec![typed(&field, value)?],
        };
        self.values.insert(field, values);
        Ok(())
    }
}

impl Fields for FieldMap {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        self.values.get(field)?.first().cloned()
    }

    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool {
        self.values
            .get(field)
            .is_some_and(|values| values.iter().any(test))
    }

    fn kind(&self) -> Option<EventKind> {
        self.kind
    }

    fn time(&self) -> Timestamp {
        self.time
    }
}

/// Converts a JSON value to the type of a field.
fn typed(field: &FieldRef, value: &Json) -> Result<Value<'static>, ExampleError> {
    let kind = field.value_type().unwrap_or(FieldType::Text);
    let expected = match kind {
        FieldType::Text | FieldType::Dynamic | FieldType::Bytes => "text",
        FieldType::Signed | FieldType::Double => "a number",
        FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Port => "a non-negative number",
        FieldType::Bool => "true or false",
        FieldType::Address | FieldType::Network => "an IP address",
    };

    let value_of_text = text(value).and_then(|text| Value::owned(text).convert(kind));
    let typed = value_of_text.or_else(|| bytes(value).filter(|_| expected == "text"));
    typed.ok_or_else(|| ExampleError::Value {
        field: field.to_string(),
        expected,
        value: value.to_string(),
    })
}

/// Parses `{"hex": "2f70ff"}`, for fields with text or bytes.
fn bytes(value: &Json) -> Option<Value<'static>> {
    let digits = value
        .as_object()
        .filter(|object| object.len() == 1)?
        .get("hex")?
        .as_str()?;

    let pairs = digits.as_bytes().chunks(2).map(|pair| {
        let pair = std::str::from_utf8(pair)
            .ok()
            .filter(|pair| pair.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        if pair.len() == 2 {
            u8::from_str_radix(pair, 16).ok()
        } else {
            None
        }
    });
    pairs
        .collect::<Option<Vec<u8>>>()
        .map(|bytes| Value::Bytes(bytes.into()))
}

fn text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(value) => Some(value.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}
