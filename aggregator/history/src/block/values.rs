//! Column value encoding: a type byte followed by the value as text.
//!
//! Type bytes never appear in valid UTF-8, so a column can be searched without decoding it, and a
//! match can't cross a value boundary.

use std::io::Write as _;
use std::iter::Peekable;

use tiercel_alert::FieldValue;
use tiercel_detection::field::Value;

pub(crate) const TEXT: u8 = 0xf6;
pub(crate) const UNSIGNED: u8 = 0xf7;
const SIGNED: u8 = 0xf8;
const FLOAT: u8 = 0xf9;
const BOOL: u8 = 0xfa;
const MISSING: u8 = 0xfb;
pub(crate) const LIST: u8 = 0xfc;
pub(crate) const LIST_END: u8 = 0xfd;
/// Starts a field reference in a message. The next two bytes each hold six bits of the field's
/// column index.
pub(crate) const FIELD: u8 = 0xfe;
/// Terminates each value in a column.
pub(crate) const END: u8 = 0xff;

pub(crate) fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.push(TEXT);
    bytes.extend_from_slice(text.as_bytes());
}

pub(crate) fn put_display(bytes: &mut Vec<u8>, type_byte: u8, value: impl std::fmt::Display) {
    bytes.push(type_byte);
    write!(bytes, "{value}").expect("writing to a `Vec` cannot fail");
}

/// A faster [`put_display`] for integers.
pub(crate) fn put_integer(bytes: &mut Vec<u8>, type_byte: u8, value: impl itoa::Integer) {
    bytes.push(type_byte);
    bytes.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

pub(crate) fn put_text_list<'a>(bytes: &mut Vec<u8>, items: impl IntoIterator<Item = &'a str>) {
    bytes.push(LIST);
    items.into_iter().for_each(|text| put_text(bytes, text));
    bytes.push(LIST_END);
}

pub(crate) fn put(bytes: &mut Vec<u8>, value: &FieldValue) {
    match value {
        FieldValue::Missing => bytes.push(MISSING),
        FieldValue::Bool(value) => put_display(bytes, BOOL, value),
        FieldValue::Signed(value) => put_integer(bytes, SIGNED, *value),
        FieldValue::Unsigned(value) => put_integer(bytes, UNSIGNED, *value),
        FieldValue::Float(value) => put_display(bytes, FLOAT, value),
        FieldValue::Text(text) => put_text(bytes, text),
        FieldValue::List(items) => {
            bytes.push(LIST);
            items.iter().for_each(|item| put(bytes, item));
            bytes.push(LIST_END);
        }
    }
}

/// Decodes a value to its original form in the alert.
pub(crate) fn field_value(bytes: &[u8]) -> FieldValue {
    let scalar = |item| scalar(item).map_or(FieldValue::Missing, |value| value.to_field_value());
    decode(bytes, &scalar, FieldValue::List)
}

/// Decodes a value for use in a search condition. An empty list counts as missing.
pub(crate) fn search_value(bytes: &[u8]) -> Option<Value<'_>> {
    decode(bytes, &scalar, |items| {
        let items: Vec<_> = items.into_iter().flatten().collect();
        (!items.is_empty()).then_some(Value::List(items))
    })
}

/// Decodes a value, converting scalars with `scalar` and combining list items with `list`. Lists
/// are delimited by `LIST` and `LIST_END` and can be nested.
fn decode<'a, T>(bytes: &'a [u8], scalar: &impl Fn(&'a [u8]) -> T, list: fn(Vec<T>) -> T) -> T {
    // Decodes the next scalar, or the next list with all its items.
    fn next<'a, T>(
        items: &mut Peekable<impl Iterator<Item = &'a [u8]>>,
        scalar: &impl Fn(&'a [u8]) -> T,
        list: fn(Vec<T>) -> T,
    ) -> T {
        let item = items.next().unwrap_or_default();
        if item != [LIST] {
            return scalar(item);
        }

        let mut values = Vec::new();
        while items.peek().is_some() && items.next_if(|item| *item == [LIST_END]).is_none() {
            values.push(next(items, scalar, list));
        }
        list(values)
    }

    if bytes.first() != Some(&LIST) {
        return scalar(bytes);
    }

    // Split at the type bytes. The lowest type byte is `TEXT`, which is greater than any UTF-8
    // byte.
    let mut items = bytes.chunk_by(|_, byte| *byte < TEXT).peekable();
    next(&mut items, scalar, list)
}

fn scalar(bytes: &[u8]) -> Option<Value<'_>> {
    let (type_byte, text) = bytes.split_first()?;
    let text = std::str::from_utf8(text).ok()?;
    match *type_byte {
        TEXT => Some(Value::text(text)),
        UNSIGNED => text.parse().ok().map(Value::Unsigned),
        SIGNED => text.parse().ok().map(Value::Signed),
        FLOAT => text.parse().ok().map(Value::Float),
        BOOL => text.parse().ok().map(Value::Bool),
        _ => None,
    }
}
