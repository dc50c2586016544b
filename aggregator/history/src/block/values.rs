//! The encoding of the values in a column: a byte for the type, followed by the value as text.
//!
//! The type bytes do not occur in UTF-8. So a whole column can be searched for a text without
//! decoding it, and no match crosses the end of a value.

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
/// Begins a reference in a message, which stands for the value of a field. Two bytes follow, each
/// with six bits of the index of the field's column.
pub(crate) const FIELD: u8 = 0xfe;
/// Follows each value of a column.
pub(crate) const END: u8 = 0xff;

pub(crate) fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.push(TEXT);
    bytes.extend_from_slice(text.as_bytes());
}

pub(crate) fn put_display(bytes: &mut Vec<u8>, kind: u8, value: impl std::fmt::Display) {
    bytes.push(kind);
    write!(bytes, "{value}").expect("a vector accepts all bytes");
}

/// Writes the same as [`put_display`], but faster.
pub(crate) fn put_integer(bytes: &mut Vec<u8>, kind: u8, value: impl itoa::Integer) {
    bytes.push(kind);
    bytes.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

pub(crate) fn put_texts<'a>(bytes: &mut Vec<u8>, texts: impl IntoIterator<Item = &'a str>) {
    bytes.push(LIST);
    texts.into_iter().for_each(|text| put_text(bytes, text));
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

/// Returns the value as the alert has it.
pub(crate) fn field_value(bytes: &[u8]) -> FieldValue {
    let scalar = |item| scalar(item).map_or(FieldValue::Missing, |value| value.to_field_value());
    decode(bytes, &scalar, FieldValue::List)
}

/// Returns the value as conditions test it: an empty list is missing.
pub(crate) fn search_value(bytes: &[u8]) -> Option<Value<'_>> {
    decode(bytes, &scalar, |items| {
        let items: Vec<_> = items.into_iter().flatten().collect();
        (!items.is_empty()).then_some(Value::List(items))
    })
}

/// Decodes a value. A scalar is a type byte followed by text. A list is the byte `LIST`, its items,
/// and the byte `LIST_END`, and lists can be nested. `scalar` converts each value that is no list,
/// and `list` combines the items of a list.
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

    // Each type byte begins a new item. `TEXT` is the lowest type byte, and all bytes of UTF-8 are
    // below it.
    let mut items = bytes.chunk_by(|_, byte| *byte < TEXT).peekable();
    next(&mut items, scalar, list)
}

fn scalar(bytes: &[u8]) -> Option<Value<'_>> {
    let (kind, text) = bytes.split_first()?;
    let text = std::str::from_utf8(text).ok()?;
    match *kind {
        TEXT => Some(Value::text(text)),
        UNSIGNED => text.parse().ok().map(Value::Unsigned),
        SIGNED => text.parse().ok().map(Value::Signed),
        FLOAT => text.parse().ok().map(Value::Float),
        BOOL => text.parse().ok().map(Value::Bool),
        _ => None,
    }
}
