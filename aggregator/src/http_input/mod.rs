//! HTTP input for Falco's `http_output`, other senders for falcosidekick, and log shippers.
//!
//! Falco does not read the response and never repeats an alert. So every alert that can be read is stored, a request waits
//! during an election, and rejected alerts are reported to the operator. 200 means that a quorum has stored all alerts of
//! the request. Without a token or client certificates anybody can send alerts, so the default is to listen on loopback.

mod body;
mod handlers;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use actix_web::body::MessageBody;
use actix_web::dev::{Server, ServiceRequest, ServiceResponse};
use actix_web::error::ErrorForbidden;
use actix_web::http::header::{ContentType, HOST, ORIGIN};
use actix_web::middleware::{DefaultHeaders, Next, from_fn};
use actix_web::{App, HttpRequest, HttpResponse, web};
use rustls::ServerConfig;
use tiercel_api::{StoreAlerts, Token, readiness};
use tiercel_http_server::Settings;

use crate::ingest::Parser;
use crate::metrics::{CONTENT_TYPE, Metrics};

/// Twice the number of requests that can wait for the cluster, so that `/healthz` and `/metrics` respond meanwhile.
const SETTINGS: Settings = Settings {
    key: "listen.http_input",
    workers: 2,
    connections_max: 2048,
    cancels_requests: false,
};

/// Shared data of the request handlers.
#[derive(Clone)]
pub struct HttpInput {
    pub spool: Arc<dyn StoreAlerts>,
    /// Applies the routes of this node to alerts.
    pub parser: Parser,
    /// Senders must present it, if there is one.
    pub token: Option<Token>,
    /// Source of `/metrics`. Requests are counted in its `inputs`.
    pub metrics: Metrics,
}

impl std::fmt::Debug for HttpInput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("HttpInput")
    }
}

/// Serves the HTTP input on a bound socket until the returned server is stopped, with TLS if `tls` is set.
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerConfig>,
    input: HttpInput,
) -> io::Result<Server> {
    let input = web::Data::new(input);
    tiercel_http_server::serve(listener, SETTINGS, tls, move || {
        App::new()
            .app_data(input.clone())
            .wrap(from_fn(reject_web_pages))
            .wrap(DefaultHeaders::new().add(("X-Content-Type-Options", "nosniff")))
            .route("/test", web::to(handlers::test))
            // The URL of a sender may have any path, as with falcosidekick, also one of those below.
            .route("/{path:.*}", web::post().to(handlers::alerts))
            .route("/ping", web::to(async || "pong\n"))
            .route("/healthz", web::to(healthz))
            .route("/readyz", web::to(readyz))
            .route("/metrics", web::to(metrics))
            .route("/{path:.*}", web::to(handlers::wrong_method))
    })
}

/// Rejects what a web page makes a browser send. Otherwise any site could forge alerts through the browser of an operator.
/// Falco and log shippers send neither header, and a person who opens `/metrics` sends `none`.
async fn reject_web_pages(
    request: ServiceRequest,
    next: Next<impl MessageBody>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let headers = request.headers();
    if headers.contains_key(ORIGIN)
        || headers
            .get("sec-fetch-site")
            .is_some_and(|site| site != "none")
    {
        return Err(ErrorForbidden("requests of web pages are not accepted\n"));
    }
    next.call(request).await
}

/// Liveness probe: reports only that the process responds.
async fn healthz() -> HttpResponse {
    HttpResponse::Ok()
        .content_type(ContentType::json())
        .body("{\"status\": \"ok\"}")
}

async fn readyz(input: web::Data<HttpInput>, request: HttpRequest) -> HttpResponse {
    readiness::answer(&*input.metrics.view, &request)
}

async fn metrics(input: web::Data<HttpInput>, request: HttpRequest) -> HttpResponse {
    // Other members get it with each probe, so it must be short.
    let target = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .filter(|host| host.len() < 300);
    HttpResponse::Ok()
        .content_type(CONTENT_TYPE)
        .body(input.metrics.scrape(target.unwrap_or_default()).await)
}
