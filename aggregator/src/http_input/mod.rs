//! The HTTP input, which accepts alerts from Falco's `http_output`, other falcosidekick clients and
//! log shippers.
//!
//! Falco ignores the response and never retries, so we store every alert that we can parse, hold
//! requests during elections, and report rejected alerts to the operator. A 200 response means that
//! a quorum has stored every alert in the request. Even on loopback, any local user could forge
//! alerts, so the listener serves only probes and metrics until the input is configured.

mod body;
mod handlers;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, ORIGIN, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, post};
use rustls::ServerConfig;
use tiercel_api::{StoreAlerts, readiness};
use tiercel_http_server::{Limits, Protocol, RunningServer, Server};
use tiercel_tls::Rejections;

use crate::ingest::Parser;
use crate::metrics::{self, Metrics};

const THREADS: usize = 2;

/// The connection limit. It's also the per-certificate limit, because all senders may share one
/// certificate. It's higher than the number of requests that can be waiting on the cluster, so that
/// `/healthz` and `/metrics` stay responsive.
const CONNECTIONS_MAX: usize = 1536;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancel_on_disconnect: false,
    },
    anonymous_connections_max: CONNECTIONS_MAX,
    connections_per_certificate_max: CONNECTIONS_MAX,
    streams_max: 1,
    // Keep this small, because the listener allows many connections.
    headers_bytes_max: 8 << 10,
    body_timeout: Duration::from_secs(60),
    buffered_bytes_max: crate::memory::HTTP_INPUT_BUFFERED_BYTES_MAX,
};

/// State shared by the request handlers.
#[derive(Clone)]
pub struct HttpInput {
    pub spool: Arc<dyn StoreAlerts>,
    /// Routes alerts and provides the active configuration.
    pub parser: Parser,
    /// Serves `/metrics` and counts requests.
    pub metrics: Metrics,
    /// Whether the TLS handshake has already authenticated every sender.
    pub requires_client_certificate: bool,
}

impl std::fmt::Debug for HttpInput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("HttpInput")
    }
}

/// Serves the HTTP input on `listener` until the returned server is stopped. Uses TLS if `tls` is
/// set.
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerConfig>,
    rejections: Rejections,
    input: HttpInput,
) -> io::Result<RunningServer> {
    // Like falcosidekick, accept alerts on any path except `/test`. The usual path, `/`, has its
    // own route only because that's faster than the fallback.
    let alerts = || post(handlers::alerts);
    let router = Router::new()
        .route("/", alerts().fallback(handlers::wrong_method))
        .route("/test", any(handlers::test))
        .route("/ping", alerts().fallback(async || "pong\n"))
        .route("/healthz", alerts().fallback(healthz))
        .route("/readyz", alerts().fallback(readyz))
        .route("/metrics", alerts().fallback(scrape))
        .fallback(alerts().fallback(handlers::wrong_method))
        .layer(from_fn(reject_web_pages))
        .with_state(Arc::new(input));

    Server::new("listen.http_input", LIMITS, router, rejections)
        .with_tls(tls)
        .start(listener.into(), THREADS)
}

/// Rejects requests that a browser sends on behalf of a web page. Without this check, any site
/// could forge alerts through an operator's browser.
async fn reject_web_pages(request: Request, next: Next) -> Response {
    let mut response = if is_from_web_page(request.headers()) {
        let message = "requests from web pages are not allowed\n";
        (StatusCode::FORBIDDEN, message).into_response()
    } else {
        next.run(request).await
    };

    // Error responses echo the sender's input, so browsers must not interpret them as HTML.
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

/// Returns whether a web page initiated this request. Falco and log shippers send neither `Origin`
/// nor `Sec-Fetch-Site`. Browsers send `Sec-Fetch-Site: none` when a user opens `/metrics`
/// directly.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    headers.contains_key(ORIGIN) || site.is_some_and(|site| site != "none")
}

/// The liveness probe. Succeeds as long as the process is responsive.
async fn healthz() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], "{\"status\": \"ok\"}")
}

async fn readyz(State(input): State<Arc<HttpInput>>, url: Uri) -> Response {
    readiness::respond(&*input.metrics.view, &url)
}

/// falcosidekick serves its metrics on the same port as its input.
async fn scrape(State(input): State<Arc<HttpInput>>, headers: HeaderMap) -> Response {
    metrics::scrape(State(input.metrics.clone()), headers).await
}
