//! Client side: connects to members of the cluster and verifies them.

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as TlsError, SignatureScheme,
    SupportedProtocolVersion,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt, Chain, Join, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};

use super::credentials::{Credentials, CurrentCredentials, host_of};
use super::files::TlsFileError;
use super::handshake_error::HandshakeError;
use super::identity::Role;
use super::server::check_peer;

/// Limit for connecting, including name resolution and TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a name is resolved again while its addresses do not respond.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);

/// Interval of keep-alive pings: half of the shortest idle timeout of common firewalls.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Limit for the response to a ping before the connection is closed.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Members ping each other more often. A member that has moved to another address cannot be reached
/// until the connection to its previous address is closed.
const MEMBER_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const MEMBER_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Buffer for the first bytes of the server; its HTTP/2 settings take about 60 bytes.
const GREETING_BYTES_MAX: usize = 1024;

/// Connects to members of the cluster. The certificate of the server must be issued by our CA for
/// the host name of the connection, and have role aggregator and our trust domain.
#[derive(Debug, Clone)]
pub struct ClientTls {
    current: CurrentCredentials,
}

impl ClientTls {
    /// Creates a client that presents our certificate.
    pub fn new(credentials: &Credentials) -> Self {
        Self {
            current: credentials.current(),
        }
    }

    /// Creates a client without a certificate, for API access with a token.
    pub fn anonymous(ca: &Path) -> Result<Self, TlsFileError> {
        Ok(Self {
            current: CurrentCredentials::anonymous(ca)?,
        })
    }

    /// Creates the configuration of an HTTPS client for the API.
    pub fn web_config(&self) -> ClientConfig {
        self.config(&[&TLS13, &TLS12], &[b"http/1.1"])
    }

    /// Opens a gRPC connection to `host:port`. The certificate must match `server_name`, by default
    /// the host. Returns after both sides have accepted each other.
    pub async fn connect(
        &self,
        address: &str,
        server_name: Option<&str>,
    ) -> Result<Channel, ConnectError> {
        let target = self.target(address, server_name)?;
        let error = |source| ConnectError::Transport {
            address: address.to_owned(),
            source,
        };
        endpoint(address)?
            .connect_with_connector(target.connector())
            .await
            .map_err(error)
    }

    /// Like [`ClientTls::connect`], for members: connects at the first request and reconnects when
    /// the connection is lost.
    pub fn connect_lazy(
        &self,
        address: &str,
        server_name: Option<&str>,
    ) -> Result<Channel, ConnectError> {
        let target = self.target(address, server_name)?;
        let endpoint = endpoint(address)?
            .http2_keep_alive_interval(MEMBER_KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(MEMBER_KEEP_ALIVE_TIMEOUT);
        Ok(endpoint.connect_with_connector_lazy(target.connector()))
    }

    fn target(&self, address: &str, server_name: Option<&str>) -> Result<Target, ConnectError> {
        let host = host_of(address).ok_or_else(|| ConnectError::Address {
            address: address.to_owned(),
        })?;
        let name = server_name.unwrap_or(host);
        let server_name =
            ServerName::try_from(name.to_owned()).map_err(|_| ConnectError::ServerName {
                address: address.to_owned(),
                name: name.to_owned(),
            })?;

        let config = Arc::new(self.config(&[&TLS13], &[b"h2"]));
        Ok(Target {
            address: address.to_owned(),
            server_name,
            connector: TlsConnector::from(config),
        })
    }

    fn config(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        alpn: &[&[u8]],
    ) -> ClientConfig {
        let mut config = ClientConfig::builder_with_provider(super::provider())
            .with_protocol_versions(versions)
            .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(MemberVerifier(self.current.clone())))
            .with_client_cert_resolver(Arc::new(CurrentCertificate(self.current.clone())));
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();

        // A resumed session would skip the certificate check and could outlive expiration or a
        // change of the CA.
        config.resumption = Resumption::disabled();
        config
    }
}

fn endpoint(address: &str) -> Result<Endpoint, ConnectError> {
    // The scheme is `http`, because the connector returns connections that are already encrypted.
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|_| ConnectError::Address {
            address: address.to_owned(),
        })?;
    Ok(endpoint
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Address and TLS settings for connecting to one member.
#[derive(Clone)]
struct Target {
    address: String,
    server_name: ServerName<'static>,
    connector: TlsConnector,
}

type Encrypted = TokioIo<Greeted>;

impl Target {
    fn connector(
        self,
    ) -> impl tower::Service<Uri, Response = Encrypted, Error = ConnectError, Future: Send>
    + Send
    + 'static {
        tower::service_fn(move |_: Uri| self.clone().connect())
    }

    async fn connect(self) -> Result<Encrypted, ConnectError> {
        let timeout = ConnectError::Timeout {
            address: self.address.clone(),
        };
        tokio::time::timeout(CONNECT_TIMEOUT, self.connect_and_shake_hands())
            .await
            .unwrap_or(Err(timeout))
    }

    /// Resolves the address, connects and completes the TLS handshake. Each step has its own error.
    async fn connect_and_shake_hands(self) -> Result<Encrypted, ConnectError> {
        let Self {
            address,
            server_name,
            connector,
        } = self;
        let resolve = || async { lookup_host(&address).await.map(Vec::from_iter) };
        let found = resolve().await.map_err(|source| ConnectError::Name {
            address: address.clone(),
            source,
        })?;

        let connected = async {
            let socket = connect_tcp(found, resolve).await?;
            socket.set_nodelay(true)?;
            Ok(socket)
        };
        let socket = connected.await.map_err(|source| ConnectError::Tcp {
            address: address.clone(),
            source,
        })?;

        let failed = |error| ConnectError::Tls {
            address,
            reason: HandshakeError::of(&error),
        };

        // In TLS 1.3, only the first bytes of the server prove that it has accepted our
        // certificate. `greeted` waits for them.
        let greeting = async { greeted(connector.connect(server_name, socket).await?).await };
        greeting.await.map(TokioIo::new).map_err(failed)
    }
}

