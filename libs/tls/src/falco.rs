//! TLS for the Falco-compatible gRPC API.
//!
//! The certificates of Falco gRPC clients have no Tiercel identity. Most were created with
//! `openssl x509 -req` and are therefore X.509 v1. webpki rejects v1 certificates because they have
//! no extensions to restrict their usage, so this module verifies them itself.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::files::{CaVerifiers, TlsFileError, read_certificates, read_key_pair};

/// Builds a TLS 1.3 server configuration for HTTP/2 that requires a client certificate issued by
/// `client_ca`.
///
/// # Errors
///
/// Returns an error if a file is unreadable or invalid.
pub fn falco_config(
    certificate: &Path,
    key: &Path,
    client_ca: &Path,
) -> Result<ServerConfig, TlsFileError> {
    let verifier = FalcoClientVerifier::load(client_ca)?;
    let resolver = SingleCertAndKey::from(read_key_pair(certificate, key)?);

    let mut config = ServerConfig::builder_with_provider(super::provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the ring provider has cipher suites for TLS 1.3")
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![b"h2".to_vec()];

    // A resumed session would skip certificate verification, so it could outlive the certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Verifies clients like webpki, but also accepts X.509 v1 certificates.
#[derive(Debug)]
struct FalcoClientVerifier {
    ca: CaVerifiers,
    /// The public keys of all certificates in the CA file.
    ca_keys: Vec<Vec<u8>>,
}

impl FalcoClientVerifier {
    fn load(client_ca: &Path) -> Result<Self, TlsFileError> {
        let ca = CaVerifiers::load(client_ca)?;
        let certificates = read_certificates(client_ca)?;
        let parsed = certificates.iter().filter_map(|der| parse(der).ok());
        let ca_keys = parsed
            .map(|ca| ca.public_key().subject_public_key.data.to_vec())
            .collect();
        Ok(Self { ca, ca_keys })
    }

    /// Verifies an X.509 v1 certificate's validity period and signature. With no extensions, there
    /// is nothing else to check.
    fn verify_v1(&self, certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), TlsError> {
        let now_secs = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now_secs < certificate.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_secs > certificate.validity().not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }

        let message = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        let is_signed_by = |key: &Vec<u8>| {
            self.ca
                .algorithms
                .all
                .iter()
                .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
        };
        if self.ca_keys.iter().any(is_signed_by) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, TlsError> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|_| CertificateError::BadEncoding.into())
}

impl ClientCertVerifier for FalcoClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let certificate = parse(end_entity)?;
        if certificate.version() == X509Version::V1 && certificate.extensions().is_empty() {
            self.verify_v1(&certificate, now)?;
            return Ok(ClientCertVerified::assertion());
        }

        self.ca
            .client_verifier
            .verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.ca
            .client_verifier
            .verify_tls12_signature(message, certificate, signature)
    }

    /// Verifies the signature against the raw public key, which also works for X.509 v1.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let certificate = parse(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.ca.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca.client_verifier.supported_verify_schemes()
    }
}
