//! Reads encoded alerts without copying their texts. This is for hot paths that handle every alert.

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use tiercel_alert::{FieldValue, Priority};

use crate::v1;

/// The tag of the variant `text` in the message [`v1::FieldValue`].
const TEXT_TAG: u32 = 6;

/// The tag of the output fields in the message [`v1::Alert`].
const FIELD_TAG: u32 = 7;

/// An encoded [`v1::Alert`] without its processes.
#[derive(Debug, Clone, PartialEq)]
pub struct AlertView<'a> {
    /// Nanoseconds since 1970.
    pub time: u64,
    pub rule: &'a str,
    pub priority: Priority,
    pub source: &'a str,
    pub hostname: &'a str,
    pub output: &'a str,
    /// The output fields in the order of the message. If two have the same name, the first counts.
    pub fields: Vec<(&'a str, ValueView<'a>)>,
    /// Sorted and without duplicates.
    pub tags: Vec<&'a str>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ValueView<'a> {
    Text(&'a str),
    /// Any value other than [`FieldValue::Text`].
    Other(FieldValue),
}

impl<'a> AlertView<'a> {
    /// Reads an encoded alert. Returns `None` if the bytes are not a valid one.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut time = 0;
        let mut priority = 0;
        let [mut rule, mut source, mut hostname, mut output] = [""; 4];
        let mut fields = Vec::with_capacity(32);
        let mut tags = Vec::new();

        // `visit` calls the closure for each protobuf field, with the number that the field has in
        // the message `Alert` of the `.proto` file. It passes the value of an integer in `integer`,
        // and any other value in `bytes`.
        visit(bytes, |field_number, integer, bytes| {
            match field_number {
                1 => time = integer,
                2 => rule = text(bytes)?,
                3 => priority = integer,
                4 => source = text(bytes)?,
                5 => hostname = text(bytes)?,
                6 => output = text(bytes)?,
                FIELD_TAG => {
                    let [name, encoded_value] = parts_of_field(bytes)?;
                    let field = (text(name)?, value(encoded_value)?);
                    if !name.is_empty() {
                        fields.push(field);
                    }
                }
                8 => tags.push(text(bytes)?),
                _ => {}
            }
            Some(())
        })?;

        tags.sort_unstable();
        tags.dedup();
        let priority = Priority::from_number(priority.try_into().ok()?)?;
        Some(Self {
            time,
            rule,
            priority,
            source,
            hostname,
            output,
            fields,
            tags,
        })
    }

    /// Returns the value of a field; empty unless it is text.
    pub fn text(&self, name: &str) -> &'a str {
        match self.fields.iter().find(|(known, _)| *known == name) {
            Some((_, ValueView::Text(text))) => text,
            Some((_, ValueView::Other(_))) | None => "",
        }
    }
}

/// Reads some output fields of an encoded [`v1::Alert`], which is faster than an [`AlertView`].
/// `select` gets the name of each field. If it returns something, `each` gets that with the value.
pub fn visit_fields<'a, T>(
    bytes: &'a [u8],
    select: impl Fn(&[u8]) -> Option<T>,
    mut each: impl FnMut(T, ValueView<'a>),
) {
    visit(bytes, |tag, _, field| {
        if tag == FIELD_TAG {
            let [name, encoded_value] = parts_of_field(field)?;
            if let Some(selected) = select(name) {
                each(selected, value(encoded_value)?);
            }
        }
        Some(())
    });
}

/// Calls `each` with PID and start time of the processes in an encoded [`v1::AlertProcesses`], up
/// to the first invalid one.
pub fn visit_processes(bytes: &[u8], mut each: impl FnMut([u64; 2])) {
    visit(bytes, |_, _, process| {
        // The PID has the tag 1, and the start time the tag 2.
        let mut numbers = [0; 2];
        visit(process, |tag, number, _| {
            if let Some(slot) = numbers.get_mut(tag as usize - 1) {
                *slot = number;
            }
            Some(())
        })?;
        each(numbers);
        Some(())
    });
}

/// Returns the name and the encoded value of an encoded [`v1::Field`].
fn parts_of_field(bytes: &[u8]) -> Option<[&[u8]; 2]> {
    // `visit` calls the closure with the protobuf tag and the bytes of each part of a message. The
    // name has the tag 1, and the value the tag 2. A missing part stays empty.
    let mut parts = [&bytes[..0]; 2];
    visit(bytes, |tag, _, bytes| {
        if let Some(part) = parts.get_mut(tag as usize - 1) {
            *part = bytes;
        }
        Some(())
    })?;
    Some(parts)
}

/// Reads an encoded [`v1::FieldValue`].
fn value(encoded_value: &[u8]) -> Option<ValueView<'_>> {
    // A text is borrowed, and any other value is decoded. If a value has several variants, the last
    // one counts, as always in protobuf.
    let mut borrowed_text = None;
    visit(encoded_value, |tag, _, bytes| {
        borrowed_text = if tag == TEXT_TAG {
            Some(text(bytes)?)
        } else {
            None
        };
        Some(())
    })?;

    Some(match borrowed_text {
        Some(text) => ValueView::Text(text),
        None => ValueView::Other(v1::FieldValue::decode(encoded_value).ok()?.into()),
    })
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Calls `each` for every field of a message, with its tag (at least 1), its value if that is a
/// varint, and otherwise its bytes. Returns `None` if the message is invalid or `each` returns
/// `None`.
fn visit<'a>(
    mut message: &'a [u8],
    mut each: impl FnMut(u32, u64, &'a [u8]) -> Option<()>,
) -> Option<()> {
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let (number, length) = match wire_type {
            WireType::Varint => (decode_varint(&mut message).ok()?, 0),
            WireType::LengthDelimited => (0, decode_varint(&mut message).ok()?.try_into().ok()?),
            WireType::SixtyFourBit => (0, 8),
            WireType::ThirtyTwoBit | WireType::StartGroup | WireType::EndGroup => return None,
        };
        each(tag, number, message.split_off(..length)?)?;
    }
    Some(())
}
