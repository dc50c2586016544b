//! One connection: its handshake, and its requests until it ends or is evicted.

use std::convert::Infallible;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Request, Response};
use axum::{BoxError, Router};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::{Mutex, MutexGuard};
use rustix::net::sockopt::set_tcp_user_timeout;
use tiercel_tls::{Handshakes, Peer, PendingPeer, PendingPeers, Rejections};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tracing::{Instrument as _, Span, debug};

use crate::body::{RequestBody, ResponseBody};
use crate::ledger::{Account, Charge, Client, Ledger};
use crate::limits::{Excess, HEADERS_TIMEOUT, Limits, Protocol};
use crate::listener::Socket;

/// The first byte of a TLS connection: the content type `handshake` (RFC 8446, section 5.1). No
/// HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

/// The address that stands for all clients of a Unix socket.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The limit for encrypted bytes that wait for a client to read them. It is one record of TLS.
const TLS_SEND_BYTES_MAX: usize = 17 << 10;

/// How much a browser may send with HTTP/2 before a handler reads it. This is the smallest window
/// of the protocol. Streams of gRPC keep the 1 MiB of hyper, because their clients have a
/// certificate, and their throughput depends on the window.
const HTTP2_WINDOW_BYTES: u32 = 65_535;

/// The interval of pings to browsers with HTTP/2, which detect those that have disappeared.
const HTTP2_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// How long TCP waits for the kernel of a gRPC client to acknowledge data. It is shorter than the
/// 20 s for which hyper waits for the response to a ping, so that [`ConnectionEnd`] can tell a machine
/// that has vanished from a program that hangs.
const GRPC_USER_TIMEOUT_MS: u32 = 15_000;

/// Estimates of what a request occupies besides its text: its task with the state of its handler,
/// and the entry of each header in a table.
const REQUEST_OVERHEAD_BYTES: usize = 16 << 10;
const HEADER_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Clone, Copy)]
struct RemoteAddress(SocketAddr);

/// Returns the address from which a request was sent. If the client has a certificate of Tiercel,
/// the extensions of the request also contain its [`Peer`].
///
/// # Panics
/// If the request was not received by a [`Server`](crate::Server).
pub fn remote_address(request: &Parts) -> SocketAddr {
    let address = request.extensions.get::<RemoteAddress>();
    address.expect("the server adds it to each request").0
}

/// Tells how the connection of a request has ended. The server adds it to each request.
#[derive(Debug, Clone)]
pub struct ConnectionEnd(watch::Receiver<bool>);

impl ConnectionEnd {
    /// Waits for the end of the connection. Returns whether the machine of the client has vanished:
    /// not even its kernel responded any more. A kernel responds for a program that was killed or
    /// stopped, and so does a proxy.
    pub async fn has_client_vanished(mut self) -> bool {
        self.0.wait_for(|has_vanished| *has_vanished).await.is_ok()
    }
}

/// Whether the cause of an error is that TCP has given up on the other side.
fn is_unreachable(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.any(|cause| {
        matches!(
            cause.downcast_ref::<io::Error>().map(io::Error::kind),
            Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)
        )
    })
}

/// The charge for all bytes that an anonymous client has sent on a connection with HTTP/2.
///
/// The crate h2 keeps up to 107 paths in its table for header compression, and each path keeps the
/// whole buffer in which it was received. So these bytes can stay in memory after their requests.
#[derive(Debug, Clone)]
struct ReceivedBytes(Arc<Mutex<Option<Charge>>>);

