//! Receives audit events from the API server's webhook backend.
//!
//! Overflow policy: each request carries one batch of events, and its response is sent only after
//! the batch is evaluated. While [`BATCHES_MAX`] batches are pending, additional requests are
//! counted and rejected with status 429. The API server retries those requests.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use rustls::ServerConfig;
use tiercel_detection::event::AuditEvent;
use tiercel_http_server::{
    BodyError, Limits, Protocol, RunningServer, Server, read_body, remote_address,
};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::metrics::{count_invalid, count_rejected};
use super::parse::{BODY_BYTES_MAX, parse};
use crate::exporter::REJECTIONS;

/// One thread is enough: an API server sends one batch at a time, and evaluation runs on other
/// threads.
const THREADS: usize = 1;

/// A cluster has a few API servers with a few connections each.
const CONNECTIONS_MAX: usize = 64;

/// Maximum number of batches awaiting evaluation.
const BATCHES_MAX: usize = 4;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancel_on_disconnect: false,
    },
    anonymous_connections_max: CONNECTIONS_MAX,
    connections_per_certificate_max: CONNECTIONS_MAX,
    streams_max: 1,
    headers_bytes_max: 32 << 10,
    // Matches the API server's default timeout.
    body_timeout: Duration::from_secs(30),
    // Pending batches count against this limit. Leave room for one more body so that its request
    // can be read and rejected with status 429.
    buffered_bytes_max: (BATCHES_MAX + 1) * BODY_BYTES_MAX,
};

const RETRY_AFTER_SECONDS: &str = "1";

/// Resolves once the batch has been evaluated.
pub type SinkFuture = Pin<Box<dyn Future<Output = Result<(), Overloaded>> + Send>>;

/// A consumer of audit event batches.
pub type AuditSink = Arc<dyn Fn(Vec<AuditEvent>) -> SinkFuture + Send + Sync>;

/// The detection stage is overloaded or has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

/// A running webhook.
pub struct Webhook {
    /// The bound address.
    pub address: SocketAddr,
    server: RunningServer,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Webhook {
    /// Stops the server after draining the pending batches.
    pub async fn stop(&self) {
        self.server.stop().await;
    }
}

struct WebhookState {
    path: String,
    sink: AuditSink,
    batch_permits: Semaphore,
}

/// Serves the webhook at `path`, over TLS if configured.
///
/// # Errors
/// Returns an error if the address can't be bound or the server fails to start.
pub fn serve(
    listen: SocketAddr,
    path: &str,
    tls: Option<ServerConfig>,
    sink: AuditSink,
) -> anyhow::Result<Webhook> {
    let listener = tiercel_http_server::bind(listen)
        .with_context(|| format!("failed to listen for audit events on {listen}"))?;
    let address = listener
        .local_addr()
        .context("failed to get the audit webhook's local address")?;
    if tls.is_none() && !address.ip().is_loopback() {
        warn!(%address, "audit webhook is listening without TLS: any host that can reach it can inject events");
    }

    let state = Arc::new(WebhookState {
        path: path.to_owned(),
        sink,
        batch_permits: Semaphore::new(BATCHES_MAX),
    });
    // Match the path in the handler, because the router would treat `{` as the start of a pattern.
    let router = axum::Router::new()
        .fallback(post(receive))
        .with_state(state);

    let with_tls = tls.is_some();
    let server = Server::new(
        "kubernetes_audit.webhook.listen",
        LIMITS,
        router,
        REJECTIONS.clone(),
    )
    .with_tls(tls)
    .start(listener.into(), THREADS)
    .context("failed to start the audit webhook")?;
    info!(%address, path, tls = with_tls, "audit webhook is listening");
    Ok(Webhook { address, server })
}

/// Handles one request, responding once its batch has been evaluated.
async fn receive(State(state): State<Arc<WebhookState>>, request: Parts, body: Body) -> Response {
    if request.uri.path() != state.path {
        return StatusCode::NOT_FOUND.into_response();
    }
    if !is_json(&request) {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return reject("content_type", (status, "expected application/json"));
    }

    let body = match read_body(body, BODY_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return reject_body(&error),
    };

    // Acquire the permit after reading the body, so that slow clients can't exhaust the permits.
    let Ok(_permit) = state.batch_permits.try_acquire() else {
        return reject_as_busy();
    };

    let parsed = match parse(&body) {
        Ok(parsed) => parsed,
        Err(error) => {
            warn!(%error, peer = %remote_address(&request), "rejected audit events");
            return reject("not_audit", (StatusCode::BAD_REQUEST, error.to_string()));
        }
    };
    count_invalid(parsed.invalid_count);

    // The parsed events own their strings, so free the body before waiting for evaluation.
    drop(body);
    match (state.sink)(parsed.events).await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(Overloaded) => reject_as_busy(),
    }
}

fn is_json(request: &Parts) -> bool {
    let content_type = request.headers.get(CONTENT_TYPE);
    let text = content_type.and_then(|value| value.to_str().ok());
    text.is_some_and(|text| text.contains("application/json"))
}

fn reject_body(error: &BodyError) -> Response {
    match error {
        BodyError::Incomplete(_) => reject("body", (StatusCode::BAD_REQUEST, "incomplete body")),
        BodyError::TooLarge { bytes_max } => {
            let message = format!("body exceeds {bytes_max} bytes");
            reject("too_large", (StatusCode::BAD_REQUEST, message))
        }
        BodyError::Timeout(_) => reject("timeout", StatusCode::REQUEST_TIMEOUT),
    }
}

fn reject_as_busy() -> Response {
    let headers = [(RETRY_AFTER, RETRY_AFTER_SECONDS)];
    reject("busy", (StatusCode::TOO_MANY_REQUESTS, headers))
}

fn reject(reason: &'static str, response: impl IntoResponse) -> Response {
    count_rejected(reason);
    response.into_response()
}
