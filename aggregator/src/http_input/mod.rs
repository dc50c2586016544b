//! HTTP input for Falco's `http_output`, other senders for falcosidekick, and log shippers.
//!
//! Falco does not read the response and never repeats an alert. So every alert that can be read is
//! stored, a request waits during an election, and rejected alerts are reported to the operator.
//! 200 means that a quorum has stored all alerts of the request. Without a token or client
//! certificates anybody can send alerts, so the default is to listen on loopback.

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
use axum::http::header::{CONTENT_TYPE, HOST, ORIGIN, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, post};
use rustls::ServerConfig;
use tiercel_api::{StoreAlerts, Token, readiness};
use tiercel_http_server::{Limits, Protocol, RunningServer, Server};
use tiercel_tls::Rejections;

use crate::ingest::Parser;
use crate::metrics::{self, Metrics};

const THREADS: usize = 2;

/// Limit for connections, also per certificate, because all senders may share one. It exceeds the
/// number of requests that can wait for the cluster, so that `/healthz` and `/metrics` still
/// respond.
const CONNECTIONS_MAX: usize = 1536;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancels_requests: false,
    },
    anonymous_connections_max: CONNECTIONS_MAX,
    connections_per_certificate_max: CONNECTIONS_MAX,
    streams_max: 1,
    // This limit is small because the listener has many connections.
    headers_bytes_max: 8 << 10,
    body_timeout: Duration::from_secs(60),
    buffered_bytes_max: 5 * body::BODY_BYTES_MAX,
};

/// Other members get the value of the header `Host` with each probe, so it must be short.
const HOST_BYTES_MAX: usize = 300;

/// Shared data of the request handlers.
#[derive(Clone)]
pub struct HttpInput {
    pub spool: Arc<dyn StoreAlerts>,
    /// Applies the routes of this node to alerts.
    pub parser: Parser,
    /// Masks the secrets in alerts, unless redaction is disabled.
    pub redactor: Option<tiercel_alert::Redactor>,
    /// The token that senders must present, if one is configured.
    pub token: Option<Token>,
    /// Source of `/metrics`. Requests are counted in its `inputs`.
    pub metrics: Metrics,
}

impl std::fmt::Debug for HttpInput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("HttpInput")
    }
}

/// Serves the HTTP input on a bound socket until the returned server is stopped, with TLS if `tls`
/// is set.
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerConfig>,
    rejections: Rejections,
    input: HttpInput,
) -> io::Result<RunningServer> {
    // A sender may post alerts to any path except `/test`, as with falcosidekick. The usual path,
    // `/`, has a route of its own only because the router finds that faster than the fallback.
    let alerts = || post(handlers::alerts);
    let router = Router::new()
        .route("/", alerts().fallback(handlers::wrong_method))
        .route("/test", any(handlers::test))
        .route("/ping", alerts().fallback(async || "pong\n"))
        .route("/healthz", alerts().fallback(healthz))
        .route("/readyz", alerts().fallback(readyz))
        .route("/metrics", alerts().fallback(scrape))
        .fallback(alerts().fallback(handlers::wrong_method))
        .layer(from_fn(guard_browsers))
        .with_state(Arc::new(input));

    Server::new("listen.http_input", LIMITS, router, rejections)
        .with_tls(tls)
        .start(listener.into(), THREADS)
}

/// Rejects requests that a browser sends on behalf of a web page. Without this check, any site
/// could forge alerts through the browser of an operator.
async fn guard_browsers(request: Request, next: Next) -> Response {
    let mut response = if is_from_web_page(request.headers()) {
        let message = "requests of web pages are not accepted\n";
        (StatusCode::FORBIDDEN, message).into_response()
    } else {
        next.run(request).await
    };

    // Errors quote what a sender has sent, which a browser must not take for HTML.
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

/// Returns whether a web page has made a browser send this request. Falco and log shippers send
/// neither `Origin` nor `Sec-Fetch-Site`. A browser sends `Sec-Fetch-Site: none` when a person
/// opens `/metrics` directly.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    headers.contains_key(ORIGIN) || site.is_some_and(|site| site != "none")
}

/// The liveness probe. It reports only that the process responds.
async fn healthz() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], "{\"status\": \"ok\"}")
}

async fn readyz(State(input): State<Arc<HttpInput>>, url: Uri) -> Response {
    readiness::answer(&*input.metrics.view, &url)
}

async fn scrape(State(input): State<Arc<HttpInput>>, headers: HeaderMap) -> impl IntoResponse {
    let target = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .filter(|host| host.len() < HOST_BYTES_MAX);

    let text = input.metrics.scrape(target.unwrap_or_default()).await;
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text)
}
