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

/// Paths of CA, certificate and key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// CA certificates that peers are verified with; several while the CA is being replaced.
    pub ca: PathBuf,
    /// Our certificate, followed by intermediate certificates if there are any.
    pub certificate: PathBuf,
    /// Private key of our certificate.
    pub key: PathBuf,
}

/// Reason why a file cannot be used. Each message names the file.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    /// The file could not be read.
    #[error("failed to read {what} {}: {source}", path.display())]
    Read {
        /// Kind of the file.
        what: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The content of the file is invalid.
    #[error("failed to load {what} {}: {reason}", path.display())]
    Content {
        /// Kind of the file.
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
    /// The certificate has another role.
    #[error("certificate {} belongs to {identity}, expected role {expected}", path.display())]
    Role {
        path: PathBuf,
        identity: Identity,
        /// Role of this program.
        expected: Role,
    },
    /// Every peer rejects the certificate.
    #[error("no peer accepts certificate {}: {reason}", path.display())]
    Rejected { path: PathBuf, reason: String },
}

const CA: &str = "CA certificate";
const CERTIFICATE: &str = "certificate";
const KEY: &str = "key";

/// Keys and signatures that the cryptography provider supports.
const ALGORITHMS: &str = "use ECDSA P-256 or P-384, RSA with 2048 to 4096 bits, or Ed25519";

/// Object identifiers of curves (RFC 5480) and of the algorithm Ed25519 (RFC 8410).
const OID_P256: &str = "1.2.840.10045.3.1.7";
const OID_P384: &str = "1.3.132.0.34";
const OID_P521: &str = "1.3.132.0.35";
const OID_ED25519: &str = "1.3.101.112";

/// Verifies certificates issued by our CA.
#[derive(Debug)]
pub(super) struct CaVerifiers {
    /// Verifies the certificates of clients, and the handshake signatures of clients and servers.
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl CaVerifiers {
    /// Reads the CA certificates in a PEM file, and builds verifiers that trust all of them.
    pub(super) fn load(path: &Path) -> Result<Self, TlsFileError> {
        Self::of(certificates(CA, path)?).map_err(|reason| TlsFileError::Content {
            what: CA,
            path: path.to_owned(),
            reason,
        })
    }

    fn of(certificates: Vec<CertificateDer<'static>>) -> Result<Self, String> {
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
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self {
            clients,
            roots,
            algorithms,
        })
    }

    /// Verifies the certificate of a client, except its identity.
    pub(super) fn verify_client(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), TlsError> {
        let verified = self
            .clients
            .verify_client_cert(certificate, intermediates, now);
        verified.map_err(|error| explain(error, certificate))?;
        check_key_of_peer(certificate)
    }

    /// Verifies the certificate of a server, except its identity. Without `name`, any host name is
    /// accepted.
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
        verify().map_err(|error| explain(error, certificate))?;
        check_key_of_peer(certificate)
    }
}

/// Checks that peers with the CA certificates in `ca_pem` accept a certificate now. `chain_pem` has
/// the certificate, followed by intermediate ones.
pub fn verify_issued(chain_pem: &str, ca_pem: &str) -> Result<(), HandshakeError> {
    let parse = |text: &str| -> Vec<_> {
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
        certificates.flatten().collect()
    };

    let ca = CaVerifiers::of(parse(ca_pem)).map_err(HandshakeError::Other)?;
    let chain = parse(chain_pem);
    let (leaf, intermediates) = chain.split_first().ok_or(HandshakeError::NoCertificate)?;
    ca.verify_client(leaf, intermediates, UnixTime::now())
        .map_err(|error| HandshakeError::of_tls(&error))
}

pub(super) fn unix_time(time: SystemTime) -> UnixTime {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH);
    UnixTime::since_unix_epoch(since_1970.unwrap_or_default())
}

/// Checks that a certificate is a CA certificate with a supported key.
///
/// rustls would accept any certificate as a CA, but other programs, such as browsers, do not. It
/// would also report an unsupported key only as an unknown CA.
fn check_ca(certificate: &CertificateDer<'_>) -> Result<(), String> {
    let (_, certificate) =
        X509Certificate::from_der(certificate).map_err(|_| IdentityError::Encoding.to_string())?;
    if certificate.version() == X509Version::V3 && !certificate.is_ca() {
        return Err(format!(
            "certificate of `{}` is not a CA certificate",
            certificate.subject()
        ));
    }
    check_key(&certificate)
}

/// Checks that the cryptography provider supports the key of a certificate.
fn check_key(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let key = certificate.public_key();
    let algorithm = key.algorithm.algorithm.to_id_string();
    let curve = key
        .algorithm
        .parameters
        .as_ref()
        .and_then(|parameters| parameters.as_oid().ok())
        .map(|oid| oid.to_id_string());

    let found = match (key.parsed(), curve.as_deref()) {
        (Ok(PublicKey::RSA(rsa)), _) if (2048..=8192).contains(&rsa.key_size()) => return Ok(()),
        (Ok(PublicKey::EC(_)), Some(OID_P256 | OID_P384)) => return Ok(()),
        _ if algorithm == OID_ED25519 => return Ok(()),
        (Ok(PublicKey::RSA(rsa)), _) => format!("RSA with {} bits", rsa.key_size()),
        (Ok(PublicKey::EC(_)), Some(OID_P521)) => "ECDSA P-521".to_owned(),
        (_, curve) => format!("algorithm {}", curve.unwrap_or(&algorithm)),
    };
    Err(format!("key type is not supported ({found}); {ALGORITHMS}"))
}

