//! Field values.

use std::borrow::Cow;
use std::net::IpAddr;

use tiercel_alert::FieldValue;

use super::attributes::FieldType;

/// A field value, borrowed from the event when possible.
#[derive(Debug, Clone, PartialEq)]
pub enum Value<'a> {
    /// A string or path.
    Text(Cow<'a, str>),
    /// A signed number.
    Signed(i64),
    /// An unsigned number, a time or a port.
    Unsigned(u64),
    /// A floating-point number.
    Float(f64),
    /// A boolean.
    Bool(bool),
    Address(IpAddr),
    /// Raw bytes.
    Bytes(Cow<'a, [u8]>),
    List(Vec<Value<'a>>),
}

impl<'a> Value<'a> {
    /// Creates a text value that borrows from the event.
    pub fn text(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// Creates an owned text value.
    pub fn owned(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }

    /// Returns the bytes for string comparisons, or `None` unless the value is text or bytes.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Text(text) => Some(text.as_bytes()),
            Self::Bytes(bytes) => Some(bytes),
            Self::Signed(_)
            | Self::Unsigned(_)
            | Self::Float(_)
            | Self::Bool(_)
            | Self::Address(_)
            | Self::List(_) => None,
        }
    }

    /// Converts the value to the form stored in an alert's `output_fields`.
    pub fn to_field_value(&self) -> FieldValue {
        match self {
            Self::Text(text) => FieldValue::Text(text.as_ref().into()),
            Self::Signed(value) => FieldValue::Signed(*value),
            Self::Unsigned(value) => FieldValue::Unsigned(*value),
            Self::Float(value) => FieldValue::Float(*value),
            Self::Bool(value) => FieldValue::Bool(*value),
            Self::Address(address) => FieldValue::Text(address.to_string().into()),
            Self::Bytes(bytes) => FieldValue::Text(printable(bytes).into()),
            Self::List(items) => {
                FieldValue::List(items.iter().map(Value::to_field_value).collect())
            }
        }
    }

    /// Converts the value to `kind` by formatting and reparsing it. Returns `None` if the value
    /// isn't valid for that type.
    ///
    /// This restores type information that alerts lose: they store addresses as strings, and
    /// numbers as signed or unsigned depending on the value.
    pub fn convert(self, kind: FieldType) -> Option<Self> {
        let text = match self {
            Self::List(items) => {
                return Some(Self::List(
                    items
                        .into_iter()
                        .filter_map(|item| item.convert(kind))
                        .collect(),
                ));
            }
            Self::Bytes(_) => {
                return matches!(kind, FieldType::Text | FieldType::Bytes).then_some(self);
            }
            Self::Text(text) => text,
            Self::Signed(value) => value.to_string().into(),
            Self::Unsigned(value) => value.to_string().into(),
            Self::Float(value) => value.to_string().into(),
            Self::Bool(value) => value.to_string().into(),
            Self::Address(value) => value.to_string().into(),
        };

        match kind {
            FieldType::Text | FieldType::Dynamic => Some(Self::Text(text)),
            FieldType::Bytes => Some(Self::Bytes(match text {
                Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
                Cow::Owned(text) => Cow::Owned(text.into_bytes()),
            })),
            FieldType::Signed => text.parse().ok().map(Self::Signed),
            FieldType::Unsigned
            | FieldType::AbsoluteTime
            | FieldType::RelativeTime
            | FieldType::Port => text.parse().ok().map(Self::Unsigned),
            FieldType::Double => text.parse().ok().map(Self::Float),
            FieldType::Bool => text.parse().ok().map(Self::Bool),
            FieldType::Address | FieldType::Network => text
                .parse::<IpAddr>()
                .ok()
                .map(|address| Self::Address(address.to_canonical())),
        }
    }

    /// Converts the value into an owned value.
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Self::Text(text) => Value::Text(Cow::Owned(text.into_owned())),
            Self::Signed(value) => Value::Signed(value),
            Self::Unsigned(value) => Value::Unsigned(value),
            Self::Float(value) => Value::Float(value),
            Self::Bool(value) => Value::Bool(value),
            Self::Address(address) => Value::Address(address),
            Self::Bytes(bytes) => Value::Bytes(Cow::Owned(bytes.into_owned())),
            Self::List(items) => Value::List(items.into_iter().map(Value::into_owned).collect()),
        }
    }
}

/// Formats bytes as Falco does, replacing everything but printable ASCII with dots.
pub(crate) fn printable(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| {
            if byte.is_ascii_graphic() || *byte == b' ' {
                char::from(*byte)
            } else {
                '.'
            }
        })
        .collect()
}
