//! The content type of a request.

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

/// Whether the content type of a request is `application/json`, with or without a character set.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE);
    let text = content_type.and_then(|value| value.to_str().ok());
    let media_type = text.and_then(|text| text.split(';').next());
    media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json"))
}