/// Rejects a peer whose key is not supported. Its handshake would fail anyway, but with an error
/// that does not name the reason.
fn check_key_of_peer(certificate: &CertificateDer<'_>) -> Result<(), TlsError> {
    let parsed = X509Certificate::from_der(certificate);
    let (_, parsed) =
        parsed.map_err(|_| HandshakeError::NoIdentity(IdentityError::Encoding).into_tls_error())?;
    check_key(&parsed).map_err(|reason| HandshakeError::UnsupportedKey(reason).into_tls_error())
}

/// Replaces an obscure error of rustls, such as `UnsupportedCertVersion`, by the reason why the
/// certificate has no identity, if there is such a reason.
fn explain(error: TlsError, certificate: &[u8]) -> TlsError {
    match (
        HandshakeError::of_tls(&error),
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
    /// Reads our certificate and its key, and checks that the certificate has this role.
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

    let wrong_key = |_| TlsFileError::Content {
        what: KEY,
        path: key.to_owned(),
        reason: format!("key is damaged or its type is not supported; {ALGORITHMS}"),
    };
    let signer = super::provider()
        .key_provider
        .load_private_key(read_private_key(key)?)
        .map_err(wrong_key)?;

    // The chain must begin with the certificate of the key, but some tools write the CA first.
    let leaf = chain
        .iter()
        .position(|candidate| has_key(candidate, &*signer))
        .ok_or_else(|| TlsFileError::Mismatch {
            certificate: certificate.into(),
            key: key.into(),
        })?;
    chain.swap(0, leaf);
    Ok(CertifiedKey::new(chain, signer))
}

/// Returns whether a certificate contains the public key of `signer`.
fn has_key(certificate: &CertificateDer<'_>, signer: &dyn SigningKey) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return false;
    };
    signer
        .public_key()
        .is_some_and(|ours| *ours == *parsed.public_key().raw)
}

/// Returns an error if a certificate without Tiercel identity has expired or is not valid yet.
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

/// Reads all certificates of a PEM file. A file without certificates is an error.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    certificates(CERTIFICATE, path)
}

fn certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let text = read(what, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let wrong = |reason| TlsFileError::Content {
        what,
        path: path.to_owned(),
        reason,
    };
    match found {
        Ok(found) if found.is_empty() => Err(wrong(pem_reason(
            &pem::Error::NoItemsFound,
            &text,
            "certificate",
        ))),
        Ok(found) => Ok(found),
        Err(error) => Err(wrong(pem_reason(&error, &text, "certificate"))),
    }
}

/// Reads a private key from a PEM file.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let text = read(KEY, path)?;
    warn_if_readable_by_others(path);
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| TlsFileError::Content {
        what: KEY,
        path: path.to_owned(),
        reason: pem_reason(&error, &text, "private key"),
    })
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsFileError> {
    fs::read(path).map_err(|source| TlsFileError::Read {
        what,
        path: path.to_owned(),
        source,
    })
}

/// First byte of a DER certificate or key: a sequence.
const DER_START: u8 = 0x30;

/// Describes what a file contains instead of the expected item. Usually two paths were swapped.
fn not_found(bytes: &[u8], expected: &str) -> String {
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

/// Explains why a PEM file could not be parsed, and where possible how to repair it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the library's errors are an open enum"
)]
fn pem_reason(error: &pem::Error, text: &[u8], expected: &str) -> String {
    // `ENCRYPTED` appears in the PEM label of a PKCS #8 key, and in a header of older formats.
    if String::from_utf8_lossy(text).contains("ENCRYPTED") {
        return format!(
            "{expected} is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`"
        );
    }
    match error {
        pem::Error::NoItemsFound => not_found(text, expected),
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

    let is_of_own_group = metadata.gid() == getegid().as_raw();
    if is_open_to_others(mode, metadata.uid(), is_of_own_group) {
        tracing::warn!(path = %path.display(), mode = format!("{mode:04o}"), "private key is readable by other users, set mode 0600");
    }
}

/// Returns whether a file with this mode is open to more users than its owner and this process.
fn is_open_to_others(mode: u32, owner: u32, is_of_own_group: bool) -> bool {
    // Kubernetes gives the files of a Secret to root, and lets the pod read them through its group.
    let is_given_by_group = owner == 0 && is_of_own_group;
    let others = if is_given_by_group { 0o007 } else { 0o077 };
    mode & others != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_of_root_may_be_open_to_the_group_of_the_process() {
        const ROOT: u32 = 0;
        const USER: u32 = 1000;

        assert!(!is_open_to_others(0o600, USER, true));
        assert!(!is_open_to_others(0o440, ROOT, true));

        assert!(is_open_to_others(0o444, ROOT, true));
        assert!(is_open_to_others(0o440, ROOT, false));
        assert!(is_open_to_others(0o440, USER, true));
    }
}
