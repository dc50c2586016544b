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
    /// Creates them for a listener with this limit for unauthenticated connections.
    pub fn new(config: ServerConfig, pending_max: usize) -> Self {
        let pending = PendingPeers::new(pending_max);
        Self {
            config: Arc::new(config),
            pending,
            rejections: Rejections::default(),
            redirects: false,
        }
    }

    /// Sends browsers that use `http://` to `https://`, before it rejects them.
    #[must_use]
    pub fn with_redirect(self) -> Self {
        Self {
            redirects: true,
            ..self
        }
    }

    pub(super) fn counted_in(self, rejections: Rejections) -> Self {
        Self { rejections, ..self }
    }

    /// Performs a handshake. If it fails, the reason is counted and logged.
    pub async fn complete(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Option<(TlsStream<TcpStream>, PendingPeer)> {
        let result = self.shake_hands(socket, address).await;
        result
            .inspect_err(|error| self.rejections.report(address, error))
            .ok()
    }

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
        if self.redirects
            && step(
                &mut peer,
                redirect(&mut socket),
                CLIENT_HELLO_TIMEOUT,
                HandshakeError::Silent,
            )
            .await?
        {
            return Err(HandshakeError::Plaintext);
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket);
        let handshake = step(
            &mut peer,
            hello,
            CLIENT_HELLO_TIMEOUT,
            HandshakeError::Silent,
        )
        .await?;
        peer.protect();
        let rest = handshake.into_stream(Arc::clone(&self.config));
        let stream = step(&mut peer, rest, HANDSHAKE_TIMEOUT, HandshakeError::Timeout).await?;
        Ok((stream, peer))
    }
}

/// Answers a GET request without TLS. Returns false if the client begins with something else, which stays unread.
async fn redirect(socket: &mut TcpStream) -> io::Result<bool> {
    const HEAD_BYTES_MAX: usize = 16 << 10;
    const HEADERS_MAX: usize = 64;
    let mut first = [0];
    if socket.peek(&mut first).await? == 0 || first != *b"G" {
        return Ok(false);
    }
    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    while !head.ends_with(b"\r\n\r\n")
        && head.len() < HEAD_BYTES_MAX
        && socket.read_buf(&mut head).await? > 0
    {}
    let mut headers = vec![httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let path = request
        .parse(&head)
        .ok()
        .and(request.path)
        .filter(|path| path.starts_with('/'));
    let host = request
        .headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case("host"));
    if let Some((host, path)) = host
        .map(|host| String::from_utf8_lossy(host.value))
        .zip(path)
    {
        let headers =
            format!("location: https://{host}{path}\r\ncontent-length: 0\r\nconnection: close");
        socket
            .write_all(format!("HTTP/1.1 307 Temporary Redirect\r\n{headers}\r\n\r\n").as_bytes())
            .await?;
    }
    Ok(true)
}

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
