//! Serves a single connection, from the handshake until it closes or is evicted.

use std::convert::Infallible;
use std::error::Error;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Request, Response, StatusCode, Version};
use axum::response::IntoResponse as _;
use axum::{BoxError, Router};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::sockopt::set_tcp_user_timeout;
use tiercel_panic::{contain_future, plant};
use tiercel_tls::{Handshaker, Peer, PendingPeer, PendingPeers, Rejections};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tracing::{Instrument as _, Span, debug};

use crate::body::{RequestBody, ResponseBody, discard};
use crate::ledger::{Account, Charge, Client, Ledger};
use crate::limits::{HEADERS_TIMEOUT, Limits, Protocol, Violation};
use crate::listener::Socket;
use crate::unread::UnreadData;

/// The first byte of a TLS connection: the `handshake` content type (RFC 8446, section 5.1). No
/// HTTP request starts with this byte.
const TLS_HANDSHAKE: u8 = 22;

/// The placeholder address for Unix socket clients.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The TLS send buffer limit, which fits one TLS record.
const TLS_SEND_BYTES_MAX: usize = 17 << 10;

/// The HTTP/2 flow control window for browsers, set to the protocol's initial size. gRPC streams
/// keep hyper's 1 MiB default, because their clients have certificates and their throughput depends
/// on the window.
const HTTP2_WINDOW_BYTES: u32 = 65_535;

/// How often to ping HTTP/2 browser connections to detect dead peers.
const HTTP2_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// How long TCP waits for a gRPC client's kernel to acknowledge data. This is shorter than hyper's
/// 20-second ping timeout, so that [`CloseWatcher`] can distinguish an unreachable host from a hung
/// process.
const GRPC_USER_TIMEOUT_MS: u32 = 15_000;

/// Estimated memory overhead per request (its task and handler state) and per header (its table
/// entry).
const REQUEST_OVERHEAD_BYTES: usize = 16 << 10;
const HEADER_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Clone, Copy)]
struct RemoteAddress(SocketAddr);

/// Returns a request's source address. If the client has a Tiercel certificate, the request
/// extensions also contain its [`Peer`].
///
/// # Panics
///
/// Panics if the request was not received by a [`Server`](crate::Server).
pub fn remote_address(request: &Parts) -> SocketAddr {
    let address = request.extensions.get::<RemoteAddress>();
    address
        .expect("the server adds the remote address to every request")
        .0
}

/// A request extension that reports how the underlying connection closed.
#[derive(Debug, Clone)]
pub struct CloseWatcher(watch::Receiver<bool>);

impl CloseWatcher {
    /// Waits for the connection to close, and returns whether the client's host became unreachable
    /// at the TCP level. Returns `false` if the client was killed or stopped, or is behind a proxy,
    /// because its kernel or the proxy still responds.
    pub async fn client_became_unreachable(mut self) -> bool {
        self.0.wait_for(|unreachable| *unreachable).await.is_ok()
    }
}

/// Returns whether an error was caused by TCP giving up on the peer.
fn is_unreachable(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.any(|cause| {
        matches!(
            cause.downcast_ref::<io::Error>().map(io::Error::kind),
            Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)
        )
    })
}

/// The charge for all bytes that an anonymous client has sent on an HTTP/2 connection.
///
/// The h2 crate keeps up to 107 request paths in its HPACK table, and each path pins the entire
/// buffer it arrived in, so these bytes can outlive their requests.
#[derive(Debug, Clone)]
struct ReceivedBytesCharge(Arc<Mutex<Option<Charge>>>);

