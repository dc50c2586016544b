//! Reads certificates and keys from PEM files.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::unistd::getegid;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error as TlsError, RootCertStore};
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::handshake_error::{HandshakeError, SECONDS_PER_DAY};
use super::identity::{Identity, IdentityError, Role};

/// Paths to the CA, certificate and key files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA certificates used to verify peers. There is more than one during a CA rotation.
    pub ca: PathBuf,
    /// Our certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// Our certificate's private key.
    pub key: PathBuf,
}

/// An error loading a certificate or key. Every message includes the path.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    /// The file could not be read.
    #[error("failed to read {what} {}: {source}", path.display())]
    Read {
        /// The kind of file, such as `certificate` or `key`.
        what: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The file's contents are invalid.
    #[error("failed to load {what} {}: {reason}", path.display())]
    Content {
        /// The kind of file, such as `certificate` or `key`.
        what: &'static str,
        path: PathBuf,
        reason: String,
    },
    #[error("key {} does not match certificate {}", key.display(), certificate.display())]
    Mismatch { certificate: PathBuf, key: PathBuf },
    /// The certificate has no Tiercel identity.
    #[error("failed to load certificate {}: {source}", path.display())]
    Identity {
        path: PathBuf,
        #[source]
        source: IdentityError,
    },
    /// The certificate has the wrong role.
    #[error("certificate {} belongs to {identity}, expected role {expected}", path.display())]
    Role {
        path: PathBuf,
        identity: Identity,
        /// The role that this process requires.
        expected: Role,
    },
    /// Every peer would reject the certificate.
    #[error("peers will reject certificate {}: {reason}", path.display())]
    Rejected { path: PathBuf, reason: String },
}

const CA: &str = "CA certificate";
const CERTIFICATE: &str = "certificate";
const KEY: &str = "key";

/// A hint listing the key types that the crypto provider supports.
const KEY_TYPE_HINT: &str = "use ECDSA P-256 or P-384, RSA with 2048 to 4096 bits, or Ed25519";

/// OIDs for elliptic curves (RFC 5480) and Ed25519 (RFC 8410).
const OID_P256: &str = "1.2.840.10045.3.1.7";
const OID_P384: &str = "1.3.132.0.34";
const OID_P521: &str = "1.3.132.0.35";
const OID_ED25519: &str = "1.3.101.112";

/// Verifies certificates issued by our CA.
#[derive(Debug)]
pub(super) struct CaVerifiers {
    /// Verifies client certificates, as well as both client and server handshake signatures.
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl CaVerifiers {
    /// Reads the CA certificates in a PEM file, and builds verifiers that trust all of them.
    pub(super) fn load(path: &Path) -> Result<Self, TlsFileError> {
        Self::from_certificates(read_pem_certificates(CA, path)?).map_err(|reason| {
            TlsFileError::Content {
                what: CA,
                path: path.to_owned(),
                reason,
            }
        })
    }

    fn from_certificates(certificates: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            check_ca(&certificate)?;
            roots
                .add(certificate)
                .map_err(|error| format!("not a usable CA certificate: {error}"))?;
        }

        let roots = Arc::new(roots);
        let provider = super::provider();
        let algorithms = provider.signature_verification_algorithms;
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
                .build()
                .map_err(|error| error.to_string())?;
        Ok(Self {
            client_verifier,
            roots,
            algorithms,
        })
    }

    /// Verifies a client certificate, without checking its identity.
    pub(super) fn verify_client(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), TlsError> {
        let result = self
            .client_verifier
            .verify_client_cert(certificate, intermediates, now);
        result.map_err(|error| clarify_error(error, certificate))?;
        check_peer_key(certificate)
    }

    /// Verifies a server certificate, without checking its identity. If `name` is `None`, any
    /// hostname is accepted.
    pub(super) fn verify_server(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), TlsError> {
        let verify = || {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                algorithms,
            )?;
            name.map_or(Ok(()), |name| verify_server_name(&parsed, name))
        };
        verify().map_err(|error| clarify_error(error, certificate))?;
        check_peer_key(certificate)
    }
}

/// Checks whether a peer that trusts `ca_pem` would currently accept a certificate. `chain_pem` is
/// the certificate followed by any intermediates.
pub fn verify_issued(chain_pem: &str, ca_pem: &str) -> Result<(), HandshakeError> {
    let parse = |text: &str| -> Vec<_> {
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
        certificates.flatten().collect()
    };

    let ca = CaVerifiers::from_certificates(parse(ca_pem)).map_err(HandshakeError::Other)?;
    let chain = parse(chain_pem);
    let (leaf, intermediates) = chain.split_first().ok_or(HandshakeError::NoCertificate)?;
    ca.verify_client(leaf, intermediates, UnixTime::now())
        .map_err(|error| HandshakeError::from_tls(&error))
}

pub(super) fn unix_time(time: SystemTime) -> UnixTime {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
    UnixTime::since_unix_epoch(since_epoch.unwrap_or_default())
}

