//! Limits for the texts in the bodies of requests.

use crate::ApiError;

/// Limit for a matcher and for a comment. Every member keeps them in memory.
pub(crate) const TEXT_BYTES_MAX: usize = 2 << 10;

/// Checks the length of a text that every member keeps in memory.
pub(crate) fn bounded_text(name: &str, text: String) -> Result<String, ApiError> {
    match text.len() {
        0..=TEXT_BYTES_MAX => Ok(text),
        length => Err(ApiError::parameter(
            name,
            format!("has {length} bytes"),
            format!("at most {TEXT_BYTES_MAX} bytes"),
        )),
    }
}
