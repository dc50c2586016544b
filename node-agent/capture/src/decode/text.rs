//! Converts record bytes to strings.

use crate::kernel_event::Text;

/// Returns an empty string without allocating, since a single record can contain thousands of empty
/// strings.
pub(super) fn empty() -> Text {
    Text::default()
}

/// Converts bytes to a string, replacing invalid UTF-8.
pub(super) fn lossy(bytes: &[u8]) -> Text {
    // Strict conversion is much faster for valid UTF-8.
    match str::from_utf8(bytes) {
        Ok("") => empty(),
        Ok(text) => text.into(),
        Err(_) => String::from_utf8_lossy(bytes).into(),
    }
}

/// Returns the bytes before the first NUL, or all of them if there is no NUL.
pub(super) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
