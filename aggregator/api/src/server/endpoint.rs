//! Endpoint definitions and the response types that handlers return.
//!
//! An endpoint combines a route, its permission, and an OpenAPI description derived from the
//! handler's signature.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

use super::extract::{Json, Path, RawBody, UrlQuery};
use crate::auth::{Permission, Principal};
use crate::{Api, ApiError};

/// A route and its metadata.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) permission: Permission,
    /// Whether the route is available to scoped users. If so, it must not expose alerts outside the
    /// caller's scope.
    pub(crate) is_scope_aware: bool,
    pub(crate) is_paged: bool,
    pub(crate) is_stable: bool,
    pub(crate) describe: fn(&mut Operation<'_>),
    pub(crate) route: MethodRouter<Arc<Api>>,
}

/// Creates a route that appears in the OpenAPI document. Changing the summary breaks generated
/// clients, which derive function names from it: `List alerts` becomes `listAlerts`.
pub(crate) fn route<F, Extractors, Arguments>(
    method: Method,
    path: &'static str,
    summary: &'static str,
    permission: Permission,
    handler: F,
) -> Endpoint
where
    F: Handler<Extractors, Arc<Api>> + DescribeHandler<Arguments>,
    Extractors: 'static,
{
    Endpoint {
        summary,
        describe: F::describe,
        ..Endpoint::compat(method, path, permission, handler)
    }
}

impl Endpoint {
    /// Creates a third-party compatibility route, which doesn't appear in the OpenAPI document.
    pub(crate) fn compat<F, Extractors>(
        method: Method,
        path: &'static str,
        permission: Permission,
        handler: F,
    ) -> Self
    where
        F: Handler<Extractors, Arc<Api>>,
        Extractors: 'static,
    {
        let filter =
            MethodFilter::try_from(method.clone()).expect("all routes use standard HTTP methods");
        let route = on(filter, handler);

        Self {
            method,
            path,
            tag: "",
            summary: "",
            permission,
            is_scope_aware: false,
            is_paged: false,
            is_stable: false,
            describe: |_| {},
            route,
        }
    }

    /// Makes the route available to scoped users. The handler must enforce the scope.
    pub(crate) fn scope_aware(self) -> Self {
        Self {
            is_scope_aware: true,
            ..self
        }
    }

    /// Promises that later releases keep the route compatible. See `docs/reference/stability.md`.
    pub(crate) fn stable(self) -> Self {
        Self {
            is_stable: true,
            ..self
        }
    }

    /// Documents the `limit` and `cursor` pagination parameters.
    pub(crate) fn paged(self) -> Self {
        Self {
            is_paged: true,
            ..self
        }
    }
}

/// A pre-serialized JSON response whose schema is `T`.
pub(crate) struct RawJson<T>(String, PhantomData<T>);

impl<T> RawJson<T> {
    pub(crate) fn new(text: String) -> Self {
        Self(text, PhantomData)
    }
}

impl<T> IntoResponse for RawJson<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

/// A JSON response that changes only between releases, so clients can cache it.
pub(crate) struct Cacheable<T>(Response, PhantomData<T>);

impl<T: Serialize> Cacheable<T> {
    /// Responds with the document, or with 304 if the client's ETag matches.
    pub(crate) fn new(document: &T, request: &Parts) -> Self {
        let body = serde_json::to_string(document).expect("all map keys are strings");
        let tag = format!("\"{:08x}\"", crc32fast::hash(body.as_bytes()));

        // The header can list multiple ETags, and a compressing proxy marks them as weak.
        let mut client_tags = request.headers.get_all(IF_NONE_MATCH).iter();
        let is_cached = client_tags.any(|tags| tags.to_str().is_ok_and(|tags| tags.contains(&tag)));

        let headers = [(ETAG, tag.as_str()), (CACHE_CONTROL, "no-cache")];
        let response = if is_cached {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else {
            (headers, RawJson::<T>::new(body)).into_response()
        };
        Self(response, PhantomData)
    }
}

impl<T> IntoResponse for Cacheable<T> {
    fn into_response(self) -> Response {
        self.0
    }
}

/// The request and response schemas for a handler.
pub(crate) struct Operation<'a> {
    pub(super) request_generator: &'a mut SchemaGenerator,
    pub(super) response_generator: &'a mut SchemaGenerator,
    /// The schema of the path parameters: one value, or a tuple if there are several.
    pub(super) path: Option<Schema>,
    /// Schemas of objects whose properties are the query parameters.
    pub(super) queries: Vec<Schema>,
    /// The schema of the JSON request body.
    pub(super) body: Option<Schema>,
    /// Pairs of media type and schema. Empty for a redirect.
    pub(super) response_content: Vec<(&'static str, Schema)>,
}

impl Operation<'_> {
    pub(crate) fn returns<T: JsonSchema>(&mut self, media_type: &'static str) {
        self.response_content
            .push((media_type, self.response_generator.subschema_for::<T>()));
    }

