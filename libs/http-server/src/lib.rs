//! HTTP server of all listeners except those for gRPC.
//!
//! Unlike the server of the web framework, it logs clients that use the wrong protocol, and closes the oldest connections
//! without an authenticated client when there are too many, so that silent clients keep nobody out.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::time::Duration;

use actix_http::{HttpService, Protocol, Request};
use actix_rt::net::TcpStream;
use actix_server::Server;
use actix_service::{
    IntoServiceFactory, Service as _, ServiceFactory, ServiceFactoryExt as _, apply_fn_factory,
    fn_service, map_config,
};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Extensions, ServiceResponse};
use rustls::ServerConfig;
use tiercel_tls::{Handshakes, PendingPeer, PendingPeers};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;
use tracing::{Instrument as _, debug, warn, warn_span};

/// Time limit for the first byte and for the headers of a request.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// First byte of a TLS connection: content type `handshake` (RFC 8446, section 5.1). No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

/// Name and limits of a server.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Key of the listener in the configuration, for logs.
    pub key: &'static str,
    /// Worker threads.
    pub workers: usize,
    /// Limit for connections with an authenticated client, and for the others.
    pub connections_max: usize,
    /// Whether a request is cancelled when its client closes the connection. Some clients close their side before they
    /// read the response, so requests that must not be lost need `false`.
    pub cancels_requests: bool,
}

/// A TLS connection after its handshake.
pub type TlsConnection = TlsStream<TcpStream>;

/// Opens a listener. `[::]` accepts IPv4 too, also on a kernel without IPv6.
///
/// # Errors
/// If the address is invalid or in use.
pub fn bind(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    /// `EAFNOSUPPORT` of Linux.
    const NO_IPV6: i32 = 97;
    TcpListener::bind(&address).or_else(|error| match address.to_socket_addrs()?.next() {
        Some(any) if any.ip().is_unspecified() && error.raw_os_error() == Some(NO_IPV6) => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, any.port()))
        }
        Some(_) | None => Err(error),
    })
}

/// Serves an application until the returned server is stopped, with TLS if `tls` is set.
///
/// # Errors
/// If the socket cannot be registered.
pub fn serve<F, I, S, B>(
    listener: TcpListener,
    settings: Settings,
    tls: Option<ServerConfig>,
    app: F,
) -> io::Result<Server>
where
    F: Fn() -> I + Send + Clone + 'static,
    I: IntoServiceFactory<S, Request>,
    S: ServiceFactory<
            Request,
            Config = AppConfig,
            Response = ServiceResponse<B>,
            Error = actix_web::Error,
        > + 'static,
    S::InitError: Debug,
    B: MessageBody + 'static,
{
    let Some(mut config) = tls else {
        let pending = PendingPeers::new(settings.connections_max);
        let accept = move |socket| accept_plaintext(socket, pending.clone(), settings.key);
        return listen(listener, settings, accept, |_, _| {}, app);
    };
    // Clients of the HTTP input send few requests at a time.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    serve_tls(
        listener,
        settings,
        Handshakes::new(config, settings.connections_max),
        |_, _| {},
        app,
    )
}

/// Serves an application over TLS. `on_connect` adds data to a connection, for its requests.
///
/// # Errors
/// If the socket cannot be registered.
pub fn serve_tls<F, I, S, B>(
    listener: TcpListener,
    settings: Settings,
    handshakes: Handshakes,
    on_connect: fn(&TlsConnection, &mut Extensions),
    app: F,
) -> io::Result<Server>
where
    F: Fn() -> I + Send + Clone + 'static,
    I: IntoServiceFactory<S, Request>,
    S: ServiceFactory<
            Request,
            Config = AppConfig,
            Response = ServiceResponse<B>,
            Error = actix_web::Error,
        > + 'static,
    S::InitError: Debug,
    B: MessageBody + 'static,
{
    let accept = move |socket| {
        accept_tls(socket, handshakes.clone())
            .instrument(warn_span!("listener", key = settings.key))
    };
    listen(listener, settings, accept, on_connect, app)
}

