//! TLS handshake errors and timeouts.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, Error as TlsError, InvalidMessage, OtherError};

use super::identity::{Identity, IdentityError, Role};

/// The timeout for the rest of the handshake after the `ClientHello`. It is ten times as long as a
/// handshake takes over the slowest expected link.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for the `ClientHello`. Peers send it as soon as they connect, so this allows for
/// three lost packets.
pub(super) const CLIENT_HELLO_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const SECONDS_PER_DAY: u64 = 86_400;

/// The reason a TLS handshake failed.
#[derive(Debug, Clone, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HandshakeError {
    /// The peer does not use TLS.
    Plaintext,
    /// The peer uses a different protocol over TLS, usually because the port belongs to another
    /// listener.
    OtherProtocol,
    /// The certificate was issued by an unknown CA.
    UnknownAuthority,
    Expired {
        /// Days since the certificate expired.
        days: Option<u64>,
    },
    /// The certificate is not yet valid, usually because one side's clock is wrong.
    NotYetValid,
    /// The peer presented no certificate.
    NoCertificate,
    /// The certificate is valid but has no Tiercel identity.
    NoIdentity(IdentityError),
    /// The certificate's key type or signature algorithm is unsupported.
    UnsupportedKey(String),
    /// The certificate is valid, but its role isn't one of the `accepted` roles.
    WrongRole {
        identity: Identity,
        accepted: Vec<Role>,
    },
    /// The certificate belongs to another installation that uses the same CA.
    WrongTrustDomain {
        identity: Identity,
        /// This installation's trust domain.
        expected: String,
    },
    /// The server certificate doesn't match the hostname.
    WrongName(String),
    /// The peer rejected our certificate or protocol version.
    ByPeer(AlertDescription),
    /// The peer did not send a `ClientHello` in time.
    Silent,
    /// The handshake was not completed in time.
    Timeout,
    /// The connection was closed because too many handshakes were pending.
    TooMany,
    /// The peer closed the connection without sending data, as port scanners and health checks do.
    Closed,
    /// Any other error.
    Other(String),
}

impl HandshakeError {
    /// Classifies an I/O error from a handshake.
    pub fn from_io(error: &io::Error) -> Self {
        match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<TlsError>())
        {
            Some(error) => Self::from_tls(error),
            None if error.kind() == io::ErrorKind::UnexpectedEof
                || error.kind() == io::ErrorKind::ConnectionReset =>
            {
                Self::Closed
            }
            None => Self::Other(error.to_string()),
        }
    }

    /// Wraps this error so that it can pass through rustls. [`HandshakeError::from_io`] unwraps it.
    pub fn into_tls_error(self) -> TlsError {
        TlsError::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(self))))
    }

    /// Classifies a rustls error.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "rustls error enums are non-exhaustive"
    )]
    pub fn from_tls(error: &TlsError) -> Self {
        match error {
            TlsError::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            ) => Self::Plaintext,
            TlsError::NoApplicationProtocol
            | TlsError::AlertReceived(AlertDescription::NoApplicationProtocol) => {
                Self::OtherProtocol
            }
            TlsError::NoCertificatesPresented => Self::NoCertificate,
            TlsError::AlertReceived(alert) => Self::ByPeer(*alert),
            TlsError::InvalidCertificate(error) => Self::from_certificate_error(error),
            error => Self::Other(error.to_string()),
        }
    }

    /// Translates a rustls certificate error into one that an operator can act on.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "rustls error enums are non-exhaustive"
    )]
    fn from_certificate_error(error: &CertificateError) -> Self {
        match error {
            // A bad signature means that a different CA with the same name issued the certificate.
            CertificateError::UnknownIssuer
            | CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Self::UnknownAuthority
            }
            CertificateError::Expired => Self::Expired { days: None },
            CertificateError::ExpiredContext { time, not_after } => {
                let days = time.as_secs().saturating_sub(not_after.as_secs()) / SECONDS_PER_DAY;
                Self::Expired { days: Some(days) }
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Self::NotYetValid
            }
            CertificateError::NotValidForName => Self::WrongName(error.to_string()),
            CertificateError::NotValidForNameContext {
                expected,
                presented,
            } => {
                let names = format_hostnames(presented);
                Self::WrongName(format!(
                    "certificate is not valid for name {}: it contains {names}",
                    expected.to_str()
                ))
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => Self::UnsupportedKey(
                "certificate uses an unsupported signature algorithm; sign it with SHA-256"
                    .to_owned(),
            ),
            // Our own verifiers pass their reason through rustls inside `Other`.
            CertificateError::Other(other) => match other.0.downcast_ref::<Self>() {
                Some(error) => error.clone(),
                None => Self::Other(error.to_string()),
            },
            error => Self::Other(error.to_string()),
        }
    }

    /// Returns the label value for metrics and logs.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// Formats a certificate's hostnames, which rustls reports in the form `DnsName("localhost")`.
fn format_hostnames(presented: &[String]) -> String {
    let mut names = Vec::new();
    for entry in presented {
        // The URI is the certificate's identity, not a hostname.
        if entry.starts_with("UniformResourceIdentifier(") {
            continue;
        }
        let inner = entry.rsplit('(').next().unwrap_or(entry);
        names.push(inner.trim_end_matches(')').replace('"', ""));
    }

    if names.is_empty() {
        "no hostname".to_owned()
    } else {
        names.join(", ")
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plaintext => write!(formatter, "peer does not use TLS"),
            Self::OtherProtocol => write!(formatter, "peer uses a different protocol on this port"),
            Self::UnknownAuthority => write!(formatter, "certificate was issued by an unknown CA"),
            Self::Expired { days: Some(0) } => {
                write!(formatter, "certificate expired less than a day ago")
            }
            Self::Expired { days: Some(1) } => write!(formatter, "certificate expired 1 day ago"),
            Self::Expired { days: Some(days) } => {
                write!(formatter, "certificate expired {days} days ago")
            }
            Self::Expired { days: None } => write!(formatter, "certificate has expired"),
            Self::NotYetValid => write!(
                formatter,
                "certificate is not valid yet; check the clocks on both hosts"
            ),
            Self::NoCertificate => write!(formatter, "no certificate presented"),
            Self::NoIdentity(error) => error.fmt(formatter),
            Self::WrongRole { identity, accepted } => {
                let accepted: Vec<_> = accepted.iter().map(|role| role.name()).collect();
                write!(
                    formatter,
                    "certificate for {identity} has the wrong role, expected {}",
                    accepted.join(" or ")
                )
            }
            Self::WrongTrustDomain { identity, expected } => {
                write!(
                    formatter,
                    "certificate for {identity} has the wrong trust domain, expected {expected}"
                )
            }
            Self::UnsupportedKey(text) | Self::WrongName(text) => formatter.write_str(text),
            Self::ByPeer(alert) => write!(
                formatter,
                "peer rejected our certificate or protocol ({alert:?})"
            ),
            Self::Silent => write!(
                formatter,
                "peer did not start a TLS handshake within {CLIENT_HELLO_TIMEOUT:?}"
            ),
            Self::Timeout => write!(formatter, "handshake timed out after {HANDSHAKE_TIMEOUT:?}"),
            Self::TooMany => write!(formatter, "too many pending handshakes"),
            Self::Closed => write!(formatter, "peer closed the connection during the handshake"),
            Self::Other(text) => formatter.write_str(text),
        }
    }
}

impl std::error::Error for HandshakeError {}
