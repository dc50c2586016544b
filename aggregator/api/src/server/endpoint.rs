//! A route with its permission, and its description from the types of its handler.

use std::marker::PhantomData;

use actix_web::dev::Handler;
use actix_web::http::Method;
use actix_web::http::header::{
    CACHE_CONTROL, ContentType, ETag, EntityTag, Header as _, IfNoneMatch, LOCATION, SET_COOKIE,
};
use actix_web::{FromRequest, HttpRequest, HttpResponse, Responder, Route, web};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

use crate::auth::{Permission, Sender};
use crate::{Api, ApiError};

/// One route.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) permission: Permission,
    /// Whether users who may see only some alerts can use it: it shows them no others.
    pub(crate) obeys_scope: bool,
    pub(crate) is_paged: bool,
    pub(crate) describe: fn(&mut Operation<'_>),
    pub(crate) route: Route,
}

/// Creates a route that the OpenAPI document describes. The summary also names the function in generated clients:
/// `List alerts` becomes `listAlerts`, so changing it breaks them.
pub(crate) fn route<F, Arguments>(
    method: Method,
    path: &'static str,
    summary: &'static str,
    permission: Permission,
    handler: F,
) -> Endpoint
where
    F: Handler<Arguments>,
    Arguments: FromRequest + Describe + 'static,
    F::Output: Responder + Describe + 'static,
{
    let describe = |operation: &mut Operation<'_>| {
        Arguments::describe(operation);
        F::Output::describe(operation);
    };
    Endpoint {
        summary,
        describe,
        ..Endpoint::compatible(method, path, permission, handler)
    }
}

impl Endpoint {
    /// A route of another program, which documents it.
    pub(crate) fn compatible<F, Arguments>(
        method: Method,
        path: &'static str,
        permission: Permission,
        handler: F,
    ) -> Self
    where
        F: Handler<Arguments>,
        Arguments: FromRequest + 'static,
        F::Output: Responder + 'static,
    {
        let route = web::to(handler);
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

impl<T> Responder for Text<T> {
    type Body = actix_web::body::BoxBody;

    fn respond_to(self, _: &HttpRequest) -> HttpResponse {
        HttpResponse::Ok()
            .content_type(ContentType::json())
            .body(self.0)
    }
}

/// A response that changes only with the release, so that clients can keep it.
pub(crate) struct Constant<T>(pub(crate) T);

impl<T: Serialize> Responder for Constant<T> {
    type Body = actix_web::body::BoxBody;

    fn respond_to(self, request: &HttpRequest) -> HttpResponse {
        let Ok(body) = serde_json::to_vec(&self.0) else {
            return HttpResponse::InternalServerError().finish();
        };
        let tag = EntityTag::new_strong(format!("{:08x}", crc32fast::hash(&body)));
        let is_known = match IfNoneMatch::parse(request) {
            Ok(IfNoneMatch::Items(known)) => known.iter().any(|known| known.weak_eq(&tag)),
            Ok(IfNoneMatch::Any) | Err(_) => false,
        };
        let mut response = if is_known {
            HttpResponse::NotModified()
        } else {
            HttpResponse::Ok()
        };
        response
            .insert_header(ETag(tag))
            .insert_header((CACHE_CONTROL, "no-cache"));
        if is_known {
            response.finish()
        } else {
            response.content_type(ContentType::json()).body(body)
        }
    }
}

/// Request and response of a handler.
pub(crate) struct Operation<'a> {
    pub(super) requests: &'a mut SchemaGenerator,
    pub(super) responses: &'a mut SchemaGenerator,
    /// Schema of the only parameter in the path, or of a tuple.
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

impl Describe for () {}
impl Describe for web::Data<Api> {}
impl Describe for Sender {}
impl Describe for HttpRequest {}
impl Describe for Result<Redirect, ApiError> {}

impl<T: JsonSchema> Describe for web::Path<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.path = Some(operation.requests.subschema_for::<T>());
    }
}

impl<T: JsonSchema> Describe for web::Query<T> {
    fn describe(operation: &mut Operation<'_>) {
        // Only searches read their parameters as a list of pairs.
        if T::schema_id() == Vec::<(String, String)>::schema_id() {
            operation.add_query::<tiercel_rest::SearchQuery>();
        } else {
            operation.add_query::<T>();
        }
    }
}

impl<T: JsonSchema> Describe for web::Json<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(operation.requests.subschema_for::<T>());
    }
}

/// A signed body in the format of another program.
impl Describe for web::Bytes {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(json_schema!({"type": "object"}));
    }
}

impl Describe for Result<web::Bytes, ApiError> {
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
describe_json!(web::Json<T>, Text<T>, WithCookie<T>, Constant<T>);

macro_rules! describe_arguments {
    ($($argument:ident)+) => {
        impl<$($argument: Describe),+> Describe for ($($argument,)+) {
            fn describe(operation: &mut Operation<'_>) {
                $($argument::describe(operation);)+
            }
        }
    };
}
describe_arguments!(A);
describe_arguments!(A B);
describe_arguments!(A B C);
describe_arguments!(A B C D);
describe_arguments!(A B C D E);

/// A JSON document, and a cookie to set.
pub(crate) struct WithCookie<T>(pub(crate) T, pub(crate) String);

impl<T: Serialize> Responder for WithCookie<T> {
    type Body = actix_web::body::BoxBody;

    fn respond_to(self, _: &HttpRequest) -> HttpResponse {
        HttpResponse::Ok()
            .insert_header((SET_COOKIE, self.1))
            .json(self.0)
    }
}

/// Redirects the browser and sets cookies.
pub(crate) struct Redirect {
    pub(crate) location: String,
    pub(crate) cookies: Vec<String>,
}

impl Responder for Redirect {
    type Body = actix_web::body::BoxBody;

    fn respond_to(self, _: &HttpRequest) -> HttpResponse {
        let mut response = HttpResponse::SeeOther();
        for cookie in self.cookies {
            response.append_header((SET_COOKIE, cookie));
        }
        response.insert_header((LOCATION, self.location)).finish()
    }
}