impl ReceivedBytes {
    /// Starts to charge all that is read from `stream`, and returns the stream to read from.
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

/// Tells the server that a request has a valid token or session. From then on, its connection is
/// charged only for requests in progress. Otherwise the charge of a browser would grow all day.
pub fn mark_authenticated(request: &Parts) {
    if let Some(received) = request.extensions.get::<ReceivedBytes>() {
        *received.lock() = None;
    }
}

/// What all connections of a server share.
pub(crate) struct Shared {
    /// Adds the name of the listener to the log lines about its connections.
    pub(crate) span: Span,
    pub(crate) limits: Limits,
    pub(crate) router: Router,
    /// The handshakes of TLS, if the server uses it. They count their connections in `anonymous`.
    pub(crate) handshakes: Option<Handshakes>,
    pub(crate) anonymous: PendingPeers,
    pub(crate) ledger: Ledger,
    pub(crate) rejections: Rejections,
    pub(crate) stop: CancellationToken,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is ready for HTTP.
struct Established {
    stream: Box<dyn Stream>,
    address: SocketAddr,
    has_chosen_http2: bool,
    credential: Credential,
}

/// What a client has shown in the handshake.
enum Credential {
    /// Without a certificate, the connection counts towards the limit for anonymous ones.
    None(PendingPeer),
    Tiercel(Peer),
    /// A verified certificate without an identity of Tiercel, in DER.
    Foreign(Vec<u8>),
}

/// What all requests of a connection share.
struct Connection {
    shared: Arc<Shared>,
    address: SocketAddr,
    peer: Option<Peer>,
    account: Arc<Account>,
    received: Option<ReceivedBytes>,
    has_had_request: AtomicBool,
    end: ConnectionEnd,
}

impl Shared {
    /// Serves a connection until it ends.
    pub(crate) async fn serve(self: Arc<Self>, socket: Socket) {
        // The handshake has a large future, which must not occupy memory for the whole connection.
        let establishing = Box::pin(self.establish(socket).instrument(self.span.clone()));
        let established = tokio::select! {
            established = establishing => established,
            () = self.stop.cancelled() => None,
        };

        if let Some(established) = established {
            Box::pin(self.serve_requests(established)).await;
        }
    }

    /// Returns `None` if the client is rejected or has disconnected.
    async fn establish(&self, socket: Socket) -> Option<Established> {
        match (socket, &self.handshakes) {
            (Socket::Tcp(stream, address), Some(handshakes)) => {
                if matches!(self.limits.protocol, Protocol::Grpc { .. }) {
                    set_tcp_user_timeout(&stream, GRPC_USER_TIMEOUT_MS).ok()?;
                }
                establish_tls(handshakes, stream, address).await
            }
            (Socket::Tcp(stream, address), None) => self.establish_plain(stream, address).await,
            (Socket::Unix(stream), _) => Some(Established {
                stream: Box::new(stream),
                address: UNIX_CLIENT,
                has_chosen_http2: false,
                credential: Credential::None(self.add_anonymous(UNIX_CLIENT)?),
            }),
        }
    }

    /// Waits for the first byte of a connection without TLS, to notice a client that uses TLS.
    async fn establish_plain(&self, stream: TcpStream, address: SocketAddr) -> Option<Established> {
        let mut pending = self.add_anonymous(address)?;
        stream.set_nodelay(true).ok()?;

        let mut first = [0];
        let excess = tokio::select! {
            received = stream.peek(&mut first) => match received {
                Ok(0) | Err(_) => return None,
                Ok(_) => (first[0] == TLS_HANDSHAKE).then_some(Excess::UnexpectedTls),
            },
            () = tokio::time::sleep(HEADERS_TIMEOUT) => Some(Excess::SlowHeaders),
            () = pending.evicted() => Some(Excess::AnonymousConnections),
        };
        if let Some(excess) = excess {
            self.report(address, excess);
            return None;
        }

        Some(Established {
            stream: Box::new(stream),
            address,
            has_chosen_http2: false,
            credential: Credential::None(pending),
        })
    }

    fn add_anonymous(&self, address: SocketAddr) -> Option<PendingPeer> {
        let pending = self.anonymous.add(address.ip());
        if pending.is_none() {
            self.report(address, Excess::AnonymousConnections);
        }
        pending
    }

