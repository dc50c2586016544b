//! Converts the bytes of a record to text.

use crate::kernel_event::Text;

/// Returns an empty text without an allocation. A record can contain thousands of empty texts.
pub(super) fn empty() -> Text {
    Text::default()
}

/// Converts bytes to text, and replaces invalid UTF-8.
pub(super) fn lossy(bytes: &[u8]) -> Text {
    // The strict conversion is much faster for valid text.
    match str::from_utf8(bytes) {
        Ok("") => empty(),
        Ok(text) => text.into(),
        Err(_) => String::from_utf8_lossy(bytes).into(),
    }
}

/// Returns the bytes before the first zero byte, or all bytes if there is none.
pub(super) fn until_zero(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