/// Connects to one of the addresses of a host name. Meanwhile it keeps resolving the name, and
/// starts again if the addresses change. Without this, the attempt could hang: the previous address
/// of a restarted pod neither accepts nor refuses a connection.
async fn connect_tcp<F>(
    mut addresses: Vec<SocketAddr>,
    resolve: impl Fn() -> F,
) -> io::Result<TcpStream>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    loop {
        // Completes with the new addresses once DNS returns none of those being tried.
        let moved = async {
            loop {
                tokio::time::sleep(RESOLVE_INTERVAL).await;
                if let Ok(found) = resolve().await
                    && !found.iter().any(|address| addresses.contains(address))
                {
                    return found;
                }
            }
        };

        addresses = tokio::select! {
            connected = TcpStream::connect(addresses.as_slice()) => return connected,
            found = moved => found,
        };
    }
}

/// Reason why connecting to a member failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address is not `host:port`.
    #[error("invalid address `{address}`: expected host:port")]
    Address { address: String },
    /// The server name is not valid in a certificate.
    #[error("failed to connect to {address}: `{name}` is not a host name or IP address")]
    ServerName {
        address: String,
        /// Server name.
        name: String,
    },
    /// The host name cannot be resolved.
    #[error("failed to connect to {address}: its name does not resolve")]
    Name {
        address: String,
        #[source]
        source: std::io::Error,
    },
    /// The TCP connection failed.
    #[error("failed to connect to {address}: {source}")]
    Tcp {
        address: String,
        #[source]
        source: std::io::Error,
    },
    /// The TLS handshake failed.
    #[error("failed to connect to {address}: {reason}")]
    Tls {
        address: String,
        reason: HandshakeError,
    },
    /// The connection was not established in time.
    #[error("failed to connect to {address} within {CONNECT_TIMEOUT:?}")]
    Timeout { address: String },
    /// The gRPC library failed to open the connection.
    #[error("failed to open a gRPC connection to {address}")]
    Transport {
        address: String,
        #[source]
        source: tonic::transport::Error,
    },
}

/// Connection with the first bytes of the server read ahead.
type Greeted =
    Join<Chain<Cursor<BytesMut>, ReadHalf<TlsStream<TcpStream>>>, WriteHalf<TlsStream<TcpStream>>>;

/// Waits for the first bytes of the server, which prove that it has accepted our certificate.
///
/// In TLS 1.3 the client completes the handshake before the server has verified the client
/// certificate; a rejection would only fail a later request. A gRPC server sends its HTTP/2
/// settings first, and only to accepted peers.
async fn greeted(mut stream: TlsStream<TcpStream>) -> io::Result<Greeted> {
    let mut greeting = BytesMut::with_capacity(GREETING_BYTES_MAX);
    if stream.read_buf(&mut greeting).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (read, write) = tokio::io::split(stream);
    Ok(tokio::io::join(Cursor::new(greeting).chain(read), write))
}

/// Resolves to the current certificate at each handshake.
#[derive(Debug)]
struct CurrentCertificate(CurrentCredentials);

impl ResolvesClientCert for CurrentCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0
            .0
            .load()
            .key_pair
            .as_ref()
            .map(|key_pair| Arc::clone(&key_pair.certified))
    }

    fn has_certs(&self) -> bool {
        self.0.0.load().key_pair.is_some()
    }
}

/// Verifies servers with the current CA at each handshake, then checks their identity.
#[derive(Debug)]
struct MemberVerifier(CurrentCredentials);

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let loaded = self.0.0.load();
        loaded
            .ca
            .verify_server(end_entity, intermediates, Some(server_name), now)?;
        let ours = loaded.key_pair.as_ref().map(|key_pair| &key_pair.identity);
        check_peer(end_entity, intermediates, ours, &[Role::Aggregator])
            .map_err(HandshakeError::into_tls_error)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.0
            .0
            .load()
            .ca
            .clients
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.0
            .0
            .load()
            .ca
            .clients
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.0.load().ca.clients.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn connection_follows_a_name_whose_previous_address_does_not_respond() {
        // The kernel ignores connections while the queue of a listener is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let previous = full.local_addr().unwrap();
        let _queued = TcpStream::connect(previous).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let current = listener.local_addr().unwrap();

        let connecting = connect_tcp(vec![previous], || async { Ok(vec![current]) });
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(connected.peer_addr().unwrap(), current);
    }
}
