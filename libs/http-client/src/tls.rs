//! TLS configuration for connections to servers outside the cluster.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError,
    RootCertStore, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tiercel_tls::{
    HandshakeError, TlsFileError, check_validity, is_client_only, read_certificates, read_key_pair,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::options::{HttpOptions, OptionError, TlsOptions};

impl TlsOptions {
    /// Reads the certificate files and builds the TLS client configuration.
    pub fn client_config(&self) -> Result<ClientConfig, OptionError> {
        let Self {
            ca_file,
            cert_file,
            key_file,
        } = self.clone();
        config(
            &HttpOptions {
                ca_file,
                cert_file,
                key_file,
                ..HttpOptions::default()
            },
            true,
        )
    }
}

/// Builds the TLS client configuration. CA certificates are required only if `uses_tls` is set.
pub(crate) fn config(options: &HttpOptions, uses_tls: bool) -> Result<ClientConfig, OptionError> {
    let provider = tiercel_tls::provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("the ring provider has cipher suites for TLS 1.2 and 1.3");

    let trusted = match &options.ca_file {
        Some(path) => read_certificates(path)
            .map_err(|error| OptionError::new("ca_file", error.to_string()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let builder = match ServerVerifier::new(trusted, &provider) {
        Ok(verifier) => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier)),
        // Minimal images have no CA certificates, and plain HTTP doesn't need any.
        Err(_) if !uses_tls => builder.with_root_certificates(RootCertStore::empty()),
        Err(error) => return Err(error),
    };

    Ok(match (&options.cert_file, &options.key_file) {
        (None, None) => builder.with_no_client_auth(),
        (Some(cert_file), Some(key_file)) => {
            let certificate = ClientCertificate {
                cert_file: cert_file.clone(),
                key_file: key_file.clone(),
            };
            // One receiver's expired certificate must not prevent startup.
            match check_validity(&certificate.cert_file, &certificate.key_file) {
                Ok(()) => {}
                Err(error @ TlsFileError::Rejected { .. }) => tracing::warn!("{error}"),
                Err(error) => return Err(OptionError::new("cert_file", error.to_string())),
            }
            builder.with_client_cert_resolver(Arc::new(certificate))
        }
        (Some(_), None) => return Err(OptionError::new("key_file", "required with `cert_file`")),
        (None, Some(_)) => return Err(OptionError::new("cert_file", "required with `key_file`")),
    })
}

/// Describes a handshake failure, with a hint about which option to change.
pub fn describe(error: &HandshakeError) -> String {
    let hint = if matches!(error, HandshakeError::UnknownAuthority) {
        "; add the CA or the certificate itself to ca_file"
    } else if matches!(
        error,
        HandshakeError::ByPeer(AlertDescription::HandshakeFailure)
    ) {
        // Servers send this alert for several reasons.
        "; the server may require a client certificate (cert_file) or use an unsupported key type"
    } else if matches!(error, HandshakeError::ByPeer(_)) {
        "; check cert_file"
    } else {
        ""
    };
    format!("{error}{hint}")
}

/// A client certificate that is reloaded on every handshake to pick up renewals.
#[derive(Debug)]
struct ClientCertificate {
    cert_file: PathBuf,
    key_file: PathBuf,
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        read_key_pair(&self.cert_file, &self.key_file)
            .ok()
            .map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

const CLIENT_ONLY_MESSAGE: &str = "certificate was issued for an agent or API client, not a server";

const NOT_PINNED_MESSAGE: &str =
    "certificate is self-signed or uses X.509 v1; add the certificate itself to ca_file";

/// Verifies servers the way curl does: a certificate must be either signed by a trusted CA or
/// *pinned*, meaning that it is itself in the trust store. On its own, webpki would reject many
/// pinned certificates, because self-signed certificates are often marked as CAs or use X.509 v1.
#[derive(Debug)]
struct ServerVerifier {
    trusted: Vec<CertificateDer<'static>>,
    ca_verifier: Arc<WebPkiServerVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, OptionError> {
        let mut roots = RootCertStore::empty();
        let server_cas = trusted.iter().filter(|ca| !is_client_only(ca));
        roots.add_parsable_certificates(server_cas.cloned());
        let ca_verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider))
                .build();
        let ca_verifier = ca_verifier.map_err(|_| {
            OptionError::new(
                "ca_file",
                "no CA certificates found; install the system CA certificates or set `ca_file`",
            )
        })?;
        Ok(Self {
            trusted,
            ca_verifier,
            algorithms: provider.signature_verification_algorithms,
        })
    }

    /// Returns the parsed certificate if it is pinned.
    fn parse_if_pinned<'a>(
        &self,
        certificate: &'a CertificateDer<'_>,
    ) -> Option<X509Certificate<'a>> {
        let is_pinned = self.trusted.iter().any(|trusted| trusted == certificate);
        X509Certificate::from_der(certificate)
            .ok()
            .filter(|_| is_pinned)
            .map(|(_, parsed)| parsed)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        // A pinned certificate doesn't need to chain to a CA.
        if let Some(certificate) = self.parse_if_pinned(end_entity) {
            verify_pinned(end_entity, &certificate, server_name, now)?;
            return Ok(ServerCertVerified::assertion());
        }

        // The trusted CAs may include the cluster's, which also vouches for every monitored node.
        if is_client_only(end_entity) || intermediates.iter().any(|ca| is_client_only(ca)) {
            return Err(HandshakeError::Other(CLIENT_ONLY_MESSAGE.to_owned()).into_tls_error());
        }

        let result = self.ca_verifier.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        result.map_err(|error| {
            // webpki's errors for self-signed and X.509 v1 certificates are cryptic and have no
            // dedicated variant, so replace them with an actionable message.
            let is_cryptic = matches!(HandshakeError::from_tls(&error), HandshakeError::Other(_));
            if is_cryptic {
                HandshakeError::Other(NOT_PINNED_MESSAGE.to_owned()).into_tls_error()
            } else {
                error
            }
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let Some(pinned) = self.parse_if_pinned(certificate) else {
            return self
                .ca_verifier
                .verify_tls12_signature(message, certificate, signature);
        };

        // rustls can't verify a TLS 1.2 signature against a raw public key, so try each algorithm
        // for the signature scheme.
        let key = &pinned.public_key().subject_public_key.data;
        let algorithms = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signature.scheme);
        let is_valid = algorithms
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| {
                algorithm
                    .verify_signature(key, message, signature.signature())
                    .is_ok()
            });
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let Some(pinned) = self.parse_if_pinned(certificate) else {
            return self
                .ca_verifier
                .verify_tls13_signature(message, certificate, signature);
        };
        // Use the raw key, because webpki can't parse X.509 v1 certificates.
        verify_tls13_signature_with_raw_key(
            message,
            &pinned.public_key().raw.into(),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca_verifier.supported_verify_schemes()
    }
}

