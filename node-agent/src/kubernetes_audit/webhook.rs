//! Receives audit events from the API server's webhook backend or a log shipper.
//!
//! Overflow policy: each request carries one batch of events, and its response is sent only after
//! their alerts are stored. While [`BATCHES_MAX`] batches are pending, additional requests are
//! counted and rejected with status 429. The sender retries those requests. Only the start of a
//! large batch is buffered, and the rest is read while it is evaluated.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use flate2::bufread::MultiGzDecoder;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use rustls::ServerConfig;
use tiercel_http_server::{
    BodyError, BodyReader, Limits, Protocol, RunningServer, Server, mark_authenticated,
};
use tiercel_tls::{HttpsFiles, check_validity};
use tokio::sync::Semaphore;
use tracing::{error, info, warn};

use super::cut_lists::ListCutter;
use super::health::report_loss;
use super::intake::{Intake, NotStored};
use super::metrics::{RecordCounts, count_rejected};
use super::split::{DOCUMENT_BYTES_MAX, Splitter};
use crate::config::{WebhookConfig, WebhookTls};
use crate::exporter::REJECTIONS;

/// One thread is enough: an API server sends one batch at a time, and evaluation runs on other
/// threads.
const THREADS: usize = 1;

/// A cluster has a few API servers with a few connections each.
const CONNECTIONS_MAX: usize = 64;

/// Maximum number of batches awaiting evaluation.
const BATCHES_MAX: usize = 4;

/// How much of a batch must have arrived before its evaluation starts.
const BUFFERED_BYTES_MAX: usize = DOCUMENT_BYTES_MAX;

/// Keeps a small request from occupying the input for minutes. Only log shippers compress their
/// batches, and they limit them by size.
const DECOMPRESSED_BYTES_MAX: usize = 96 << 20;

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
    // Pending batches count against this limit. Leave room for overhead and one more body, so that
    // its request can be read and rejected with status 429.
    buffered_bytes_max: (BATCHES_MAX + 2) * BUFFERED_BYTES_MAX,
};

const RETRY_AFTER_SECONDS: &str = "1";

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A running webhook.
pub(super) struct Webhook {
    /// The bound address.
    pub(super) address: SocketAddr,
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
    pub(super) async fn stop(&self) {
        self.server.stop().await;
    }
}

struct WebhookState {
    path: String,
    bearer_token_file: Option<PathBuf>,
    /// Only the request that holds this lock is decompressed and parsed, which bounds memory use.
    intake: Mutex<Intake>,
    batch_permits: Semaphore,
}

