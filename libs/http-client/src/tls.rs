//! TLS to servers outside the cluster.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key,
};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError,
    RootCertStore, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tiercel_tls::{HandshakeError, TlsFileError, check_validity, read_certificates, read_key_pair};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::options::{HttpOptions, OptionError, TlsOptions};

impl TlsOptions {
    /// Reads the files and returns the configuration of connections.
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

/// Builds the configuration of TLS. `is_needed` is false if the URL is plain HTTP.
pub(crate) fn config(options: &HttpOptions, is_needed: bool) -> Result<ClientConfig, OptionError> {
    let provider = Arc::new(ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("the ring provider has cipher suites for TLS 1.2 and 1.3");

    let trusted = match &options.ca_file {
        Some(path) => read_certificates(path)
            .map_err(|error| OptionError::new("ca_file", error.to_string()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let builder = match Trust::new(trusted, &provider) {
        Ok(trust) => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust)),
        // Minimal images have no CA certificates, and plain HTTP needs none.
        Err(_) if !is_needed => builder.with_root_certificates(RootCertStore::empty()),
        Err(error) => return Err(error),
    };

    Ok(match (&options.cert_file, &options.key_file) {
        (None, None) => builder.with_no_client_auth(),
        (Some(cert_file), Some(key_file)) => {
            let certificate = ClientCertificate {
                cert_file: cert_file.clone(),
                key_file: key_file.clone(),
            };
            // An expired certificate of one receiver must not prevent the start.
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

/// Describes why a handshake failed, with the option that solves the problem.
pub fn describe(error: &HandshakeError) -> String {
    let solution = if matches!(error, HandshakeError::UnknownAuthority) {
        "; add it, or the certificate itself, to ca_file"
    } else if matches!(
        error,
        HandshakeError::ByPeer(AlertDescription::HandshakeFailure)
    ) {
        // Servers send this alert for several reasons.
        "; it may require a client certificate (cert_file), or its key type is not supported"
    } else if matches!(error, HandshakeError::ByPeer(_)) {
        "; check cert_file"
    } else {
        ""
    };
    format!("{error}{solution}")
}

/// The client certificate. Its files are read for each handshake, because certificates are renewed.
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

const NOT_LISTED: &str =
    "certificate is self-signed or has X.509 version 1; add the certificate itself to ca_file";

/// Verifies servers as curl does: a certificate is accepted if a trusted CA has signed it, or if it
/// is itself in the list of trusted certificates. webpki alone would reject many listed
/// certificates, because self-signed ones are often marked as a CA or have X.509 version 1.
#[derive(Debug)]
struct Trust {
    trusted: Vec<CertificateDer<'static>>,
    authorities: Arc<WebPkiServerVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, OptionError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let authorities =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider))
                .build();
        let authorities = authorities.map_err(|_| {
            OptionError::new(
                "ca_file",
                "no CA certificates found; install those of the system, or set `ca_file`",
            )
        })?;
        Ok(Self {
            trusted,
            authorities,
            algorithms: provider.signature_verification_algorithms,
        })
    }

    /// Returns the parsed certificate, if this very certificate is among the trusted ones.
    fn listed<'a>(&self, certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
        let is_listed = self.trusted.iter().any(|trusted| trusted == certificate);
        X509Certificate::from_der(certificate)
            .ok()
            .filter(|_| is_listed)
            .map(|(_, parsed)| parsed)
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        // A certificate that is itself among the trusted ones needs no chain to a CA.
        if let Some(certificate) = self.listed(end_entity) {
            verify_listed(end_entity, &certificate, server_name, now)?;
            return Ok(ServerCertVerified::assertion());
        }

        let verified = self.authorities.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        verified.map_err(|error| {
            // The errors of webpki for self-signed certificates and for X.509 version 1 have no
            // variant of their own, and do not help an operator. `NOT_LISTED` replaces them with
            // the advice to add the certificate to `ca_file`.
            let is_unclear = matches!(HandshakeError::of_tls(&error), HandshakeError::Other(_));
            if is_unclear {
                HandshakeError::Other(NOT_LISTED.to_owned()).into_tls_error()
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
        // A certificate that is itself trusted is verified here, and any other by rustls.
        let Some(listed) = self.listed(certificate) else {
            return self
                .authorities
                .verify_tls12_signature(message, certificate, signature);
        };

        // rustls cannot verify a TLS 1.2 signature with only a public key. So try each algorithm of
        // the signature's scheme here.
        let key = &listed.public_key().subject_public_key.data;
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
        let Some(listed) = self.listed(certificate) else {
            return self
                .authorities
                .verify_tls13_signature(message, certificate, signature);
        };
        // Only the key is used, because webpki cannot parse certificates of version 1.
        verify_tls13_signature_with_raw_key(
            message,
            &listed.public_key().raw.into(),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}

/// Checks the dates and the name of a certificate that is itself trusted. If it has no alternative
/// names, its common name counts, as for curl.
fn verify_listed(
    der: &CertificateDer<'_>,
    certificate: &X509Certificate<'_>,
    server_name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if seconds < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if seconds > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }

    let lacks_alternative_names = matches!(certificate.subject_alternative_name(), Ok(None));
    if !lacks_alternative_names {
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

    /// The client trusts the self-signed certificate of the server directly. Its dates and its name
    /// must be checked all the same.
    #[test]
    fn a_listed_certificate_must_be_valid_now_and_for_the_name() {
        let server = rcgen::generate_simple_self_signed(["receiver.example".to_owned()]).unwrap();
        let der = server.cert.der().clone();
        let trust = Trust::new(vec![der.clone()], &Arc::new(ring::default_provider())).unwrap();
        let verify = |name: &'static str, day: u64| {
            let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(day * 86_400));
            trust
                .verify_server_cert(&der, &[], &name.try_into().unwrap(), &[], now)
                .map(drop)
        };

        // The number is the day since 1970. Day 20,000 is in 2024, within the validity that rcgen
        // gives by default. Day 0 is before that validity, and day 1,000,000 is after it.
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
