//! Accept loop: turns a listening socket into connections of verified peers.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::server::TlsStream;
use tokio_stream::Stream;
use tonic::transport::server::Connected;
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::handshakes::Handshakes;
use super::identity::Identity;

/// Limit for accepted connections that the server has not taken yet.
const CONNECTIONS_PENDING_MAX: usize = 64;

/// Pause after `accept` failed, for example because the process has no free file descriptor.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Connections of verified peers, for tonic's `serve_with_incoming`. Dropping it stops the accept loop.
#[derive(Debug)]
pub struct Incoming<S = PeerStream> {
    connections: mpsc::Receiver<S>,
    accept_loop: AbortHandle,
}

/// Creates a connection after the handshake; `None` rejects the peer.
type Identify<S> = fn(TlsStream<TcpStream>, SocketAddr) -> Option<S>;

impl Incoming {
    pub(super) fn new(listener: TcpListener, handshakes: Handshakes) -> Self {
        Self::start(listener, handshakes, PeerStream::new)
    }
}

impl Incoming<TlsStream<TcpStream>> {
    /// Accepts clients that have no identity, such as those of [`falco_config`](super::falco_config).
    pub fn without_identity(listener: TcpListener, handshakes: Handshakes) -> Self {
        Self::start(listener, handshakes, |stream, _| Some(stream))
    }
}

impl<S: Send + 'static> Incoming<S> {
    fn start(listener: TcpListener, handshakes: Handshakes, identify: Identify<S>) -> Self {
        let (sender, connections) = mpsc::channel(CONNECTIONS_PENDING_MAX);
        let accept_loop =
            tokio::spawn(accept(listener, handshakes, identify, sender)).abort_handle();
        Self {
            connections,
            accept_loop,
        }
    }
}

impl<S> Drop for Incoming<S> {
    fn drop(&mut self) {
        self.accept_loop.abort();
    }
}

impl<S> Stream for Incoming<S> {
    type Item = io::Result<S>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.connections
            .poll_recv(context)
            .map(|connection| connection.map(Ok))
    }
}

/// Runs until its task is aborted, which also aborts the handshakes.
async fn accept<S: Send + 'static>(
    listener: TcpListener,
    handshakes: Handshakes,
    identify: Identify<S>,
    connections: mpsc::Sender<S>,
) {
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((socket, address)) => {
                tasks.spawn(admit(
                    socket,
                    address,
                    handshakes.clone(),
                    identify,
                    connections.clone(),
                ));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn admit<S>(
    socket: TcpStream,
    address: SocketAddr,
    handshakes: Handshakes,
    identify: Identify<S>,
    connections: mpsc::Sender<S>,
) {
    let Some((stream, pending)) = handshakes.complete(socket, address).await else {
        return;
    };
    let Some(stream) = identify(stream, address) else {
        return;
    };
    pending.authenticated();
    if connections.send(stream).await.is_err() {
        tracing::debug!(peer = %address, "dropped connection: server is stopping");
    }
}

/// Identity and address of a peer.
#[derive(Debug, Clone)]
pub struct Peer {
    pub identity: Arc<Identity>,
    /// Start of the validity of its certificate.
    pub not_before: SystemTime,
    /// Remote address.
    pub address: SocketAddr,
}

/// Returns the peer that sent a request received through [`Incoming`].
pub fn peer<T>(request: &Request<T>) -> Result<&Peer, Status> {
    // Missing only if the server does not use `Incoming`; such requests must be rejected.
    request
        .extensions()
        .get()
        .ok_or_else(|| Status::unauthenticated("connection has no verified peer"))
}

/// TLS connection of a verified peer.
#[derive(Debug)]
pub struct PeerStream {
    stream: TlsStream<TcpStream>,
    peer: Peer,
}

impl PeerStream {
    fn new(stream: TlsStream<TcpStream>, address: SocketAddr) -> Option<Self> {
        // The handshake requires a certificate with an identity.
        let (identity, not_before) = identity_of(stream.get_ref().1.peer_certificates())?;
        Some(Self {
            stream,
            peer: Peer {
                identity: Arc::new(identity),
                not_before,
                address,
            },
        })
    }
}

impl Connected for PeerStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }
}

/// Returns the identity of the client of an HTTPS connection and the start of the validity of its certificate, or `None` without
/// one. The certificates are those of `ServerConnection::peer_certificates`, which are already verified.
pub fn identity_of(certificates: Option<&[CertificateDer<'_>]>) -> Option<(Identity, SystemTime)> {
    let leaf = certificates?.first()?;
    let seconds = X509Certificate::from_der(leaf)
        .ok()?
        .1
        .validity()
        .not_before
        .timestamp();
    let not_before = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
    Some((Identity::from_certificate(leaf).ok()?, not_before))
}
