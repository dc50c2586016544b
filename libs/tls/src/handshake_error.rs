//! Reasons why a TLS handshake failed.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, Error as TlsError, InvalidMessage, OtherError};

use super::identity::{Identity, IdentityError, Role};

/// Time limit for the handshake after the `ClientHello`: ten times what the slowest link to a node
/// needs.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Limit for the ClientHello. Peers send it as soon as they are connected, so this is enough for
/// three lost packets.
pub(super) const CLIENT_HELLO_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const SECONDS_PER_DAY: u64 = 86_400;

/// Reason why a TLS handshake failed.
#[derive(Debug, Clone, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HandshakeError {
    /// The peer does not use TLS.
    Plaintext,
    /// The peer uses TLS for another protocol, usually because the port is that of another
    /// listener.
    OtherProtocol,
    /// The certificate was issued by an unknown CA.
    UnknownAuthority,
    Expired {
        /// Days since the expiration.
        days: Option<u64>,
    },
    /// The certificate is not valid yet; usually the clock of one side is wrong.
    NotYetValid,
    /// The peer presented no certificate.
    NoCertificate,
    /// The certificate is valid but has no Tiercel identity.
    NoIdentity(IdentityError),
    /// The key of the certificate, or the signature of its CA, has a type that is not supported.
    UnsupportedKey(String),
    /// The certificate is valid but its role is not permitted here.
    WrongRole {
        identity: Identity,
        /// Permitted roles.
        accepted: Vec<Role>,
    },
    /// The certificate belongs to another installation that uses the same CA.
    WrongTrustDomain {
        identity: Identity,
        /// Trust domain of this installation.
        expected: String,
    },
    /// The certificate of the server was not issued for the host name of the connection.
    WrongName(String),
    /// The peer rejected our certificate or protocol version.
    ByPeer(AlertDescription),
    /// The peer did not send a ClientHello in time.
    Silent,
    /// The handshake was not completed in time.
    Timeout,
    /// The connection was closed because too many peers have not completed their handshake.
    TooMany,
    /// The peer closed the connection without sending data, as port scanners and health checks do.
    Closed,
    /// Any other error.
    Other(String),
}

impl HandshakeError {
    /// Extracts the reason from the error of the handshake.
    pub fn of(error: &io::Error) -> Self {
        match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<TlsError>())
        {
            Some(error) => Self::of_tls(error),
            None if error.kind() == io::ErrorKind::UnexpectedEof
                || error.kind() == io::ErrorKind::ConnectionReset =>
            {
                Self::Closed
            }
            None => Self::Other(error.to_string()),
        }
    }

    /// Wraps the reason for the TLS library; [`HandshakeError::of`] unwraps it.
    pub fn into_tls_error(self) -> TlsError {
        TlsError::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(self))))
    }

    /// Extracts the reason from an error of the TLS library.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the library's errors are open enums"
    )]
    pub fn of_tls(error: &TlsError) -> Self {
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
            TlsError::InvalidCertificate(error) => Self::of_certificate(error),
            error => Self::Other(error.to_string()),
        }
    }

    /// Translates an error of rustls about a certificate into a reason that an operator can act on.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the library's errors are open enums"
    )]
    fn of_certificate(error: &CertificateError) -> Self {
        match error {
            // A wrong signature means that another CA with the same name issued the certificate.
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
                let names = host_names(presented);
                Self::WrongName(format!(
                    "certificate is not valid for name {}: it contains {names}",
                    expected.to_str()
                ))
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => Self::UnsupportedKey(
                "certificate has an unsupported signature; sign it with SHA-256".to_owned(),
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

/// Lists the host names of a certificate. rustls describes each name like `DnsName("localhost")`.
fn host_names(presented: &[String]) -> String {
    let mut names = Vec::new();
    for described in presented {
        // The URI is the identity of the certificate, not a host name.
        if described.starts_with("UniformResourceIdentifier(") {
            continue;
        }
        let inner = described.rsplit('(').next().unwrap_or(described);
        names.push(inner.trim_end_matches(')').replace('"', ""));
    }

    if names.is_empty() {
        "no host name".to_owned()
    } else {
        names.join(", ")
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plaintext => write!(formatter, "peer does not use TLS"),
            Self::OtherProtocol => write!(formatter, "peer uses another protocol on this port"),
            Self::UnknownAuthority => write!(formatter, "certificate was issued by an unknown CA"),
            Self::Expired { days: Some(days) } => {
                write!(formatter, "certificate expired {days} days ago")
            }
            Self::Expired { days: None } => write!(formatter, "certificate has expired"),
            Self::NotYetValid => write!(
                formatter,
                "certificate is not valid yet; check the clocks of both hosts"
            ),
            Self::NoCertificate => write!(formatter, "no certificate presented"),
            Self::NoIdentity(error) => error.fmt(formatter),
            Self::WrongRole { identity, accepted } => {
                let accepted: Vec<_> = accepted.iter().map(|role| role.name()).collect();
                write!(
                    formatter,
                    "certificate of {identity} has the wrong role, expected {}",
                    accepted.join(" or ")
                )
            }
            Self::WrongTrustDomain { identity, expected } => {
                write!(
                    formatter,
                    "certificate of {identity} has the wrong trust domain, expected {expected}"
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
            Self::Timeout => write!(
                formatter,
                "handshake not completed within {HANDSHAKE_TIMEOUT:?}"
            ),
            Self::TooMany => write!(
                formatter,
                "too many connections without a completed handshake"
            ),
            Self::Closed => write!(formatter, "peer closed the connection during the handshake"),
            Self::Other(text) => formatter.write_str(text),
        }
    }
}

impl std::error::Error for HandshakeError {}
