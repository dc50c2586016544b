//! Zero-copy access to encoded alerts, for hot paths that handle every alert.

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use tiercel_alert::{FieldValue, Priority};

use crate::v1;

/// The protobuf tag of the `text` variant in [`v1::FieldValue`].
const TEXT_TAG: u32 = 6;

/// The protobuf tag of `fields` in [`v1::Alert`].
const FIELDS_TAG: u32 = 7;

/// A borrowed view of an encoded [`v1::Alert`]. Doesn't include the alert's processes.
#[derive(Debug, Clone, PartialEq)]
pub struct AlertView<'a> {
    /// Nanoseconds since the Unix epoch.
    pub time: u64,
    pub rule: &'a str,
    pub priority: Priority,
    pub source: &'a str,
    pub hostname: &'a str,
    pub output: &'a str,
    /// The output fields in wire order. If a name is repeated, the first field wins.
    pub fields: Vec<(&'a str, ValueView<'a>)>,
    /// Sorted and deduplicated.
    pub tags: Vec<&'a str>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ValueView<'a> {
    Text(&'a str),
    /// Any value other than [`FieldValue::Text`].
    Other(FieldValue),
}

impl<'a> AlertView<'a> {
    /// Decodes an alert. Returns `None` if the bytes are invalid.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut time = 0;
        let mut priority = 0;
        let [mut rule, mut source, mut hostname, mut output] = [""; 4];
        let mut fields = Vec::with_capacity(32);
        let mut tags = Vec::new();

        // These protobuf tags must match `Alert` in `alert.proto`.
        visit_message(bytes, |tag, varint, bytes| {
            match tag {
                1 => time = varint,
                2 => rule = decode_text(bytes)?,
                3 => priority = varint,
                4 => source = decode_text(bytes)?,
                5 => hostname = decode_text(bytes)?,
                6 => output = decode_text(bytes)?,
                FIELDS_TAG => {
                    let [name, encoded_value] = split_field(bytes)?;
                    let field = (decode_text(name)?, decode_value(encoded_value)?);
                    if !name.is_empty() {
                        fields.push(field);
                    }
                }
                8 => tags.push(decode_text(bytes)?),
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

    /// Returns a field's value, or an empty string if the field is missing or isn't a string.
    pub fn text(&self, name: &str) -> &'a str {
        match self.fields.iter().find(|(key, _)| *key == name) {
            Some((_, ValueView::Text(text))) => text,
            Some((_, ValueView::Other(_))) | None => "",
        }
    }
}

/// Visits selected output fields of an encoded [`v1::Alert`], which is faster than decoding an
/// [`AlertView`]. Calls `select` with each field name and, if it returns `Some`, passes the result
/// and the field's value to `visitor`.
pub fn visit_fields<'a, T>(
    bytes: &'a [u8],
    select: impl Fn(&[u8]) -> Option<T>,
    mut visitor: impl FnMut(T, ValueView<'a>),
) {
    visit_message(bytes, |tag, _, field| {
        if tag == FIELDS_TAG {
            let [name, encoded_value] = split_field(field)?;
            if let Some(selected) = select(name) {
                visitor(selected, decode_value(encoded_value)?);
            }
        }
        Some(())
    });
}

/// Calls `visitor` with the PID and start time of every process in an encoded
/// [`v1::AlertProcesses`]. Stops at the first invalid process.
pub fn visit_processes(bytes: &[u8], mut visitor: impl FnMut([u64; 2])) {
    visit_message(bytes, |_, _, process| {
        // Tag 1 is the PID, and tag 2 is the start time.
        let mut pid_and_start_time = [0; 2];
        visit_message(process, |tag, varint, _| {
            if let Some(slot) = pid_and_start_time.get_mut(tag as usize - 1) {
                *slot = varint;
            }
            Some(())
        })?;
        visitor(pid_and_start_time);
        Some(())
    });
}

/// Splits an encoded [`v1::Field`] into its name and encoded value.
fn split_field(bytes: &[u8]) -> Option<[&[u8]; 2]> {
    // Tag 1 is the name, and tag 2 is the value. Missing parts are left empty.
    let mut parts = [&bytes[..0]; 2];
    visit_message(bytes, |tag, _, bytes| {
        if let Some(part) = parts.get_mut(tag as usize - 1) {
            *part = bytes;
        }
        Some(())
    })?;
    Some(parts)
}

/// Decodes a [`v1::FieldValue`].
fn decode_value(encoded_value: &[u8]) -> Option<ValueView<'_>> {
    // Borrow strings and decode everything else. As with any protobuf oneof, the last variant wins.
    let mut borrowed_text = None;
    visit_message(encoded_value, |tag, _, bytes| {
        borrowed_text = if tag == TEXT_TAG {
            Some(decode_text(bytes)?)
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

fn decode_text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Calls `visitor` for every protobuf field in a message, passing the tag (at least 1), the varint
/// value and the raw bytes. The bytes are empty for a varint field, and the varint value is 0 for
/// any other field. Returns `None` if the message is invalid, if it contains a group, or if
/// `visitor` returns `None`.
fn visit_message<'a>(
    mut message: &'a [u8],
    mut visitor: impl FnMut(u32, u64, &'a [u8]) -> Option<()>,
) -> Option<()> {
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let (varint, length) = match wire_type {
            WireType::Varint => (decode_varint(&mut message).ok()?, 0),
            WireType::LengthDelimited => (0, decode_varint(&mut message).ok()?.try_into().ok()?),
            WireType::SixtyFourBit => (0, 8),
            WireType::ThirtyTwoBit => (0, 4),
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        visitor(tag, varint, message.split_off(..length)?)?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use prost::encoding::{double, float, string, uint64};

    use super::*;

    #[test]
    fn unknown_fields_of_every_wire_type_are_ignored() {
        let alert = v1::Alert {
            rule: "Shell".to_owned(),
            ..v1::Alert::default()
        };
        let mut bytes = alert.encode_to_vec();
        uint64::encode(100, &1, &mut bytes);
        float::encode(101, &1.0, &mut bytes);
        double::encode(102, &1.0, &mut bytes);
        string::encode(103, &alert.rule, &mut bytes);

        assert_eq!(AlertView::decode(&bytes).unwrap().rule, "Shell");
    }
}
