//! Events written as field maps, such as `{"evt.type": "openat", "proc.name": "cat"}`.
//!
//! Field maps are used by rule examples and tests. Only the listed fields are set, except that
//! `proc.real_name` defaults to `proc.name`, and `proc.program` to `proc.script` or `proc.exepath`.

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
    UnknownEventType(String),
    /// The value doesn't match the field's type.
    #[error("failed to parse fields: {field} must be {expected}, not {value}")]
    Value {
        field: String,
        /// The expected type.
        expected: &'static str,
        /// The actual value.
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

/// The examples in a rule definition.
#[derive(Debug, Clone, Default)]
pub struct Examples {
    /// Examples that must trigger an alert.
    pub fires: Vec<Example>,
    /// Examples that must not trigger an alert.
    pub quiet: Vec<Example>,
}

/// The events in one example. A correlation's example is a sequence of events, and any other rule's
/// example is a single event.
#[derive(Debug, Clone)]
pub struct Example(pub(crate) Vec<RepeatedEvent>);

#[derive(Debug, Clone)]
pub(crate) struct RepeatedEvent {
    /// A JSON object of fields.
    pub(crate) json: String,
    /// The number of repetitions. If this is set, `$n` in `json` is replaced with the 1-based
    /// repetition number.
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
    /// Returns the timestamped events. Skips invalid events, since they are reported when the rules
    /// are loaded.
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

    /// Builds a field map from a JSON object.
    ///
    /// - An array sets multiple values for fields that conditions test one value at a time
    ///   (`fd.ip`, `proc.aname` without an argument).
    /// - `null` is the same as omitting the key.
    /// - `{"hex": "2f70ff"}` specifies bytes that aren't valid UTF-8.
    /// - `evt.time` and `evt.rawtime` are in nanoseconds.
    /// - Setting any `k8s_audit` field makes the event an audit event.
    pub fn from_json(fields: &serde_json::Map<String, Json>) -> Result<Self, ExampleError> {
        let mut map = Self::default();
        for (name, value) in fields {
            if !value.is_null() {
                let field = FieldRef::parse(name)?;
                if !field.id.is_supported_by(EventSource::Syscall) {
                    map.kind = Some(EventSource::audit_kind());
                }
                map.set(field, value)?;
            }
        }
        // Steps that match alerts apply to no event type.
        if map.values.keys().any(|field| field.id.describes_alert()) {
            map.kind.take_if(|kind| *kind == EventSource::audit_kind());
        }

        if let Some(name) = map.values.get(&FieldRef::parse("proc.name")?).cloned() {
            map.values
                .entry(FieldRef::parse("proc.real_name")?)
                .or_insert(name);
        }
        if let Some(path) = map.values.get(&FieldRef::parse("proc.exepath")?).cloned() {
            let script = map.values.get(&FieldRef::parse("proc.script")?).cloned();
            map.values
                .entry(FieldRef::parse("proc.program")?)
                .or_insert(script.unwrap_or(path));
        }
        Ok(map)
    }

    /// Sets one field, keeping `self.kind` and `self.time` in sync.
    fn set(&mut self, field: FieldRef, value: &Json) -> Result<(), ExampleError> {
        if field.id == FieldId::EvtType {
            let name = value.as_str().unwrap_or_default();
            self.kind = Some(
                EventKind::from_name(name)
                    .ok_or_else(|| ExampleError::UnknownEventType(value.to_string()))?,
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
                    .map(|item| to_typed_value(&field, item))
                    .collect::<Result<Vec<_>, _>>()?;
                if field.is_list() {
                    vec![Value::List(items)]
                } else {
                    items
                }
            }
            None => vec![to_typed_value(&field, value)?],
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

/// Converts a JSON value to the field's type.
fn to_typed_value(field: &FieldRef, value: &Json) -> Result<Value<'static>, ExampleError> {
    let field_type = field.value_type().unwrap_or(FieldType::Text);
    let expected = match field_type {
        FieldType::Text | FieldType::Dynamic | FieldType::Bytes => "text",
        FieldType::Signed | FieldType::Double => "a number",
        FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Port => "a non-negative number",
        FieldType::Bool => "true or false",
        FieldType::Address | FieldType::Network => "an IP address",
    };

    let from_text = scalar_to_string(value).and_then(|text| Value::owned(text).convert(field_type));
    let typed = from_text.or_else(|| parse_hex(value).filter(|_| expected == "text"));
    typed.ok_or_else(|| ExampleError::Value {
        field: field.to_string(),
        expected,
        value: value.to_string(),
    })
}

/// Parses `{"hex": "2f70ff"}`, which is allowed for string and byte fields.
fn parse_hex(value: &Json) -> Option<Value<'static>> {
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

fn scalar_to_string(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(value) => Some(value.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}