/// Serves the webhook, over TLS if configured.
///
/// # Errors
/// Returns an error if the address can't be bound or the server fails to start.
pub(super) fn serve(config: &WebhookConfig, intake: Intake) -> anyhow::Result<Webhook> {
    let listen = config.listen;
    let path = config.path.as_str();
    let tls = config.tls.as_ref().map(tls_config);
    let listener = tiercel_http_server::bind(listen)
        .with_context(|| format!("failed to listen for audit events on {listen}"))?;
    let address = listener
        .local_addr()
        .context("failed to get the audit webhook's local address")?;
    if config.is_open_to_network() {
        warn!(%address, "audit webhook has no authentication: any host that can reach it can inject events");
    } else if tls.is_none() && !address.ip().is_loopback() {
        warn!(%address, "audit webhook is listening without TLS: its token can be intercepted");
    }

    let state = Arc::new(WebhookState {
        path: path.to_owned(),
        bearer_token_file: config.bearer_token_file.clone(),
        intake: Mutex::new(intake),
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

fn tls_config(tls: &WebhookTls) -> ServerConfig {
    if let Err(error) = check_validity(&tls.certificate, &tls.key) {
        error!(%error, "the API server cannot connect to the audit webhook");
    }
    let files = HttpsFiles::new(&tls.certificate, &tls.key, tls.client_ca.as_deref());
    if let Some(error) = files.error() {
        error!(
            error,
            "audit webhook will reject connections until its TLS files are valid"
        );
    }
    files.into_config()
}

async fn receive(State(state): State<Arc<WebhookState>>, request: Parts, body: Body) -> Response {
    if request.uri.path() != state.path {
        return StatusCode::NOT_FOUND.into_response();
    }
    if let Some(file) = &state.bearer_token_file {
        match has_token(&request, file) {
            Ok(true) => mark_authenticated(&request),
            Ok(false) => {
                let headers = [(WWW_AUTHENTICATE, "Bearer")];
                return reject("unauthorized", (StatusCode::UNAUTHORIZED, headers));
            }
            Err(error) => {
                report_loss(&format!(
                    "failed to read the audit webhook's token: {error}"
                ));
                return reject("token_file", StatusCode::SERVICE_UNAVAILABLE);
            }
        }
    }
    if !is_json(&request) {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return reject("content_type", (status, "expected application/json"));
    }

    let body = match BodyReader::new(&request, body, BUFFERED_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return reject_body(&error),
    };

    // Acquire the permit after buffering the body, so that slow clients can't exhaust the permits.
    let Ok(_permit) = state.batch_permits.try_acquire() else {
        return reject_as_busy();
    };

    let state = Arc::clone(&state);
    tokio::task::spawn_blocking(move || evaluate(body, &mut state.intake.lock()))
        .await
        .unwrap_or_else(|_| reject_as_busy())
}

fn evaluate(body: BodyReader, intake: &mut Intake) -> Response {
    let read_result = add_documents(body, intake);
    let commit_result = intake.commit();
    if let Err(error) = read_result {
        report_loss(&format!(
            "failed to read the rest of an audit batch: {error}; reduce the sender's batch size"
        ));
        let error = error.downcast();
        return reject_body(
            &error.unwrap_or_else(|other| BodyError::Incomplete(other.to_string())),
        );
    }

    match commit_result {
        // After a 400, syslog-ng would resend this batch forever and hold back all later ones.
        Ok(RecordCounts {
            events: 0,
            ignored: 0,
            invalid: 1..,
        }) => {
            let status = StatusCode::UNPROCESSABLE_ENTITY;
            reject("not_audit", (status, "no valid audit records"))
        }
        Ok(_) => StatusCode::OK.into_response(),
        Err(NotStored) => reject_as_busy(),
    }
}

fn add_documents(mut body: BodyReader, intake: &mut Intake) -> io::Result<()> {
    if !body.fill_buf()?.starts_with(&GZIP_MAGIC) {
        return add_text(body, intake);
    }

    let mut text = MultiGzDecoder::new(body).take(DECOMPRESSED_BYTES_MAX as u64);
    add_text(BufReader::new(&mut text), intake)?;
    if text.limit() == 0 {
        let bytes_max = DECOMPRESSED_BYTES_MAX;
        return Err(io::Error::other(BodyError::TooLarge { bytes_max }));
    }
    Ok(())
}

fn add_text(text: impl BufRead, intake: &mut Intake) -> io::Result<()> {
    // A truncated line keeps its last byte. A brace there could pass part of a request off as an
    // appended event.
    let lines = ListCutter::new(text).chain(&b"\n"[..]);
    let mut splitter = Splitter::new(BufReader::new(lines), DOCUMENT_BYTES_MAX);
    while let Some(document) = splitter.next_document()? {
        intake.add_document(&document);
    }
    Ok(())
}

/// Reads the file each time, so that the token can be rotated without a restart.
fn has_token(request: &Parts, file: &Path) -> io::Result<bool> {
    let header = request.headers.get(AUTHORIZATION);
    let Some((scheme, token)) =
        header.and_then(|value| value.to_str().ok()?.trim().split_once(' '))
    else {
        return Ok(false);
    };

    // Comparing hashes keeps the response time from revealing the token.
    let hash = |token: &str| digest(&SHA256, token.trim().as_bytes());
    let expected = hash(&tiercel_disk::read_to_string(file)?);
    Ok(scheme.eq_ignore_ascii_case("bearer") && hash(token).as_ref() == expected.as_ref())
}

fn is_json(request: &Parts) -> bool {
    let content_type = request.headers.get(CONTENT_TYPE);
    let text = content_type.and_then(|value| value.to_str().ok());
    text.is_some_and(|text| text.contains("json"))
}

fn reject_body(error: &BodyError) -> Response {
    match error {
        BodyError::Incomplete(_) => reject("body", (StatusCode::BAD_REQUEST, "incomplete body")),
        BodyError::TooLarge { .. } => {
            let status = StatusCode::UNPROCESSABLE_ENTITY;
            reject("too_large", (status, error.to_string()))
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
