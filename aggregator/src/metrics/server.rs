//! The metrics listener, which serves only `/metrics`.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use tiercel_http_server::{Limits, Protocol, RunningServer, Server};
use tiercel_tls::Rejections;

use super::Metrics;
use super::exposition::CONTENT_TYPE;

const THREADS: usize = 1;

const CONNECTIONS_MAX: usize = 64;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancel_on_disconnect: true,
    },
    anonymous_connections_max: CONNECTIONS_MAX,
    connections_per_certificate_max: CONNECTIONS_MAX,
    streams_max: 1,
    headers_bytes_max: 8 << 10,
    body_timeout: Duration::from_secs(30),
    buffered_bytes_max: crate::memory::METRICS_BUFFERED_BYTES_MAX,
};

/// The maximum length of the `Host` header. The value identifies the scrape target, and is included
/// in every probe that this member sends to its peers.
const HOST_BYTES_MAX: usize = 300;

/// Serves the metrics on `listener` until the returned server is stopped.
pub(crate) fn serve(
    listener: TcpListener,
    rejections: Rejections,
    metrics: Metrics,
) -> io::Result<RunningServer> {
    let router = Router::new()
        .route("/metrics", get(scrape))
        .with_state(metrics);
    Server::new("listen.metrics", LIMITS, router, rejections).start(listener.into(), THREADS)
}

pub(crate) async fn scrape(State(metrics): State<Metrics>, headers: HeaderMap) -> Response {
    let target = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .filter(|host| host.len() < HOST_BYTES_MAX);

    let text = metrics.scrape(target.unwrap_or_default()).await;
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}