    /// Serves a connection until it ends or is evicted, and reports the limit that it has exceeded,
    /// if any.
    async fn serve_requests(self: Arc<Self>, established: Established) {
        let Established {
            stream,
            address,
            has_chosen_http2,
            mut credential,
        } = established;

        // The ledger limits connections and their memory. The account is the share of this one.
        let (account, evicted) = credential.open_account(&self.ledger, address);
        let account = Arc::new(account);
        // Anonymous HTTP/2 clients are charged for every byte they send: see `ReceivedBytes`.
        let is_anonymous = matches!(credential, Credential::None(_));
        let (stream, received) = if has_chosen_http2 && is_anonymous {
            let (stream, received) = ReceivedBytes::meter(stream, account.clone());
            (stream, Some(received))
        } else {
            (stream, None)
        };

        let (has_vanished, end) = watch::channel(false);
        let connection = Arc::new(Connection {
            end: ConnectionEnd(end),
            shared: self.clone(),
            address,
            peer: credential.peer().cloned(),
            account,
            received,
            has_had_request: AtomicBool::new(false),
        });

        // Two limits can end the connection early. The ledger sends `evicted` when it needs room
        // for others, and an anonymous connection also gives way to newer anonymous ones.
        let served = connection.clone().run(stream, has_chosen_http2);
        let excess = tokio::select! {
            result = served => result.err().and_then(|error| {
                has_vanished.send_replace(is_unreachable(&*error));
                connection.classify(&*error)
            }),
            Ok(excess) = evicted => Some(excess),
            () = credential.evicted() => Some(Excess::AnonymousConnections),
        };
        if let Some(excess) = excess {
            self.report(address, excess);
        }
    }

    fn report(&self, address: SocketAddr, excess: Excess) {
        let _entered = self.span.enter();
        self.rejections.report(address, excess.name(), &excess);
    }
}

/// Completes the TLS handshake and identifies the client by its certificate, if it has one. Returns
/// `None` if the handshake fails.
async fn establish_tls(
    handshakes: &Handshakes,
    stream: TcpStream,
    address: SocketAddr,
) -> Option<Established> {
    let (mut stream, pending) = handshakes.complete(stream, address).await?;
    let (_, tls) = stream.get_mut();
    tls.set_buffer_limit(Some(TLS_SEND_BYTES_MAX));

    // `pending` counts the connection towards the limit for anonymous ones, until it is
    // authenticated. A verified certificate without an identity of Tiercel is `Foreign`.
    let credential = match tls.peer_certificates().and_then(<[_]>::first) {
        None => Credential::None(pending),
        Some(certificate) => {
            pending.authenticated();
            Peer::new(certificate, address).map_or_else(
                || Credential::Foreign(certificate.to_vec()),
                Credential::Tiercel,
            )
        }
    };

    Some(Established {
        has_chosen_http2: tls.alpn_protocol() == Some(b"h2"),
        stream: Box::new(stream),
        address,
        credential,
    })
}

impl Credential {
    fn peer(&self) -> Option<&Peer> {
        match self {
            Self::Tiercel(peer) => Some(peer),
            Self::None(_) | Self::Foreign(_) => None,
        }
    }

    fn open_account(
        &self,
        ledger: &Ledger,
        address: SocketAddr,
    ) -> (Account, tokio::sync::oneshot::Receiver<Excess>) {
        match self {
            Self::None(_) => ledger.open(Client::Anonymous(address.ip())),
            // Account by identity and not by certificate, because an agent can get any number of
            // certificates by renewing.
            // Expired certificates have an account of their own, so that a thief who has kept one
            // cannot displace the connections of the agent.
            Self::Tiercel(peer) => {
                let has_expired = peer.not_after < std::time::SystemTime::now();
                let account = format!("{} {has_expired}", peer.identity);
                ledger.open(Client::Certified(account.as_bytes()))
            }
            Self::Foreign(certificate) => ledger.open(Client::Certified(certificate)),
        }
    }

