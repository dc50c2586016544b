//! HTTPS server for third-party clients, such as the audit webhook of the Kubernetes API server.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error as TlsError, ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::files::{CaVerifiers, TlsFileError, read_key_pair};
use super::reloading::Reloading;

/// The certificates of an HTTPS server. Each handshake uses the files as they are then, so that a
/// renewal needs no restart. Handshakes fail until the files have been valid once.
#[derive(Debug)]
pub struct HttpsFiles {
    key_pair: Reloading<CertifiedKey, TlsFileError>,
    /// `None` if clients need no certificate.
    client_ca: Option<Reloading<CaVerifiers, TlsFileError>>,
}

impl HttpsFiles {
    /// Takes the paths of the server's certificate and key, which are read when they are first
    /// needed. If `client_ca` is set, clients need a certificate issued by that CA.
    pub fn new(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Self {
        let certificate = certificate.to_owned();
        let key = key.to_owned();
        let key_pair = Reloading::new(vec![certificate.clone(), key.clone()], move || {
            read_key_pair(&certificate, &key)
        });

        let client_ca = client_ca
            .map(Path::to_owned)
            .map(|path| Reloading::new(vec![path.clone()], move || CaVerifiers::load(&path)));
        Self {
            key_pair,
            client_ca,
        }
    }

    /// Returns why a file cannot be used.
    pub fn error(&self) -> Option<String> {
        let of_client_ca = self.client_ca.as_ref().and_then(Reloading::error);
        let error = of_client_ca.or_else(|| self.key_pair.error())?;
        Some(error.to_string())
    }

    pub fn into_config(self) -> ServerConfig {
        Arc::new(self).into_shared_config()
    }

    /// Like [`Self::into_config`], for a caller that goes on to watch [`Self::error`].
    pub fn into_shared_config(self: Arc<Self>) -> ServerConfig {
        let mut config = ServerConfig::builder_with_provider(super::provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(self);

        // Probes and senders of alerts send one request at a time, so HTTP/2 would only cost memory.
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config
    }

    fn clients(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let ca = self.client_ca.as_ref();
        let ca = ca.ok_or(TlsError::NoCertificatesPresented)?.get();
        let ca = ca.map_err(|error| TlsError::General(error.to_string()))?;
        Ok(ca.clients.clone())
    }
}

impl ResolvesServerCert for HttpsFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.key_pair.get().ok()
    }
}

impl ClientCertVerifier for HttpsFiles {
    fn offer_client_auth(&self) -> bool {
        self.client_ca.is_some()
    }

    /// Sends no names of CAs, because a borrowed list could not change when the CA is reloaded.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        self.clients()?
            .verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.clients()?
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.clients()?
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = super::provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
