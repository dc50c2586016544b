//! Validation of strings and timestamps in request bodies.

use tiercel_state::UnixMillis;

use crate::ApiError;

/// Maximum size of a user-supplied string, such as a matcher or comment. Every member keeps these
/// strings in memory.
pub(crate) const TEXT_BYTES_MAX: usize = 2 << 10;

/// Checks that `text` doesn't exceed [`TEXT_BYTES_MAX`].
pub(crate) fn bounded_text(field_name: &str, text: String) -> Result<String, ApiError> {
    match text.len() {
        0..=TEXT_BYTES_MAX => Ok(text),
        length => Err(ApiError::invalid_parameter(
            field_name,
            format!("too long ({length} bytes)"),
            format!("use at most {TEXT_BYTES_MAX} bytes"),
        )),
    }
}

/// Parses an RFC 3339 timestamp.
pub(crate) fn parse_time(field_name: &'static str, text: &str) -> Result<UnixMillis, ApiError> {
    let time = text.parse::<jiff::Timestamp>();
    let time = time.map_err(|error| {
        ApiError::invalid_parameter(
            field_name,
            error,
            "use a timestamp such as 2026-01-31T12:00:00Z",
        )
    })?;
    Ok(UnixMillis(
        u64::try_from(time.as_millisecond()).unwrap_or(0),
    ))
}
