//! Limits for the bodies of requests.

use actix_web::{ResponseError, web};

use crate::ApiError;

/// Limit for a matcher and for a comment. Every member keeps them in memory.
pub(crate) const TEXT_BYTES_MAX: usize = 2 << 10;

/// Limit for request bodies. The largest ones are alerts for `/routes/test`.
const BODY_BYTES_MAX: usize = 256 << 10;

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

/// Returns the settings for request bodies.
pub(crate) fn body<E: ResponseError + From<ApiError> + 'static>() -> web::JsonConfig {
    web::JsonConfig::default()
        .limit(BODY_BYTES_MAX)
        .error_handler(|error, _| {
            E::from(ApiError::parameter(
                "body",
                error,
                "JSON with content-type application/json",
            ))
            .into()
        })
}