    pub(super) fn add_query<T: JsonSchema>(&mut self) {
        self.queries.push(T::json_schema(self.request_generator));
    }
}

/// Adds a handler argument or return type to the OpenAPI operation.
pub(crate) trait Describe {
    fn describe(_: &mut Operation<'_>) {}
}

impl Describe for State<Arc<Api>> {}
impl Describe for Principal {}
impl Describe for Parts {}
impl Describe for Result<Redirect, ApiError> {}

impl<T: JsonSchema> Describe for Path<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.path = Some(operation.request_generator.subschema_for::<T>());
    }
}

impl<T: JsonSchema> Describe for UrlQuery<T> {
    fn describe(operation: &mut Operation<'_>) {
        // Only searches read their parameters as a list of pairs.
        if T::schema_id() == Vec::<(String, String)>::schema_id() {
            operation.add_query::<tiercel_rest::SearchQuery>();
        } else {
            operation.add_query::<T>();
        }
    }
}

impl<T: JsonSchema> Describe for Json<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(operation.request_generator.subschema_for::<T>());
    }
}

/// Raw bodies are signed JSON in a third-party format, so describe them as generic objects.
impl Describe for RawBody {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(json_schema!({"type": "object"}));
    }
}

impl Describe for Result<(HeaderMap, Bytes), ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.response_content.push((
            "application/octet-stream",
            json_schema!({"type": "string", "format": "binary"}),
        ));
    }
}

macro_rules! describe_json {
    ($($response:ty),+) => {
        $(impl<T: JsonSchema> Describe for Result<$response, ApiError> {
            fn describe(operation: &mut Operation<'_>) {
                operation.returns::<T>("application/json");
            }
        })+
    };
}
describe_json!(Json<T>, RawJson<T>, WithCookie<T>, Cacheable<T>);

/// A handler whose argument and return types all implement [`Describe`]. `Arguments` is the tuple
/// of argument types.
pub(crate) trait DescribeHandler<Arguments> {
    fn describe(operation: &mut Operation<'_>);
}

macro_rules! describe_handler {
    ($($argument:ident)*) => {
        impl<F, Fut, $($argument),*> DescribeHandler<($($argument,)*)> for F
        where
            F: Fn($($argument),*) -> Fut,
            Fut: Future<Output: Describe>,
            $($argument: Describe,)*
        {
            fn describe(operation: &mut Operation<'_>) {
                $($argument::describe(operation);)*
                Fut::Output::describe(operation);
            }
        }
    };
}
describe_handler!();
describe_handler!(A);
describe_handler!(A B);
describe_handler!(A B C);
describe_handler!(A B C D);
describe_handler!(A B C D E);

/// A JSON response that also sets a cookie.
pub(crate) struct WithCookie<T>(pub(crate) T, pub(crate) String);

impl<T: Serialize> IntoResponse for WithCookie<T> {
    fn into_response(self) -> Response {
        let Self(document, cookie) = self;
        ([(SET_COOKIE, cookie)], Json(document)).into_response()
    }
}

/// Redirects the browser and sets cookies.
pub(crate) struct Redirect {
    pub(crate) location: String,
    pub(crate) cookies: Vec<String>,
}

impl IntoResponse for Redirect {
    fn into_response(self) -> Response {
        let cookies = self.cookies.into_iter().map(|cookie| (SET_COOKIE, cookie));
        let location = [(LOCATION, self.location)];
        (StatusCode::SEE_OTHER, location, AppendHeaders(cookies)).into_response()
    }
}
