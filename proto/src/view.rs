//! Reads encoded alerts without copying their texts, for code that every alert passes.

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use tiercel_alert::{FieldValue, Priority};

use crate::v1;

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
    /// In the order of the message. Of two fields with the same name, the first one counts.
    pub fields: Vec<(&'a str, ValueView<'a>)>,
    /// Sorted and without duplicates.
    pub tags: Vec<&'a str>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ValueView<'a> {
    Text(&'a str),
    /// Never [`FieldValue::Text`].
    Other(FieldValue),
}

impl<'a> AlertView<'a> {
    /// Returns `None` if the bytes are no alert.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (mut time, mut priority) = (0, 0);
        let [mut rule, mut source, mut hostname, mut output] = [""; 4];
        let (mut fields, mut tags) = (Vec::with_capacity(32), Vec::new());
        visit(bytes, |tag, number, bytes| {
            match tag {
                1 => time = number,
                2 => rule = text(bytes)?,
                3 => priority = number,
                4 => source = text(bytes)?,
                5 => hostname = text(bytes)?,
                6 => output = text(bytes)?,
                7 => fields.extend(Some(field(bytes)?).filter(|(name, _)| !name.is_empty())),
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

/// Calls `each` with PID and start time of the processes in an encoded [`v1::AlertProcesses`], up to the first invalid one.
pub fn visit_processes(bytes: &[u8], mut each: impl FnMut([u64; 2])) {
    visit(bytes, |_, _, process| {
        let mut numbers = [0; 2];
        visit(process, |tag, number, _| {
            numbers
                .get_mut(tag as usize - 1)
                .into_iter()
                .for_each(|known| *known = number);
            Some(())
        })?;
        each(numbers);
        Some(())
    });
}

fn field(bytes: &[u8]) -> Option<(&str, ValueView<'_>)> {
    let mut parts = [&bytes[..0]; 2];
    visit(bytes, |tag, _, bytes| {
        parts
            .get_mut(tag as usize - 1)
            .into_iter()
            .for_each(|part| *part = bytes);
        Some(())
    })?;
    let [name, encoded] = parts;
    let mut value = None;
    visit(encoded, |tag, _, bytes| {
        value = if tag == 6 {
            Some(ValueView::Text(text(bytes)?))
        } else {
            None
        };
        Some(())
    })?;
    let other = || {
        Some(ValueView::Other(
            v1::FieldValue::decode(encoded).ok()?.into(),
        ))
    };
    Some((text(name)?, value.or_else(other)?))
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Calls `each` with the tag of each field of a message, which is at least 1, and its value: a number or bytes.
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
