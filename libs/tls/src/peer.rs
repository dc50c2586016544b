//! The verified client of a connection, as handlers see it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::identity::Identity;

/// The identity and address of a client with a certificate of Tiercel.
#[derive(Debug, Clone)]
pub struct Peer {
    pub identity: Arc<Identity>,
    /// The start of the validity of the certificate, which revocations refer to.
    pub not_before: SystemTime,
    /// The end of the validity of the certificate.
    pub not_after: SystemTime,
    /// The remote address of the connection.
    pub address: SocketAddr,
}

impl Peer {
    /// Describes a client whose certificate the handshake has verified. Returns `None` if the
    /// certificate has no identity of Tiercel.
    pub fn new(certificate: &CertificateDer<'_>, address: SocketAddr) -> Option<Self> {
        let identity = Identity::from_certificate(certificate).ok()?;

        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let seconds = parsed.validity().not_before.timestamp();
        let since_1970 = Duration::from_secs(seconds.try_into().unwrap_or(0));

        Some(Self {
            identity: Arc::new(identity),
            not_before: SystemTime::UNIX_EPOCH + since_1970,
            not_after: super::files::not_after(certificate)?,
            address,
        })
    }
}

/// Returns the peer that has sent a gRPC request. A request without one must be rejected.
pub fn peer<T>(request: &Request<T>) -> Result<&Peer, Status> {
    request
        .extensions()
        .get()
        .ok_or_else(|| Status::unauthenticated("connection has no verified peer"))
}