/// Checks that a certificate is a CA certificate with a supported key.
///
/// rustls accepts any certificate as a CA, but browsers and other programs don't. rustls also
/// misreports an unsupported key as an unknown CA.
fn check_ca(certificate: &CertificateDer<'_>) -> Result<(), String> {
    let (_, certificate) =
        X509Certificate::from_der(certificate).map_err(|_| IdentityError::Encoding.to_string())?;
    if certificate.version() == X509Version::V3 && !certificate.is_ca() {
        return Err(format!(
            "certificate for `{}` is not a CA certificate",
            certificate.subject()
        ));
    }
    check_key(&certificate)
}

/// Checks that the crypto provider supports a certificate's key.
fn check_key(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let key = certificate.public_key();
    let algorithm = key.algorithm.algorithm.to_id_string();
    let curve = key
        .algorithm
        .parameters
        .as_ref()
        .and_then(|parameters| parameters.as_oid().ok())
        .map(|oid| oid.to_id_string());

    let key_type = match (key.parsed(), curve.as_deref()) {
        (Ok(PublicKey::RSA(rsa)), _) if (2048..=8192).contains(&rsa.key_size()) => return Ok(()),
        (Ok(PublicKey::EC(_)), Some(OID_P256 | OID_P384)) => return Ok(()),
        _ if algorithm == OID_ED25519 => return Ok(()),
        (Ok(PublicKey::RSA(rsa)), _) => format!("RSA with {} bits", rsa.key_size()),
        (Ok(PublicKey::EC(_)), Some(OID_P521)) => "ECDSA P-521".to_owned(),
        (_, curve) => format!("algorithm {}", curve.unwrap_or(&algorithm)),
    };
    Err(format!(
        "key type is not supported ({key_type}); {KEY_TYPE_HINT}"
    ))
}

/// Rejects a peer with an unsupported key. The handshake would fail anyway, but with an unhelpful
/// error.
fn check_peer_key(certificate: &CertificateDer<'_>) -> Result<(), TlsError> {
    let parsed = X509Certificate::from_der(certificate);
    let (_, parsed) =
        parsed.map_err(|_| HandshakeError::NoIdentity(IdentityError::Encoding).into_tls_error())?;
    check_key(&parsed).map_err(|reason| HandshakeError::UnsupportedKey(reason).into_tls_error())
}

/// Replaces an obscure rustls error, such as `UnsupportedCertVersion`, with an identity error if
/// the certificate has no valid Tiercel identity.
fn clarify_error(error: TlsError, certificate: &[u8]) -> TlsError {
    match (
        HandshakeError::from_tls(&error),
        Identity::from_certificate(certificate),
    ) {
        (HandshakeError::Other(_), Err(reason)) => {
            HandshakeError::NoIdentity(reason).into_tls_error()
        }
        _ => error,
    }
}

/// Our certificate and its private key.
#[derive(Debug)]
pub(super) struct KeyPair {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) identity: Identity,
    pub(super) not_after: SystemTime,
}

impl KeyPair {
    /// Loads our certificate and key, and checks that the certificate has the given role.
    pub(super) fn load(certificate: &Path, key: &Path, role: Role) -> Result<Self, TlsFileError> {
        let certified = read_key_pair(certificate, key)?;
        let leaf = &certified.cert[0];
        let identity =
            Identity::from_certificate(leaf).map_err(|source| TlsFileError::Identity {
                path: certificate.to_owned(),
                source,
            })?;

        if identity.role() != role {
            return Err(TlsFileError::Role {
                path: certificate.to_owned(),
                identity,
                expected: role,
            });
        }

        let not_after = not_after(leaf).ok_or_else(|| TlsFileError::Identity {
            path: certificate.to_owned(),
            source: IdentityError::Encoding,
        })?;
        Ok(Self {
            certified: Arc::new(certified),
            identity,
            not_after,
        })
    }
}

/// Reads a certificate and its key without checking the identity.
pub fn read_key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, TlsFileError> {
    let mut chain = read_certificates(certificate)?;

    let invalid_key = |_| TlsFileError::Content {
        what: KEY,
        path: key.to_owned(),
        reason: format!("key is corrupt or its type is not supported; {KEY_TYPE_HINT}"),
    };
    let signer = super::provider()
        .key_provider
        .load_private_key(read_private_key(key)?)
        .map_err(invalid_key)?;

    // The chain must start with the leaf certificate, but some tools write the CA first.
    let leaf_index = chain
        .iter()
        .position(|candidate| has_key(candidate, &*signer))
        .ok_or_else(|| TlsFileError::Mismatch {
            certificate: certificate.into(),
            key: key.into(),
        })?;
    chain.swap(0, leaf_index);
    Ok(CertifiedKey::new(chain, signer))
}

/// Returns whether a certificate contains the public key of `signer`.
fn has_key(certificate: &CertificateDer<'_>, signer: &dyn SigningKey) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return false;
    };
    signer
        .public_key()
        .is_some_and(|public_key| *public_key == *parsed.public_key().raw)
}

