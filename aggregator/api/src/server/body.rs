//! Checks of the texts and times in the bodies of requests.

use tiercel_state::UnixMillis;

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

/// Parses a time in RFC 3339. `name` is the member of the body that contains it.
pub(crate) fn parse_time(name: &'static str, text: &str) -> Result<UnixMillis, ApiError> {
    let time = text.parse::<jiff::Timestamp>();
    let time = time
        .map_err(|error| ApiError::parameter(name, error, "a time such as 2026-01-31T12:00:00Z"))?;
    Ok(UnixMillis(
        u64::try_from(time.as_millisecond()).unwrap_or(0),
    ))
}
