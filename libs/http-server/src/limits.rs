//! Listener limits and the ways a client can violate them.

use std::time::Duration;

/// The timeout for reading HTTP/1.1 request headers. It doubles as the idle timeout.
pub(crate) const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);

/// A listener's protocol and resource limits.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub protocol: Protocol,
    /// The maximum number of connections without a client certificate, including those still in the
    /// TLS handshake. A token or password authenticates only the request, not the connection.
    pub anonymous_connections_max: usize,
    /// The maximum number of connections per certificate-authenticated client.
    pub connections_per_certificate_max: usize,
    /// The maximum number of concurrent requests per HTTP/2 connection.
    pub streams_max: u32,
    /// The maximum size of a request's URL and headers. Must be at least 8 KiB. Each connection can
    /// hold a buffer of this size, which doesn't count toward `buffered_bytes_max`.
    pub headers_bytes_max: u32,
    /// The timeout for receiving a request body or a single gRPC message.
    pub body_timeout: Duration,
    /// The memory limit for all in-flight requests, covering headers, received body data, and
    /// response data that clients haven't read yet.
    pub buffered_bytes_max: usize,
}

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1, or HTTP/2 if it is negotiated in the TLS handshake.
    Http {
        /// Whether to cancel a request when its client closes the connection. Some clients
        /// half-close before reading the response, so use `false` if requests must not be lost.
        cancel_on_disconnect: bool,
    },
    /// gRPC, whose message streams may last for days.
    Grpc {
        /// How often to ping clients to detect dead connections.
        keep_alive_interval: Duration,
    },
}

/// The reason the server terminated a connection or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Violation {
    #[error("client uses TLS, but this listener has no certificate")]
    UnexpectedTls,
    #[error("too many connections without a client certificate")]
    #[strum(serialize = "too_many")]
    AnonymousConnections,
    #[error("too many connections with the same client certificate")]
    #[strum(serialize = "too_many_per_certificate")]
    CertificateConnections,
    #[error("too many connections for this member's `memory_limit`")]
    #[strum(serialize = "memory_limit")]
    FleetConnections,
    #[error(
        "memory limit for requests and unread responses exceeded; this client is the largest \
         consumer"
    )]
    BufferedBytes,
    #[error("no complete request within {HEADERS_TIMEOUT:?}")]
    SlowHeaders,
    #[error("request URL and headers are too large")]
    LargeHeaders,
    #[error("timed out reading request body")]
    SlowBody,
}

impl Violation {
    /// Returns the value for the `reason` metric label.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}