    /// Completes when an anonymous connection must make room for a new one.
    async fn evicted(&mut self) {
        match self {
            Self::None(pending) => pending.evicted().await,
            Self::Tiercel(_) | Self::Foreign(_) => std::future::pending().await,
        }
    }
}

/// Returns the settings of hyper for one connection.
fn configure(limits: &Limits, has_chosen_http2: bool) -> Builder<TokioExecutor> {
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
        Protocol::Http { .. } if has_chosen_http2 => {
            builder
                .http2()
                .keep_alive_interval(HTTP2_KEEP_ALIVE_INTERVAL)
                .initial_connection_window_size(HTTP2_WINDOW_BYTES)
                .initial_stream_window_size(HTTP2_WINDOW_BYTES);
            builder.http2_only()
        }
        Protocol::Http { cancels_requests } => {
            builder
                .http1()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADERS_TIMEOUT)
                .max_buf_size(limits.headers_bytes_max as usize)
                .half_close(!cancels_requests)
                // Otherwise hyper copies a response into its own buffer, where it is not charged.
                .writev(true);
            builder.http1_only()
        }
    }
}

impl Connection {
    /// Speaks HTTP on the stream until the client or the server ends it.
    async fn run(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        has_chosen_http2: bool,
    ) -> Result<(), BoxError> {
        let builder = configure(&self.shared.limits, has_chosen_http2);
        let stop = self.shared.stop.clone();
        let service = service_fn(move |request| self.clone().respond(request));
        let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));

        tokio::select! {
            result = serving.as_mut() => return result,
            () = stop.cancelled() => {}
        }

        // The requests in progress get their responses, but no further ones are accepted.
        serving.as_mut().graceful_shutdown();
        serving.await
    }

    /// Charges the memory of a request to the account of the connection, and passes the request to
    /// the router. Each `Charge` counts towards the memory limit until it is dropped.
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        self.has_had_request.store(true, Ordering::Relaxed);
        let (mut head, body) = request.into_parts();

        // Charge now and not inside the future, because hyper can accept many requests before it
        // polls their futures.
        let head_charge = Charge::new(self.account.clone(), size_of_head(&head));

        async move {
            head.extensions.insert(RemoteAddress(self.address));
            head.extensions.insert(self.end.clone());
            if let Some(peer) = &self.peer {
                head.extensions.insert(peer.clone());
            }
            if let Some(received) = &self.received {
                head.extensions.insert(received.clone());
            }

            let Shared { limits, router, .. } = &*self.shared;
            // The charge for the body grows while the handler reads it, and ends with the handler.
            // The closure is called if the client sends the body too slowly.
            let body_charge = Arc::new(Charge::new(self.account.clone(), 0));
            let connection = self.clone();
            let body = RequestBody::new(body, limits, body_charge.clone(), move || {
                connection
                    .shared
                    .report(connection.address, Excess::SlowBody);
            });

            let response = router
                .clone()
                .oneshot(Request::from_parts(head, Body::new(body)))
                .await?;
            drop(body_charge);

            Ok(response.map(|inner| ResponseBody {
                inner,
                account: self.account.clone(),
                // With this cap, a response above the memory limit can still be sent.
                charge_max: limits.buffered_bytes_max / 4,
                // The head of the request stays charged until the response is dropped.
                _request: head_charge,
            }))
        }
    }

    /// Returns the limit that the client has exceeded, if that is why the connection has failed.
    fn classify(&self, error: &(dyn std::error::Error + Send + Sync + 'static)) -> Option<Excess> {
        debug!(peer = %self.address, %error, "connection failed");
        let error = error.downcast_ref::<hyper::Error>()?;

        // A header timeout counts only before the first request. Later, it is how an idle
        // connection normally ends.
        if error.is_timeout() && !self.has_had_request.load(Ordering::Relaxed) {
            Some(Excess::SlowHeaders)
        } else if error.is_parse_too_large() {
            Some(Excess::LargeHeaders)
        } else {
            None
        }
    }
}

/// Estimates the memory that a request occupies without its body.
fn size_of_head(head: &Parts) -> usize {
    let url = head
        .uri
        .path_and_query()
        .map_or(0, |url| url.as_str().len());
    let headers: usize = head
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD_BYTES)
        .sum();

    REQUEST_OVERHEAD_BYTES + url + headers
}
