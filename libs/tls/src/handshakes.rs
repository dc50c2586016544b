//! The server side of TLS handshakes, with limits for peers that do not complete them.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::handshake_error::{CLIENT_HELLO_TIMEOUT, HANDSHAKE_TIMEOUT, HandshakeError};
use super::pending::{PendingPeer, PendingPeers};
use super::rejections::Rejections;

/// Performs the handshakes of a listener. Clones share its limits.
#[derive(Debug, Clone)]
pub struct Handshakes {
    config: Arc<ServerConfig>,
    pending: PendingPeers,
    rejections: Rejections,
    redirects: bool,
}

impl Handshakes {
    /// Creates the handshakes of a listener, whose unauthenticated connections are in `pending`.
    pub fn new(config: ServerConfig, pending: PendingPeers, rejections: Rejections) -> Self {
        Self {
            config: Arc::new(config),
            pending,
            rejections,
            redirects: false,
        }
    }

    /// Sets whether browsers that use `http://` are sent to `https://` before they are rejected.
    #[must_use]
    pub fn with_redirect(self, redirects: bool) -> Self {
        Self { redirects, ..self }
    }

    /// Performs a handshake. If it fails, the reason is counted and logged.
    pub async fn complete(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Option<(TlsStream<TcpStream>, PendingPeer)> {
        match self.shake_hands(socket, address).await {
            Ok(completed) => return Some(completed),
            // Port scanners and health checks do this, so it is no rejection.
            Err(HandshakeError::Closed) => {
                tracing::debug!(peer = %address, "peer closed connection during handshake");
            }
            Err(error) => self.rejections.report(address, error.name(), &error),
        }
        None
    }

    /// Performs the TLS handshake with a new connection, which counts as a pending peer meanwhile.
    /// `first_step` and `step` wait for the peer, and fail after a timeout or if the peer is
    /// evicted to make room for a new connection.
    async fn shake_hands(
        &self,
        mut socket: TcpStream,
        address: SocketAddr,
    ) -> Result<(TlsStream<TcpStream>, PendingPeer), HandshakeError> {
        let mut peer = self
            .pending
            .add(address.ip())
            .ok_or(HandshakeError::TooMany)?;
        socket
            .set_nodelay(true)
            .map_err(|error| HandshakeError::of(&error))?;

        // A browser that uses `http://` is sent to `https://`, which ends this connection.
        if self.redirects {
            let redirecting = redirect(&mut socket);
            let was_plain_http = first_step(&mut peer, redirecting).await?;
            if was_plain_http {
                return Err(HandshakeError::Plaintext);
            }
        }

        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket);
        let handshake = first_step(&mut peer, hello).await?;

        // The peer has sent a whole ClientHello, and the server is about to do the costly part of
        // the handshake. So the peer is now protected against eviction by new connections.
        peer.protect();
        let rest = handshake.into_stream(Arc::clone(&self.config));
        let stream = step(&mut peer, rest, HANDSHAKE_TIMEOUT, HandshakeError::Timeout).await?;
        Ok((stream, peer))
    }
}

/// Answers a GET request without TLS. Returns false if the client begins with something else, which
/// stays unread.
async fn redirect(socket: &mut TcpStream) -> io::Result<bool> {
    const HEAD_BYTES_MAX: usize = 16 << 10;
    let mut first = [0];
    if socket.peek(&mut first).await? == 0 || first != *b"G" {
        return Ok(false);
    }

    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
        if socket.read_buf(&mut head).await? == 0 {
            break;
        }
    }

    if let Some(url) = url_with_https(&head) {
        let headers = format!("location: {url}\r\ncontent-length: 0\r\nconnection: close");
        let response = format!("HTTP/1.1 307 Temporary Redirect\r\n{headers}\r\n\r\n");
        socket.write_all(response.as_bytes()).await?;
    }
    Ok(true)
}

/// Returns the URL of a request in HTTP/1.1, with the scheme `https`.
fn url_with_https(head: &[u8]) -> Option<String> {
    const HEADERS_MAX: usize = 64;
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    request.parse(head).ok()?;

    let path = request.path.filter(|path| path.starts_with('/'))?;
    let mut headers = request.headers.iter();
    let host = headers.find(|header| header.name.eq_ignore_ascii_case("host"))?;
    Some(format!(
        "https://{}{path}",
        String::from_utf8_lossy(host.value)
    ))
}

/// Waits for the first message of a peer.
async fn first_step<T>(
    peer: &mut PendingPeer,
    reading: impl Future<Output = io::Result<T>>,
) -> Result<T, HandshakeError> {
    step(peer, reading, CLIENT_HELLO_TIMEOUT, HandshakeError::Silent).await
}

/// Runs a step of a handshake, unless it takes too long or its connection is evicted.
async fn step<T>(
    peer: &mut PendingPeer,
    step: impl Future<Output = io::Result<T>>,
    timeout: Duration,
    timeout_error: HandshakeError,
) -> Result<T, HandshakeError> {
    tokio::select! {
        result = tokio::time::timeout(timeout, step) => {
            result.map_or(Err(timeout_error), |result| result.map_err(|error| HandshakeError::of(&error)))
        }
        () = peer.evicted() => Err(HandshakeError::TooMany),
    }
}
