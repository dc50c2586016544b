//! The `jevt.*` and `json.*` fields, which expose an event's raw JSON.

use std::borrow::Cow;

use serde_json::Value as Json;

use super::super::catalog::other_fields;
use super::super::{FieldId, FieldRef, Value};
use crate::event::AuditEvent;
use crate::output_context::{OutputContext, time};

pub(super) fn value<'a>(
    event: &'a AuditEvent,
    context: &OutputContext,
    field: &FieldRef,
) -> Option<Value<'a>> {
    Some(match field.id {
        FieldId::JevtValue | FieldId::JsonValue => {
            Value::Text(text(find(&event.value, field.argument.key()?)?))
        }
        FieldId::JevtObj | FieldId::JsonObj => Value::owned(
            serde_json::to_string_pretty(&event.value)
                .expect("serializing a JSON value cannot fail"),
        ),
        FieldId::JevtRawtime | FieldId::JsonRawtime => Value::owned(event.time.0.to_string()),
        FieldId::JevtTime => Value::owned(time::time_of_day(event.time, &context.time_zone)),
        FieldId::JevtTimeIso8601 => Value::owned(time::iso8601(event.time)),
        other_fields!(Json) => return None,
    })
}

/// Returns the value at a JSON pointer. The leading slash is optional.
fn find<'a>(event: &'a Json, pointer: &str) -> Option<&'a Json> {
    if pointer.starts_with('/') {
        event.pointer(pointer)
    } else {
        event.pointer(&format!("/{pointer}"))
    }
}

/// Converts a value to text. Strings are returned without quotes, and other values are serialized
/// as JSON.
pub(super) fn text(value: &Json) -> Cow<'_, str> {
    match value {
        Json::String(text) => Cow::Borrowed(text),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::Array(_) | Json::Object(_) => {
            Cow::Owned(value.to_string())
        }
    }
}
