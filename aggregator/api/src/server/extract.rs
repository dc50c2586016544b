//! The arguments that handlers take from a request. Unlike those of axum, they fail with an
//! [`ApiError`], and they read bodies within the limits of the server.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_http_server::read_body;

use crate::ApiError;
use crate::content_type::is_json;

/// The limit for the body of a request. The largest ones are alerts for `/routes/test`.
const BODY_BYTES_MAX: usize = 256 << 10;

const JSON_HINT: &str = "JSON with content-type application/json";

/// The parameters in the path of a request: one value, or a tuple.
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

/// The parameters after the `?` in the URL of a request.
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

/// The body of a request as it was sent.
pub(crate) struct RawBody(pub(crate) Vec<u8>);

impl<S: Sync> FromRequest<S> for RawBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        read_body(request.into_body(), BODY_BYTES_MAX)
            .await
            .map(Self)
            .map_err(|error| ApiError::parameter("body", error, JSON_HINT))
    }
}

/// A JSON document in the body of a request or a response.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        if !is_json(request.headers()) {
            return Err(ApiError::parameter("body", "not JSON", JSON_HINT));
        }

        let RawBody(body) = RawBody::from_request(request, state).await?;
        serde_json::from_slice(&body)
            .map(Self)
            .map_err(|error| ApiError::parameter("body", error, JSON_HINT))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        axum::Json(self.0).into_response()
    }
}