impl ReceivedBytesCharge {
    /// Wraps `stream` so that every byte read from it is charged to `account`.
    fn meter(stream: Box<dyn Stream>, account: Arc<Account>) -> (Box<dyn Stream>, Self) {
        let received = Self(Arc::new(Mutex::new(Some(Charge::new(account, 0)))));
        let shared = received.clone();
        let stream = InspectReader::new(stream, move |data| {
            if let Some(charge) = &mut *shared.lock() {
                charge.add(data.len());
            }
        });
        (Box::new(stream), received)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Charge>> {
        self.0.lock()
    }
}

/// Marks a request as having a valid token or session. From then on, its connection is charged only
/// for in-flight requests instead of for every byte received, so that a long-lived browser
/// connection doesn't eventually hit the memory limit.
pub fn mark_authenticated(request: &Parts) {
    if let Some(received) = request.extensions.get::<ReceivedBytesCharge>() {
        *received.lock() = None;
    }
}

/// State shared by all of a server's connections.
pub(crate) struct Shared {
    /// Adds the listener name to connection log messages.
    pub(crate) span: Span,
    pub(crate) limits: Limits,
    pub(crate) router: Router,
    /// Set if TLS is enabled. Handshakes in progress count toward `anonymous_peers`.
    pub(crate) handshaker: Option<Handshaker>,
    pub(crate) anonymous_peers: PendingPeers,
    pub(crate) ledger: Ledger,
    pub(crate) charges_unread_data: bool,
    pub(crate) rejections: Rejections,
    pub(crate) stop: CancellationToken,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is ready for HTTP.
struct EstablishedConnection {
    stream: Box<dyn Stream>,
    address: SocketAddr,
    is_http2: bool,
    credential: Credential,
}

/// The credential that a client presented during the handshake.
enum Credential {
    /// No certificate. The connection counts toward the anonymous connection limit.
    None(PendingPeer),
    Tiercel(Peer),
    /// A verified, DER-encoded certificate without a Tiercel identity.
    ThirdParty(Vec<u8>),
}

/// State shared by all requests on a connection.
struct Connection {
    shared: Arc<Shared>,
    address: SocketAddr,
    peer: Option<Peer>,
    account: Arc<Account>,
    received: Option<ReceivedBytesCharge>,
    unread: Option<UnreadData>,
    has_seen_request: AtomicBool,
    close_watcher: CloseWatcher,
}

impl Shared {
    /// Serves a connection until it closes.
    pub(crate) async fn serve(self: Arc<Self>, socket: Socket) {
        // Box the large handshake future so that its memory isn't held for the life of the
        // connection.
        let handshake = Box::pin(self.establish(socket).instrument(self.span.clone()));
        let established = tokio::select! {
            established = handshake => established,
            () = self.stop.cancelled() => None,
        };

        if let Some(established) = established {
            Box::pin(self.serve_requests(established)).await;
        }
    }

    /// Returns `None` if the client is rejected or disconnects.
    async fn establish(&self, socket: Socket) -> Option<EstablishedConnection> {
        match (socket, &self.handshaker) {
            (Socket::Tcp(stream, address), Some(handshaker)) => {
                if matches!(self.limits.protocol, Protocol::Grpc { .. }) {
                    set_tcp_user_timeout(&stream, GRPC_USER_TIMEOUT_MS).ok()?;
                }
                establish_tls(handshaker, stream, address).await
            }
            (Socket::Tcp(stream, address), None) => self.establish_plain(stream, address).await,
            (Socket::Unix(stream), _) => Some(EstablishedConnection {
                stream: Box::new(stream),
                address: UNIX_CLIENT,
                is_http2: false,
                credential: Credential::None(self.add_anonymous(UNIX_CLIENT)?),
            }),
        }
    }

    /// Sets up a plaintext connection. Peeks at the first byte to reject clients that are using
    /// TLS.
    async fn establish_plain(
        &self,
        stream: TcpStream,
        address: SocketAddr,
    ) -> Option<EstablishedConnection> {
        let mut pending = self.add_anonymous(address)?;
        stream.set_nodelay(true).ok()?;

        let mut first = [0];
        let violation = tokio::select! {
            received = stream.peek(&mut first) => match received {
                Ok(0) | Err(_) => return None,
                Ok(_) => (first[0] == TLS_HANDSHAKE).then_some(Violation::UnexpectedTls),
            },
            () = tokio::time::sleep(HEADERS_TIMEOUT) => Some(Violation::SlowHeaders),
            () = pending.evicted() => Some(Violation::AnonymousConnections),
        };
        if let Some(violation) = violation {
            self.report(address, violation);
            return None;
        }

        Some(EstablishedConnection {
            stream: Box::new(stream),
            address,
            is_http2: false,
            credential: Credential::None(pending),
        })
    }

    fn add_anonymous(&self, address: SocketAddr) -> Option<PendingPeer> {
        let pending = self.anonymous_peers.add(address.ip());
        if pending.is_none() {
            self.report(address, Violation::AnonymousConnections);
        }
        pending
    }

