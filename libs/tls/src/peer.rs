//! Information about an authenticated client, for use by handlers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::identity::Identity;

/// The identity and address of a client with a Tiercel certificate.
#[derive(Debug, Clone)]
pub struct Peer {
    pub identity: Arc<Identity>,
    /// When the certificate became valid. Used to determine whether it was issued before a
    /// revocation.
    pub not_before: SystemTime,
    /// When the certificate expires.
    pub not_after: SystemTime,
    /// The remote address of the connection.
    pub address: SocketAddr,
}

impl Peer {
    /// Creates a peer from a certificate that was verified during the handshake. Returns `None` if
    /// it has no Tiercel identity.
    pub fn new(certificate: &CertificateDer<'_>, address: SocketAddr) -> Option<Self> {
        let identity = Identity::from_certificate(certificate).ok()?;

        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let seconds = parsed.validity().not_before.timestamp();
        let since_epoch = Duration::from_secs(seconds.try_into().unwrap_or(0));

        Some(Self {
            identity: Arc::new(identity),
            not_before: SystemTime::UNIX_EPOCH + since_epoch,
            not_after: super::files::not_after(certificate)?,
            address,
        })
    }
}

/// Returns the peer that sent a gRPC request, or an `UNAUTHENTICATED` status if the client has no
/// Tiercel certificate.
pub fn peer<T>(request: &Request<T>) -> Result<&Peer, Status> {
    request
        .extensions()
        .get()
        .ok_or_else(|| Status::unauthenticated("connection has no verified peer"))
}
