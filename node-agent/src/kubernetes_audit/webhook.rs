//! Receives audit events from the webhook backend of API servers.
//!
//! Overflow policy: a request is answered after its batch was evaluated. While [`BATCHES_MAX`] batches are pending,
//! further requests are rejected with status 429 and counted; API servers retry them.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::http::header::{CONTENT_TYPE, RETRY_AFTER};
use actix_web::{App, HttpRequest, HttpResponse, web};
use anyhow::Context as _;
use rustls::ServerConfig;
use tiercel_detection::event::AuditEvent;
use tiercel_http_server::Settings;
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::metrics::{count_invalid, count_rejected};
use super::parse::{BODY_BYTES_MAX, parse};

/// One thread is enough: an API server sends one batch at a time, and evaluation runs on other threads.
const WORKERS: usize = 1;

/// A cluster has a few API servers with a few connections each.
const CONNECTIONS_MAX: usize = 64;

/// Limit for batches in progress; with [`BODY_BYTES_MAX`], it bounds the memory.
const BATCHES_MAX: usize = 4;

/// Time limit for receiving a body; the default timeout of API servers.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Value of `Retry-After`, in seconds.
const RETRY_SECONDS: &str = "1";

/// Completes when the batch was evaluated.
pub type SinkFuture = Pin<Box<dyn Future<Output = Result<(), Overloaded>>>>;

/// Receives the events of a batch.
pub type AuditSink = Arc<dyn Fn(Vec<AuditEvent>) -> SinkFuture + Send + Sync>;

/// The detection stage is overloaded or has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

/// A running webhook.
pub struct Webhook {
    /// The bound address.
    pub address: SocketAddr,
    handle: ServerHandle,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Webhook {
    /// Stops the server after the pending batches were evaluated.
    pub async fn stop(&self) {
        self.handle.stop(true).await;
    }
}

struct WebhookState {
    sink: AuditSink,
    capacity: Semaphore,
}

/// Serves the webhook at a path, with TLS if it is configured.
///
/// # Errors
/// When the address cannot be bound.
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
        .context("failed to read the address of the audit webhook")?;
    if tls.is_none() && !address.ip().is_loopback() {
        warn!(%address, "audit webhook listens without TLS: any host that can connect can send events");
    }
    let with_tls = tls.is_some();
    let state = web::Data::new(WebhookState {
        sink,
        capacity: Semaphore::new(BATCHES_MAX),
    });
    let route = path.to_owned();
    let app = move || {
        App::new()
            .app_data(state.clone())
            .service(web::resource(&route).route(web::post().to(receive)))
    };
    let settings = Settings {
        key: "kubernetes_audit.webhook.listen",
        workers: WORKERS,
        connections_max: CONNECTIONS_MAX,
        cancels_requests: false,
    };
    let server = tiercel_http_server::serve(listener, settings, tls, app)
        .context("failed to start the audit webhook")?;
    let handle = server.handle();
    actix_rt::spawn(async move {
        if let Err(error) = server.await {
            warn!(%error, "audit webhook failed");
        }
    });
    info!(%address, path, tls = with_tls, "audit webhook is listening");
    Ok(Webhook { address, handle })
}

async fn receive(
    request: HttpRequest,
    payload: web::Payload,
    state: web::Data<WebhookState>,
) -> HttpResponse {
    if !is_json(&request) {
        return reject(
            "content_type",
            HttpResponse::UnsupportedMediaType().body("expected application/json"),
        );
    }
    let busy = || {
        HttpResponse::TooManyRequests()
            .insert_header((RETRY_AFTER, RETRY_SECONDS))
            .finish()
    };
    let Ok(_permit) = state.capacity.try_acquire() else {
        return reject("busy", busy());
    };
    let body =
        match tokio::time::timeout(BODY_TIMEOUT, payload.to_bytes_limited(BODY_BYTES_MAX)).await {
            Ok(Ok(Ok(body))) => body,
            Ok(Ok(Err(_))) => {
                return reject("body", HttpResponse::BadRequest().body("incomplete body"));
            }
            Ok(Err(_)) => {
                let message = format!("body exceeds {BODY_BYTES_MAX} bytes");
                return reject("too_large", HttpResponse::BadRequest().body(message));
            }
            Err(_) => return reject("timeout", HttpResponse::RequestTimeout().finish()),
        };
    let parsed = match parse(&body) {
        Ok(parsed) => parsed,
        Err(error) => {
            warn!(%error, peer = request.peer_addr().map(tracing::field::display), "rejected audit events");
            return reject(
                "not_audit",
                HttpResponse::BadRequest().body(error.to_string()),
            );
        }
    };
    // Frees the body before evaluation, since the parsed events hold copies.
    drop(body);
    count_invalid(parsed.invalid);
    match (state.sink)(parsed.events).await {
        Ok(()) => HttpResponse::Ok().finish(),
        Err(Overloaded) => reject("busy", busy()),
    }
}

fn is_json(request: &HttpRequest) -> bool {
    let kind = request
        .headers()
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    kind.is_some_and(|kind| kind.contains("application/json"))
}

fn reject(reason: &'static str, response: HttpResponse) -> HttpResponse {
    count_rejected(reason);
    response
}
