//! Request extractors. Unlike axum's, they fail with an [`ApiError`] and enforce the server's body
//! limits.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_http_server::read_body;

use crate::ApiError;
use crate::content_type::is_json;

/// Maximum request body size. Large bodies include rule bundles and alerts posted to
/// `/routes/test`.
const BODY_BYTES_MAX: usize = 256 << 10;

const JSON_HINT: &str = "send JSON with Content-Type application/json";

/// Extracts path parameters as a single value or a tuple.
pub(crate) struct Path<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match axum::extract::Path::from_request_parts(request, state).await {
            Ok(axum::extract::Path(parameters)) => Ok(Self(parameters)),
            Err(rejection) => Err(invalid_parameter(rejection.body_text())),
        }
    }
}

/// Extracts query string parameters.
pub(crate) struct UrlQuery<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for UrlQuery<T> {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ApiError> {
        serde_urlencoded::from_str(request.uri.query().unwrap_or_default())
            .map(Self)
            .map_err(|error| invalid_parameter(format!("invalid query: {error}")))
    }
}

fn invalid_parameter(message: String) -> ApiError {
    ApiError::InvalidParameter {
        message,
        hint: "see GET /api/v1/openapi.json".to_owned(),
    }
}

/// Extracts the unparsed request body.
pub(crate) struct RawBody(pub(crate) Vec<u8>);

impl<S: Sync> FromRequest<S> for RawBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        read_body(request.into_body(), BODY_BYTES_MAX)
            .await
            .map(Self)
            .map_err(|error| ApiError::invalid_parameter("body", error, JSON_HINT))
    }
}

/// A JSON request or response body.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        if !is_json(request.headers()) {
            return Err(ApiError::invalid_parameter("body", "not JSON", JSON_HINT));
        }

        let RawBody(body) = RawBody::from_request(request, state).await?;
        serde_json::from_slice(&body)
            .map(Self)
            .map_err(|error| ApiError::invalid_parameter("body", error, JSON_HINT))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        tiercel_http_server::Json(self.0).into_response()
    }
}
