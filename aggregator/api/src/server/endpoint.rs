//! Endpoints: a route, its permission, and an OpenAPI description that is derived from the types of
//! its handler.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

use super::extract::{Json, Path, RawBody, UrlQuery};
use crate::auth::{Permission, Principal};
use crate::{Api, ApiError};

/// One route.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) permission: Permission,
    /// Whether users with a scope can use the route, because it shows no alerts outside of the
    /// scope.
    pub(crate) obeys_scope: bool,
    pub(crate) is_paged: bool,
    pub(crate) describe: fn(&mut Operation<'_>),
    pub(crate) route: MethodRouter<Arc<Api>>,
}

/// Creates a route that the OpenAPI document describes. Changing the summary breaks generated
/// clients, which name a function after it: `List alerts` becomes `listAlerts`.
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
        ..Endpoint::compatible(method, path, permission, handler)
    }
}

impl Endpoint {
    /// Creates a route of another program's API, which our OpenAPI document does not describe.
    pub(crate) fn compatible<F, Extractors>(
        method: Method,
        path: &'static str,
        permission: Permission,
        handler: F,
    ) -> Self
    where
        F: Handler<Extractors, Arc<Api>>,
        Extractors: 'static,
    {
        let filter = MethodFilter::try_from(method.clone()).expect("all routes use common methods");
        let route = on(filter, handler);

        Self {
            method,
            path,
            tag: "",
            summary: "",
            permission,
            obeys_scope: false,
            is_paged: false,
            describe: |_| {},
            route,
        }
    }

    /// Permits the route to users who may see only some alerts.
    pub(crate) fn obeying_scope(self) -> Self {
        Self {
            obeys_scope: true,
            ..self
        }
    }

    /// Documents that a search has `limit` and `cursor`.
    pub(crate) fn paged(self) -> Self {
        Self {
            is_paged: true,
            ..self
        }
    }
}

/// A response that is already serialized, with the type `T` of its JSON document.
pub(crate) struct Text<T>(String, PhantomData<T>);

impl<T> Text<T> {
    pub(crate) fn new(text: String) -> Self {
        Self(text, PhantomData)
    }
}

impl<T> IntoResponse for Text<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

/// A JSON document of the type `T` that changes only with the release, so that clients can keep it.
pub(crate) struct Constant<T>(Response, PhantomData<T>);

impl<T: Serialize> Constant<T> {
    /// Responds with the document, or with 304 if the request shows that the client has it.
    pub(crate) fn new(document: &T, request: &Parts) -> Self {
        let body = serde_json::to_string(document).expect("a document has text keys");
        let tag = format!("\"{:08x}\"", crc32fast::hash(body.as_bytes()));

        // The header can list several tags, and a proxy that compresses marks them as weak.
        let mut known = request.headers.get_all(IF_NONE_MATCH).iter();
        let is_known = known.any(|tags| tags.to_str().is_ok_and(|tags| tags.contains(&tag)));

        let headers = [(ETAG, tag.as_str()), (CACHE_CONTROL, "no-cache")];
        let response = if is_known {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else {
            (headers, Text::<T>::new(body)).into_response()
        };
        Self(response, PhantomData)
    }
}

impl<T> IntoResponse for Constant<T> {
    fn into_response(self) -> Response {
        self.0
    }
}

/// Request and response of a handler.
pub(crate) struct Operation<'a> {
    pub(super) requests: &'a mut SchemaGenerator,
    pub(super) responses: &'a mut SchemaGenerator,
    /// The schema of the path parameters: one value, or a tuple if there are several.
    pub(super) path: Option<Schema>,
    /// Schemas of objects whose properties are the query parameters.
    pub(super) queries: Vec<Schema>,
    /// JSON body of the request.
    pub(super) body: Option<Schema>,
    /// Media types and schemas of the response; none for a redirect.
    pub(super) content: Vec<(&'static str, Schema)>,
}

impl Operation<'_> {
    pub(crate) fn returns<T: JsonSchema>(&mut self, media_type: &'static str) {
        self.content
            .push((media_type, self.responses.subschema_for::<T>()));
    }

    pub(super) fn add_query<T: JsonSchema>(&mut self) {
        self.queries.push(T::json_schema(self.requests));
    }
}

/// Adds an argument or the result of a handler to its description.
pub(crate) trait Describe {
    fn describe(_: &mut Operation<'_>) {}
}

impl Describe for State<Arc<Api>> {}
impl Describe for Principal {}
impl Describe for Parts {}
impl Describe for Result<Redirect, ApiError> {}

impl<T: JsonSchema> Describe for Path<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.path = Some(operation.requests.subschema_for::<T>());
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
        operation.body = Some(operation.requests.subschema_for::<T>());
    }
}

/// A signed body in the format of another program.
impl Describe for RawBody {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(json_schema!({"type": "object"}));
    }
}

impl Describe for Result<Bytes, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.content.push((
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
describe_json!(Json<T>, Text<T>, WithCookie<T>, Constant<T>);

/// A handler whose arguments and result all implement [`Describe`]. `Arguments` is their tuple.
pub(crate) trait DescribeHandler<Arguments> {
    fn describe(operation: &mut Operation<'_>);
}

macro_rules! describe_handler {
    ($($argument:ident)*) => {
        impl<F, Responding, $($argument),*> DescribeHandler<($($argument,)*)> for F
        where
            F: Fn($($argument),*) -> Responding,
            Responding: Future<Output: Describe>,
            $($argument: Describe,)*
        {
            fn describe(operation: &mut Operation<'_>) {
                $($argument::describe(operation);)*
                Responding::Output::describe(operation);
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

/// A JSON document, and a cookie to set.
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