/// Checks a pinned certificate's validity period and name. Like curl, falls back to the common name
/// if there are no SANs.
fn verify_pinned(
    der: &CertificateDer<'_>,
    certificate: &X509Certificate<'_>,
    server_name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let now_secs = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now_secs < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now_secs > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }

    let is_san_missing = matches!(certificate.subject_alternative_name(), Ok(None));
    if !is_san_missing {
        return verify_server_name(&ParsedCertificate::try_from(der)?, server_name);
    }

    let names = certificate
        .subject()
        .iter_common_name()
        .filter_map(|name| name.as_str().ok());
    let presented: Vec<String> = names.map(str::to_owned).collect();
    if presented
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&server_name.to_str()))
    {
        return Ok(());
    }

    Err(CertificateError::NotValidForNameContext {
        expected: server_name.to_owned(),
        presented,
    }
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_pinned_certificate_dates_and_name() {
        let server = rcgen::generate_simple_self_signed(["receiver.example".to_owned()]).unwrap();
        let der = server.cert.der().clone();
        let verifier = ServerVerifier::new(vec![der.clone()], &tiercel_tls::provider()).unwrap();
        let verify = |name: &'static str, days_since_epoch: u64| {
            let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(
                days_since_epoch * 86_400,
            ));
            verifier
                .verify_server_cert(&der, &[], &name.try_into().unwrap(), &[], now)
                .map(drop)
        };

        // Day 20,000 is in 2024, within rcgen's default validity period.
        assert_eq!(verify("receiver.example", 20_000), Ok(()));
        assert_eq!(
            verify("receiver.example", 0),
            Err(CertificateError::NotValidYet.into())
        );
        assert_eq!(
            verify("receiver.example", 1_000_000),
            Err(CertificateError::Expired.into())
        );
        assert!(
            verify("other.example", 20_000)
                .unwrap_err()
                .to_string()
                .contains("not valid for name")
        );
    }
}
