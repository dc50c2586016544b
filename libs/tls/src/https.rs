//! HTTPS server for third-party clients, such as the audit webhook of the Kubernetes API server.

use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};

use super::files::{CaVerifiers, TlsFileError, read_key_pair};

/// Creates a server configuration with this certificate. If `client_ca` is set, clients need a
/// certificate issued by it.
///
/// # Errors
/// Returns an error if a file cannot be read or is invalid.
pub fn https_config(
    certificate: &Path,
    key: &Path,
    client_ca: Option<&Path>,
) -> Result<ServerConfig, TlsFileError> {
    let clients: Arc<dyn ClientCertVerifier> = match client_ca {
        Some(path) => CaVerifiers::load(path)?.clients,
        None => Arc::new(NoClientAuth),
    };
    let resolver = SingleCertAndKey::from(read_key_pair(certificate, key)?);

    let mut config = ServerConfig::builder_with_provider(super::provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(resolver));
    // Probes and senders of alerts send one request at a time, so HTTP/2 would only cost memory.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}
