//! Server-side TLS for third-party clients, such as the Kubernetes API server's audit webhook.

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

/// An HTTPS server's certificate files. Each handshake uses their latest contents, so renewal
/// doesn't require a restart. Handshakes fail until the first successful load.
#[derive(Debug)]
pub struct HttpsFiles {
    key_pair: Reloading<CertifiedKey, TlsFileError>,
    /// `None` if client certificates aren't required.
    client_ca: Option<Reloading<CaVerifiers, TlsFileError>>,
}

impl HttpsFiles {
    /// Sets up lazy loading of the server's certificate and key. If `client_ca` is set, clients
    /// must present a certificate issued by that CA.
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

    /// Returns the current load error, if any.
    pub fn error(&self) -> Option<String> {
        let ca_error = self.client_ca.as_ref().and_then(Reloading::error);
        let error = ca_error.or_else(|| self.key_pair.error())?;
        Some(error.to_string())
    }

    pub fn into_config(self) -> ServerConfig {
        Arc::new(self).into_shared_config()
    }

    /// Like [`Self::into_config`], but lets the caller keep a handle to poll [`Self::error`].
    pub fn into_shared_config(self: Arc<Self>) -> ServerConfig {
        let mut config = ServerConfig::builder_with_provider(super::provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(self);

        // Probes and alert senders make one request at a time, so HTTP/2 would only waste memory.
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config
    }

    fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let ca = self.client_ca.as_ref();
        let ca = ca.ok_or(TlsError::NoCertificatesPresented)?.get();
        let ca = ca.map_err(|error| TlsError::General(error.to_string()))?;
        Ok(ca.client_verifier.clone())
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

    /// Returns no CA hints, because a borrowed list couldn't be updated when the CA is reloaded.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        self.client_verifier()?
            .verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.client_verifier()?
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.client_verifier()?
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = super::provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