    /// Serves a connection until it closes or is evicted, and reports any limit violation.
    async fn serve_requests(self: Arc<Self>, established: EstablishedConnection) {
        let EstablishedConnection {
            stream,
            address,
            is_http2,
            mut credential,
        } = established;

        let (account, evicted) = credential.open_account(&self.ledger, address);
        let account = Arc::new(account);
        // Anonymous HTTP/2 clients are charged for every byte they send. See `ReceivedBytesCharge`.
        let is_anonymous = matches!(credential, Credential::None(_));
        let (stream, received) = if is_http2 && is_anonymous {
            let (stream, received) = ReceivedBytesCharge::meter(stream, account.clone());
            (stream, Some(received))
        } else {
            (stream, None)
        };

        let unread = self
            .charges_unread_data
            .then(|| UnreadData::new(account.clone()));
        let stream: Box<dyn Stream> = match &unread {
            Some(unread) => Box::new(InspectReader::new(stream, unread.meter())),
            None => stream,
        };

        let (unreachable_tx, unreachable_rx) = watch::channel(false);
        let connection = Arc::new(Connection {
            close_watcher: CloseWatcher(unreachable_rx),
            shared: self.clone(),
            address,
            peer: credential.peer().cloned(),
            account,
            received,
            unread,
            has_seen_request: AtomicBool::new(false),
        });

        // A connection can be evicted by the ledger or, if it is anonymous, by newer anonymous
        // connections.
        let serve = connection.clone().run(stream, is_http2);
        let violation = tokio::select! {
            result = serve => result.err().and_then(|error| {
                unreachable_tx.send_replace(is_unreachable(&*error));
                connection.classify(&*error)
            }),
            Ok(violation) = evicted => Some(violation),
            () = credential.evicted() => Some(Violation::AnonymousConnections),
        };
        if let Some(violation) = violation {
            self.report(address, violation);
        }
    }

    fn report(&self, address: SocketAddr, violation: Violation) {
        let _entered = self.span.enter();
        self.rejections
            .report(address, violation.name(), &violation);
    }
}

/// Completes the TLS handshake and identifies the client by its certificate, if it has one. Returns
/// `None` if the handshake fails.
async fn establish_tls(
    handshaker: &Handshaker,
    stream: TcpStream,
    address: SocketAddr,
) -> Option<EstablishedConnection> {
    let (mut stream, pending) = handshaker.complete(stream, address).await?;
    let (_, tls) = stream.get_mut();
    tls.set_buffer_limit(Some(TLS_SEND_BYTES_MAX));

    // `pending` counts the connection toward the anonymous limit until it authenticates.
    let credential = match tls.peer_certificates().and_then(<[_]>::first) {
        None => Credential::None(pending),
        Some(certificate) => {
            pending.mark_authenticated();
            Peer::new(certificate, address).map_or_else(
                || Credential::ThirdParty(certificate.to_vec()),
                Credential::Tiercel,
            )
        }
    };

    Some(EstablishedConnection {
        is_http2: tls.alpn_protocol() == Some(b"h2"),
        stream: Box::new(stream),
        address,
        credential,
    })
}

impl Credential {
    fn peer(&self) -> Option<&Peer> {
        match self {
            Self::Tiercel(peer) => Some(peer),
            Self::None(_) | Self::ThirdParty(_) => None,
        }
    }

    fn open_account(
        &self,
        ledger: &Ledger,
        address: SocketAddr,
    ) -> (Account, tokio::sync::oneshot::Receiver<Violation>) {
        match self {
            Self::None(_) => ledger.open(Client::Anonymous(address.ip())),
            // Key the account on the client's identity rather than its certificate, because an
            // agent can get any number of certificates by renewing. Expired certificates count as a
            // separate client, so an attacker who holds one can't evict the agent's connections.
            Self::Tiercel(peer) => {
                let has_expired = peer.not_after < std::time::SystemTime::now();
                let client_id = format!("{} {has_expired}", peer.identity);
                ledger.open(Client::Authenticated(client_id.as_bytes()))
            }
            Self::ThirdParty(certificate) => ledger.open(Client::Authenticated(certificate)),
        }
    }

    /// Completes when an anonymous connection must make room for a new one.
    async fn evicted(&mut self) {
        match self {
            Self::None(pending) => pending.evicted().await,
            Self::Tiercel(_) | Self::ThirdParty(_) => std::future::pending().await,
        }
    }
}

fn connection_builder(limits: &Limits, is_http2: bool) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .max_header_list_size(limits.headers_bytes_max);

    match limits.protocol {
        Protocol::Grpc {
            keep_alive_interval,
        } => {
            builder.http2().keep_alive_interval(keep_alive_interval);
            builder.http2_only()
        }
        Protocol::Http { .. } if is_http2 => {
            builder
                .http2()
                .keep_alive_interval(HTTP2_KEEP_ALIVE_INTERVAL)
                .initial_connection_window_size(HTTP2_WINDOW_BYTES)
                .initial_stream_window_size(HTTP2_WINDOW_BYTES);
            builder.http2_only()
        }
        Protocol::Http {
            cancel_on_disconnect,
        } => {
            builder
                .http1()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADERS_TIMEOUT)
                .max_buf_size(limits.headers_bytes_max as usize)
                .half_close(!cancel_on_disconnect)
                // Without vectored writes, hyper would copy the response into its own buffer, which
                // isn't charged to the client.
                .writev(true);
            builder.http1_only()
        }
    }
}

