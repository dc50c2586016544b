//! The limits of a listener, and the ways in which a client can exceed them.

use std::time::Duration;

/// The time limit for the headers of a request in HTTP/1.1. It also ends idle connections.
pub(crate) const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);

/// What a listener speaks, and what its clients may occupy.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub protocol: Protocol,
    /// The limit for all connections without a client certificate, including those in their TLS
    /// handshake. A token or a password authenticates only its request, not the connection.
    pub anonymous_connections_max: usize,
    /// The limit for the connections of each client with a certificate.
    pub connections_per_certificate_max: usize,
    /// The limit for simultaneous requests on a connection with HTTP/2.
    pub streams_max: u32,
    /// The limit for the URL and the headers of a request, which must be at least 8 KiB. Each
    /// connection can keep a buffer of this size, which does not count as buffered bytes.
    pub headers_bytes_max: u32,
    /// The time in which a client must send the body of a request, or one message of gRPC.
    pub body_timeout: Duration,
    /// The limit for the bytes that all requests in progress occupy: their headers, the received
    /// parts of their bodies, and the parts of their responses that the clients have not read.
    pub buffered_bytes_max: usize,
}

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1, and HTTP/2 if the TLS configuration offers it and the client asks for it.
    Http {
        /// Whether a request is cancelled when its client closes the connection. Some clients close
        /// their side before they read the response, so requests that must not be lost need
        /// `false`.
        cancels_requests: bool,
    },
    /// gRPC, whose bodies are streams of messages that may last for days.
    Grpc {
        /// The interval of pings, which detect clients that have disappeared.
        keep_alive_interval: Duration,
    },
}

/// A reason why the server has ended a connection or a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Excess {
    #[error("client uses TLS, but this listener has no certificate")]
    UnexpectedTls,
    #[error("too many connections without a client certificate")]
    #[strum(serialize = "too_many")]
    AnonymousConnections,
    #[error("too many connections with the same client certificate")]
    #[strum(serialize = "too_many_per_certificate")]
    CertificateConnections,
    #[error("requests and unread responses occupy too much memory, and this client has the most")]
    BufferedBytes,
    #[error("no complete request within {HEADERS_TIMEOUT:?}")]
    SlowHeaders,
    #[error("the URL and the headers of a request are too large")]
    LargeHeaders,
    #[error("the body of a request was not received in time")]
    SlowBody,
}

impl Excess {
    /// Returns the value of the label `reason` in metrics.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}
