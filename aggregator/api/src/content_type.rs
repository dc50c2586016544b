//! Request content type checks.

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

/// Returns whether the request's content type is `application/json`, ignoring any charset.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE);
    let text = content_type.and_then(|value| value.to_str().ok());
    let media_type = text.and_then(|text| text.split(';').next());
    media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json"))
}
