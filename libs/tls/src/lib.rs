//! Mutual TLS: the only place that reads certificates, verifies peers and configures TLS.
//!
//! Agents, aggregators and API clients all authenticate with certificates. Start reading at
//! [`Credentials`], which holds the certificate, key and CA of a process and reloads them. From it,
//! [`ServerTls`] accepts connections and [`ClientTls`] opens them. An accepted peer has an
//! [`Identity`], and [`HandshakeError`] explains why a peer was rejected. [`HttpsFiles`] and
//! [`falco_config`] serve third-party clients, whose certificates have no identity.
//!
//! A peer is identified by the SAN URI of its certificate, `spiffe://<trust domain>/<role>/<name>`,
//! never by a message. It is accepted if its certificate was issued by our CA, is valid now, and
//! has our trust domain and a permitted role.

mod client;
mod credentials;
mod falco;
mod files;
mod handshake_error;
mod handshakes;
mod https;
mod identity;
mod peer;
mod pending;
mod rejections;
mod reloading;
mod server;

pub use client::{ClientTls, ConnectError};
pub use credentials::Credentials;
pub use falco::falco_config;
pub use files::{
    TlsFileError, TlsFiles, check_validity, read_certificates, read_key_pair, read_private_key,
    verify_issued,
};
pub use handshake_error::HandshakeError;
pub use handshakes::Handshakes;
pub use https::HttpsFiles;
pub use identity::{ClientRole, Identity, IdentityError, Role, check_trust_domain, is_same_host};
pub use peer::{Peer, peer};
pub use pending::{PENDING_MAX, PendingPeer, PendingPeers, network_of};
pub use rejections::Rejections;
pub use reloading::Reloading;
pub use server::ServerTls;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The only cryptography provider. It is passed explicitly, so that nothing depends on the default
/// of the process.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