impl Connection {
    /// Serves HTTP on the stream until either side closes it.
    async fn run(self: Arc<Self>, stream: Box<dyn Stream>, is_http2: bool) -> Result<(), BoxError> {
        let builder = connection_builder(&self.shared.limits, is_http2);
        let stop = self.shared.stop.clone();
        let service = service_fn(move |request| self.clone().respond(request));
        let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));

        tokio::select! {
            result = serving.as_mut() => return result,
            () = stop.cancelled() => {}
        }

        // Finish in-flight requests, but don't accept new ones.
        serving.as_mut().graceful_shutdown();
        serving.await
    }

    /// Charges a request's memory to the connection's account and passes the request to the router.
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        self.has_seen_request.store(true, Ordering::Relaxed);
        let (mut head, body) = request.into_parts();

        // Charge outside the future, because hyper can accept many requests before polling any of
        // them.
        let head_charge = Charge::new(self.account.clone(), head_size(&head));

        async move {
            head.extensions.insert(RemoteAddress(self.address));
            head.extensions.insert(self.close_watcher.clone());
            if let Some(peer) = &self.peer {
                head.extensions.insert(peer.clone());
            }
            if let Some(received) = &self.received {
                head.extensions.insert(received.clone());
            }

            let Shared { limits, router, .. } = &*self.shared;
            // The body charge grows as the handler reads, and is released when the handler returns.
            let body_charge = Arc::new(Charge::new(self.account.clone(), 0));
            let connection = self.clone();
            let unread = self.unread.clone();
            let on_timeout = move || {
                connection
                    .shared
                    .report(connection.address, Violation::SlowBody);
            };
            let incoming = Arc::new(Mutex::new(body));
            let body = RequestBody::new(
                incoming.clone(),
                limits,
                body_charge.clone(),
                unread,
                on_timeout,
            );
            head.extensions.insert(body.streaming.clone());
            let discards_rest =
                head.version == Version::HTTP_2 && matches!(limits.protocol, Protocol::Http { .. });

            let request = Request::from_parts(head, Body::new(body));
            let response = handle(router, request, self.address).await;
            drop(body_charge);
            if discards_rest && let Some(rest) = Arc::into_inner(incoming) {
                discard(rest.into_inner()).await;
            }

            Ok(response.map(|inner| ResponseBody {
                inner,
                account: self.account.clone(),
                charge_max: limits.buffered_bytes_max / 4,
                _request_charge: head_charge,
            }))
        }
    }

    /// Returns the limit violation that caused a connection error, if any.
    fn classify(
        &self,
        error: &(dyn std::error::Error + Send + Sync + 'static),
    ) -> Option<Violation> {
        debug!(peer = %self.address, %error, "connection failed");
        let error = error.downcast_ref::<hyper::Error>()?;

        // A header timeout is a violation only before the first request. After that, it's how idle
        // connections normally close.
        if error.is_timeout() && !self.has_seen_request.load(Ordering::Relaxed) {
            Some(Violation::SlowHeaders)
        } else if error.is_parse_too_large() {
            Some(Violation::LargeHeaders)
        } else {
            None
        }
    }
}

/// Runs a request's handler, and responds with an error if it panics.
async fn handle(router: &Router, request: Request<Body>, client: SocketAddr) -> Response<Body> {
    let handler = async {
        plant("request", request.uri());
        router.clone().oneshot(request).await
    };

    // Don't log the URL, which may contain a token.
    let item = fmt::from_fn(|formatter| write!(formatter, "request from {client}"));
    match contain_future(item, handler).await {
        Ok(Ok(response)) => response,
        Err(_) => {
            let message = "internal error; check the server's log\n";
            (StatusCode::INTERNAL_SERVER_ERROR, message).into_response()
        }
    }
}

/// Estimates a request's memory usage, excluding its body.
fn head_size(head: &Parts) -> usize {
    let url_bytes = head
        .uri
        .path_and_query()
        .map_or(0, |url| url.as_str().len());
    let header_bytes: usize = head
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD_BYTES)
        .sum();

    REQUEST_OVERHEAD_BYTES + url_bytes + header_bytes
}
