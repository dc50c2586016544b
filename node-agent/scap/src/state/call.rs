//! Looks up event parameters by name and decodes them.

use std::borrow::Cow;

use super::event_type::EventType;
use crate::file::CapturedEvent;
use crate::file::tables::{self, EventRow, ParameterKind};

/// A captured event (usually a syscall), together with the definition of its type.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) event: &'a CapturedEvent,
    pub(super) row: &'static EventRow,
    pub(super) event_type: &'static EventType,
}

impl<'a> Call<'a> {
    /// Returns `None` if the event type is unknown.
    pub(super) fn new(event: &'a CapturedEvent) -> Option<Self> {
        Some(Self {
            event,
            row: tables::event(event.code)?,
            event_type: EventType::from_code(event.code)?,
        })
    }

    /// Returns a parameter's raw bytes, or `None` if it's missing or empty.
    #[inline]
    pub(super) fn bytes(self, name: &str) -> Option<&'a [u8]> {
        self.event
            .values
            .get(self.row.position(name)?)
            .filter(|value| !value.is_empty())
    }

    /// Returns an integer parameter of any width.
    #[inline]
    pub(super) fn number(self, name: &str) -> Option<i64> {
        self.number_at(self.row.position(name)?)
    }

    /// Returns the integer parameter at `position`.
    pub(super) fn number_at(self, position: usize) -> Option<i64> {
        signed(
            self.row.parameters[position].kind,
            self.event.values.get(position)?,
        )
    }

    /// Returns an unsigned integer parameter.
    #[inline]
    pub(super) fn unsigned(self, name: &str) -> Option<u64> {
        self.bytes(name).and_then(unsigned)
    }

    /// Returns an unsigned integer parameter if it fits in 32 bits.
    #[inline]
    pub(super) fn unsigned_32(self, name: &str) -> Option<u32> {
        u32::try_from(self.unsigned(name)?).ok()
    }

    /// Returns a NUL-terminated string parameter.
    #[inline]
    pub(super) fn text(self, name: &str) -> Option<Cow<'a, str>> {
        self.bytes(name).map(text)
    }

    /// Returns whether the syscall has a non-negative return value.
    pub(super) fn succeeded(self) -> bool {
        self.result().is_some_and(|result| result >= 0)
    }

    /// Returns the syscall's result.
    pub(super) fn result(self) -> Option<i64> {
        if self.event_type.has_result {
            self.number_at(0)
        } else {
            None
        }
    }
}

/// Decodes a string, stopping at the first NUL.
pub(super) fn text(bytes: &[u8]) -> Cow<'_, str> {
    replace_invalid(&bytes[..memchr::memchr(0, bytes).unwrap_or(bytes.len())])
}

/// Splits a list of NUL-terminated strings. The final terminator is optional.
pub(super) fn split_nul_terminated(bytes: &[u8]) -> Vec<Cow<'_, str>> {
    if bytes.is_empty() {
        return Vec::new();
    }
    let bytes = bytes.strip_suffix(b"\0").unwrap_or(bytes);
    bytes
        .split(|byte| *byte == 0)
        .map(replace_invalid)
        .collect()
}

/// Replaces invalid UTF-8 and control characters with U+FFFD.
fn replace_invalid(bytes: &[u8]) -> Cow<'_, str> {
    // Unlike `all`, `fold` doesn't short-circuit, so the compiler can vectorize it.
    let is_printable = bytes
        .iter()
        .fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    match str::from_utf8(bytes) {
        Ok(text) if is_printable => text.into(),
        Ok(_) | Err(_) => String::from_utf8_lossy(bytes)
            .replace(char::is_control, "\u{fffd}")
            .into(),
    }
}

/// Decodes an unsigned number of 1, 2, 4 or 8 bytes.
pub(super) fn unsigned(bytes: &[u8]) -> Option<u64> {
    Some(match bytes.len() {
        1 => u64::from(bytes[0]),
        2 => u64::from(u16::from_le_bytes(*bytes.first_chunk()?)),
        4 => u64::from(u32::from_le_bytes(*bytes.first_chunk()?)),
        8 => u64::from_le_bytes(*bytes.first_chunk()?),
        _ => return None,
    })
}

/// Decodes an integer, sign-extending it if its type is signed.
pub(super) fn signed(kind: ParameterKind, bytes: &[u8]) -> Option<i64> {
    use ParameterKind::*;
    if let Ok(wide) = bytes.try_into() {
        return Some(i64::from_le_bytes(wide));
    }
    let number = unsigned(bytes)?;
    let needs_sign_extension = matches!(kind, I8 | I16 | I32 | Fd32 | Pid32);
    Some(match (needs_sign_extension, bytes.len()) {
        (true, 1) => i64::from(i8::from_le_bytes(*bytes.first_chunk()?)),
        (true, 2) => i64::from(i16::from_le_bytes(*bytes.first_chunk()?)),
        (true, 4) => i64::from(i32::from_le_bytes(*bytes.first_chunk()?)),
        _ => number.cast_signed(),
    })
}
