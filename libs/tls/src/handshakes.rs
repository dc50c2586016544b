//! Server-side TLS handshakes, with limits on peers that stall.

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

/// Performs a listener's TLS handshakes. Clones share the same limits.
#[derive(Debug, Clone)]
pub struct Handshaker {
    config: Arc<ServerConfig>,
    pending: PendingPeers,
    rejections: Rejections,
    redirect_to_https: bool,
}

impl Handshaker {
    /// Creates a handshaker that tracks unauthenticated connections in `pending`.
    pub fn new(config: ServerConfig, pending: PendingPeers, rejections: Rejections) -> Self {
        Self {
            config: Arc::new(config),
            pending,
            rejections,
            redirect_to_https: false,
        }
    }

    /// Sets whether `http://` requests are redirected to `https://` before the connection is
    /// rejected.
    #[must_use]
    pub fn with_redirect(self, redirect_to_https: bool) -> Self {
        Self {
            redirect_to_https,
            ..self
        }
    }

    /// Performs a handshake. On failure, counts and logs the reason and returns `None`.
    pub async fn complete(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Option<(TlsStream<TcpStream>, PendingPeer)> {
        match self.handshake(socket, address).await {
            Ok(completed) => return Some(completed),
            // Port scanners and health checks connect and then disconnect, so don't count this as a
            // rejection.
            Err(HandshakeError::Closed) => {
                tracing::debug!(peer = %address, "peer closed connection during handshake");
            }
            Err(error) => self.rejections.report(address, error.name(), &error),
        }
        None
    }

    /// Performs the handshake, tracking the connection as a pending peer.
    async fn handshake(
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
            .map_err(|error| HandshakeError::from_io(&error))?;

        // Redirect `http://` requests to `https://`, then close the connection.
        if self.redirect_to_https {
            let redirecting = redirect(&mut socket);
            let was_plain_http = wait_for_first_message(&mut peer, redirecting).await?;
            if was_plain_http {
                return Err(HandshakeError::Plaintext);
            }
        }

        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket);
        let handshake = wait_for_first_message(&mut peer, hello).await?;

        // A complete `ClientHello` has arrived and the expensive part of the handshake is next, so
        // protect the peer from eviction.
        peer.protect();
        let rest = handshake.into_stream(Arc::clone(&self.config));
        let stream = run_step(&mut peer, rest, HANDSHAKE_TIMEOUT, HandshakeError::Timeout).await?;
        Ok((stream, peer))
    }
}

/// Returns whether the client's first byte looks like the start of a plaintext GET request. If so,
/// reads the request and, if it is valid, responds with a redirect. Any other data is left unread.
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

    if let Some(url) = https_url(&head) {
        let headers = format!("location: {url}\r\ncontent-length: 0\r\nconnection: close");
        let response = format!("HTTP/1.1 307 Temporary Redirect\r\n{headers}\r\n\r\n");
        socket.write_all(response.as_bytes()).await?;
    }
    Ok(true)
}

/// Returns the `https` URL for an HTTP/1.1 request.
fn https_url(head: &[u8]) -> Option<String> {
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

async fn wait_for_first_message<T>(
    peer: &mut PendingPeer,
    read: impl Future<Output = io::Result<T>>,
) -> Result<T, HandshakeError> {
    run_step(peer, read, CLIENT_HELLO_TIMEOUT, HandshakeError::Silent).await
}

/// Runs a handshake step, failing on timeout or eviction.
async fn run_step<T>(
    peer: &mut PendingPeer,
    step: impl Future<Output = io::Result<T>>,
    timeout: Duration,
    timeout_error: HandshakeError,
) -> Result<T, HandshakeError> {
    tokio::select! {
        result = tokio::time::timeout(timeout, step) => {
            result.map_or(Err(timeout_error), |result| result.map_err(|error| HandshakeError::from_io(&error)))
        }
        () = peer.evicted() => Err(HandshakeError::TooMany),
    }
}