fn listen<T, A, R, F, I, S, B>(
    listener: TcpListener,
    settings: Settings,
    accept: A,
    on_connect: fn(&T, &mut Extensions),
    app: F,
) -> io::Result<Server>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
    A: Fn(TcpStream) -> R + Send + Clone + 'static,
    R: Future<Output = Result<Accepted<T>, ()>> + 'static,
    F: Fn() -> I + Send + Clone + 'static,
    I: IntoServiceFactory<S, Request>,
    S: ServiceFactory<
            Request,
            Config = AppConfig,
            Response = ServiceResponse<B>,
            Error = actix_web::Error,
        > + 'static,
    S::InitError: Debug,
    B: MessageBody + 'static,
{
    let server = Server::build()
        .workers(settings.workers)
        // Never reached by unauthenticated clients alone: the worker would accept nobody.
        .max_concurrent_connections(2 * settings.connections_max)
        .disable_signals()
        .listen(settings.key, listener, move || {
            let app = app().into_factory().map_err(|error| error.error_response());
            let http = HttpService::build()
                .client_request_timeout(CLIENT_TIMEOUT)
                .h1_allow_half_closed(!settings.cancels_requests)
                .on_connect_ext(on_connect)
                // Contains the address of the server, which our handlers do not use.
                .finish(map_config(app, |()| AppConfig::default()));
            let serve = apply_fn_factory(http.map_err(drop), |accepted: Accepted<T>, http| {
                let Accepted {
                    connection,
                    protocol,
                    address,
                    pending,
                } = accepted;
                let served = http.call((connection, protocol, Some(address)));
                async move {
                    let Some(mut pending) = pending else {
                        return served.await;
                    };
                    tokio::select! {
                        result = served => result,
                        () = pending.evicted() => Ok(()),
                    }
                }
            });
            fn_service(accept.clone()).and_then(serve)
        })?;
    Ok(server.run())
}

/// An accepted connection.
struct Accepted<T> {
    connection: T,
    protocol: Protocol,
    address: SocketAddr,
    /// Set if the client has no certificate. A token authenticates only its request, not the connection.
    pending: Option<PendingPeer>,
}

async fn accept_plaintext(
    socket: TcpStream,
    pending: PendingPeers,
    listener: &'static str,
) -> Result<Accepted<TcpStream>, ()> {
    // Fails only if the client has disconnected.
    let address = socket.peer_addr().map_err(drop)?;
    let mut pending = pending.add(address.ip()).ok_or(())?;
    let mut first = [0];
    let received = tokio::select! {
        received = tokio::time::timeout(CLIENT_TIMEOUT, socket.peek(&mut first)) => received,
        () = pending.evicted() => return Err(()),
    };
    match received {
        Ok(Ok(1)) if first[0] != TLS_HANDSHAKE => {
            return Ok(Accepted {
                connection: socket,
                protocol: Protocol::Http1,
                address,
                pending: Some(pending),
            });
        }
        Ok(Ok(1)) => {
            warn!(peer = %address, listener, "rejected connection: client uses TLS, but this listener has no certificate");
        }
        Ok(Ok(_) | Err(_)) | Err(_) => debug!(peer = %address, listener, "no request"),
    }
    Err(())
}

async fn accept_tls(
    socket: TcpStream,
    handshakes: Handshakes,
) -> Result<Accepted<TlsConnection>, ()> {
    let address = socket.peer_addr().map_err(drop)?;
    let (connection, pending) = handshakes.complete(socket, address).await.ok_or(())?;
    let tls = connection.get_ref().1;
    let protocol = if tls.alpn_protocol() == Some(b"h2") {
        Protocol::Http2
    } else {
        Protocol::Http1
    };
    let pending = if tls.peer_certificates().is_none() {
        Some(pending)
    } else {
        pending.authenticated();
        None
    };
    Ok(Accepted {
        connection,
        protocol,
        address,
        pending,
    })
}
