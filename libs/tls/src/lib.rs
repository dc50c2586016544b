//! Mutual TLS: certificate loading, peer verification and TLS configuration.
//!
//! Agents, aggregators and API clients all authenticate with certificates. Start with
//! [`Credentials`], which holds and reloads a process's certificate, key and CA. [`ServerTls`] uses
//! them to accept connections, and [`ClientTls`] to open them. An accepted peer has an
//! [`Identity`], and [`HandshakeError`] explains why a peer was rejected. [`HttpsFiles`] and
//! [`falco_config`] serve third-party clients, whose certificates have no identity.
//!
//! A peer is identified by its certificate's SAN URI, `spiffe://<trust domain>/<role>/<name>`,
//! never by what it claims in a message. It is accepted if the certificate was issued by our CA, is
//! currently valid, and has our trust domain and an allowed role.
//!
//! The only workspace crate that this crate may depend on is `tiercel-disk`.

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
pub use handshakes::Handshaker;
pub use https::HttpsFiles;
pub use identity::{
    ClientRole, Identity, IdentityError, Role, check_cluster_name, check_trust_domain,
    is_client_only, is_cluster_ca, is_same_host,
};
pub use peer::{Peer, peer};
pub use pending::{PENDING_MAX, PendingPeer, PendingPeers, source_network};
pub use rejections::Rejections;
pub use reloading::Reloading;
pub use server::ServerTls;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the crypto provider.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it is our only cryptography library"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Makes [`provider`] the process-wide default, for libraries that need one. Does nothing if there
/// already is a default.
pub fn install_provider() {
    drop(Arc::unwrap_or_clone(provider()).install_default());
}