/// Returns an error if a third-party certificate is expired or not yet valid.
pub fn check_validity(certificate: &Path, key: &Path) -> Result<(), TlsFileError> {
    let certified = read_key_pair(certificate, key)?;
    let Ok((_, leaf)) = X509Certificate::from_der(&certified.cert[0]) else {
        return Ok(());
    };

    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    let reason = if now < leaf.validity().not_before.timestamp() {
        HandshakeError::NotYetValid
    } else if now > leaf.validity().not_after.timestamp() {
        let seconds = now.abs_diff(leaf.validity().not_after.timestamp());
        HandshakeError::Expired {
            days: Some(seconds / SECONDS_PER_DAY),
        }
    } else {
        return Ok(());
    };
    Err(TlsFileError::Rejected {
        path: certificate.to_owned(),
        reason: reason.to_string(),
    })
}

/// Reads all certificates from a PEM file. Fails if there are none.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    read_pem_certificates(CERTIFICATE, path)
}

fn read_pem_certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let text = read(what, path)?;
    let result: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let invalid = |reason| TlsFileError::Content {
        what,
        path: path.to_owned(),
        reason,
    };
    match result {
        Ok(chain) if chain.is_empty() => Err(invalid(describe_pem_error(
            &pem::Error::NoItemsFound,
            &text,
            "certificate",
        ))),
        Ok(chain) => Ok(chain),
        Err(error) => Err(invalid(describe_pem_error(&error, &text, "certificate"))),
    }
}

/// Reads a private key from a PEM file.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let text = read(KEY, path)?;
    warn_if_readable_by_others(path);
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| TlsFileError::Content {
        what: KEY,
        path: path.to_owned(),
        reason: describe_pem_error(&error, &text, "private key"),
    })
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsFileError> {
    tiercel_disk::read(path).map_err(|source| TlsFileError::Read {
        what,
        path: path.to_owned(),
        source,
    })
}

/// The first byte of a DER certificate or key: the `SEQUENCE` tag.
const DER_START: u8 = 0x30;

/// Describes what a file contains instead of the expected item. The usual cause is that two paths
/// were swapped in the configuration.
fn describe_unexpected_content(bytes: &[u8], expected: &str) -> String {
    let text = String::from_utf8_lossy(bytes);
    match text
        .lines()
        .find_map(|line| line.strip_prefix("-----BEGIN "))
    {
        Some(label) => format!(
            "expected a {expected}, found {}",
            label.trim_end_matches('-')
        ),
        None if text.trim().is_empty() => "file is empty".to_owned(),
        None if bytes.first() == Some(&DER_START) => {
            let command = if expected == CERTIFICATE {
                "x509"
            } else {
                "pkey"
            };
            format!(
                "expected PEM, found DER; convert it with `openssl {command} -inform DER -in FILE -out NEW_FILE`"
            )
        }
        None => format!("expected a {expected}, found no PEM data"),
    }
}

/// Describes a PEM parse error and, where possible, how to fix it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the library's error enum is non-exhaustive"
)]
fn describe_pem_error(error: &pem::Error, text: &[u8], expected: &str) -> String {
    // `ENCRYPTED` appears in the PEM label for PKCS #8 keys, and in a header for older formats.
    if String::from_utf8_lossy(text).contains("ENCRYPTED") {
        return format!(
            "{expected} is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`"
        );
    }
    match error {
        pem::Error::NoItemsFound => describe_unexpected_content(text, expected),
        pem::Error::MissingSectionEnd { .. } => {
            format!("{expected} is truncated (END line missing)")
        }
        pem::Error::Base64Decode(_) => format!("{expected} is corrupt (invalid base64)"),
        error => error.to_string(),
    }
}

pub(super) fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

fn warn_if_readable_by_others(path: &Path) {
    let Ok(metadata) = fs::metadata(path) else {
        return;
    };
    let mode = metadata.mode() & 0o777;

    let is_our_group = metadata.gid() == getegid().as_raw();
    if is_too_permissive(mode, metadata.uid(), is_our_group) {
        tracing::warn!(path = %path.display(), mode = format!("{mode:04o}"), "private key is readable by other users; set its mode to 0600");
    }
}

/// Returns whether a key file is accessible to anyone other than its owner and this process.
fn is_too_permissive(mode: u32, owner: u32, is_our_group: bool) -> bool {
    // Kubernetes Secret files are owned by root, and the pod reads them through its group.
    let allow_group = owner == 0 && is_our_group;
    let forbidden_bits = if allow_group { 0o007 } else { 0o077 };
    mode & forbidden_bits != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_group_access_only_for_root_owned_keys() {
        const ROOT: u32 = 0;
        const USER: u32 = 1000;

        assert!(!is_too_permissive(0o600, USER, true));
        assert!(!is_too_permissive(0o440, ROOT, true));

        assert!(is_too_permissive(0o444, ROOT, true));
        assert!(is_too_permissive(0o440, ROOT, false));
        assert!(is_too_permissive(0o440, USER, true));
    }
}
