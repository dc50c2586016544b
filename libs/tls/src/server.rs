//! Server side: presents the current certificate and verifies clients.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error as TlsError, ServerConfig, SignatureScheme,
    SupportedProtocolVersion,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::credentials::{Credentials, CurrentCredentials};
use super::files::{not_after, unix_time};
use super::handshake_error::HandshakeError;
use super::identity::{Identity, IdentityError, Role, role_of_ca};

/// TLS settings of a listener: our certificate and the permitted roles.
#[derive(Debug, Clone)]
pub struct ServerTls {
    current: CurrentCredentials,
    accepted: Arc<[Role]>,
    accepts_expired: bool,
}

impl ServerTls {
    /// Creates settings that accept peers with these roles.
    pub fn new(credentials: &Credentials, accepted: &[Role]) -> Self {
        Self {
            current: credentials.current(),
            accepted: accepted.into(),
            accepts_expired: false,
        }
    }

    /// Also accepts certificates that were valid until they expired, so that they can be renewed.
    /// Each handler must then check [`Peer::not_after`](crate::Peer::not_after).
    #[must_use]
    pub fn accepting_expired(self) -> Self {
        Self {
            accepts_expired: true,
            ..self
        }
    }

    /// Returns the configuration for gRPC: HTTP/2, TLS 1.3, and a required client certificate.
    pub fn grpc_config(&self) -> ServerConfig {
        self.config(ClientAuth::Required, &[&TLS13], &[b"h2"])
    }

    /// Returns the configuration for browsers and API clients: HTTP/2 and HTTP/1.1, and also TLS
    /// 1.2. A client certificate is optional, but must be valid if it is presented.
    pub fn web_config(&self) -> ServerConfig {
        self.config(
            ClientAuth::Optional,
            &[&TLS13, &TLS12],
            &[b"h2", b"http/1.1"],
        )
    }

    fn config(
        &self,
        client_auth: ClientAuth,
        versions: &[&'static SupportedProtocolVersion],
        protocols: &[&[u8]],
    ) -> ServerConfig {
        let verifier = ClientVerifier {
            current: self.current.clone(),
            accepted: Arc::clone(&self.accepted),
            accepts_expired: self.accepts_expired,
            client_auth,
        };
        let mut config = ServerConfig::builder_with_provider(super::provider())
            .with_protocol_versions(versions)
            .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(CurrentCertificate(self.current.clone())));
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();

        // Disables session resumption: a resumed session skips the certificate check, so it could
        // outlive expiration or a change of the CA.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }
}

/// Checks trust domain and role of a peer whose certificate chain is already verified. `ours` is
/// our own identity, if we have one, and the peer must be in its trust domain.
pub(super) fn check_peer(
    certificate: &[u8],
    intermediates: &[CertificateDer<'_>],
    ours: Option<&Identity>,
    accepted: &[Role],
) -> Result<Identity, HandshakeError> {
    let identity = Identity::from_certificate(certificate).map_err(HandshakeError::NoIdentity)?;

    // An intermediate CA can be limited to one role. The issuer is always among the intermediates,
    // or else the chain could not have been verified.
    let mut issuer_roles = intermediates.iter().filter_map(|issuer| role_of_ca(issuer));
    if let Some(role) = issuer_roles.find(|role| role != identity.role().name()) {
        return Err(HandshakeError::NoIdentity(IdentityError::Issuer {
            identity: identity.to_string(),
            role,
        }));
    }

    if let Some(ours) = ours
        && ours.trust_domain() != identity.trust_domain()
    {
        return Err(HandshakeError::WrongTrustDomain {
            identity,
            expected: ours.trust_domain().to_owned(),
        });
    }

    if !accepted.contains(&identity.role()) {
        return Err(HandshakeError::WrongRole {
            identity,
            accepted: accepted.to_vec(),
        });
    }
    Ok(identity)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientAuth {
    Required,
    Optional,
}

/// Resolves to the current certificate at each handshake.
#[derive(Debug)]
struct CurrentCertificate(CurrentCredentials);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let loaded = self.0.0.load();
        let key_pair = loaded.key_pair.as_ref()?;
        Some(Arc::clone(&key_pair.certified))
    }
}

/// Verifies clients with the current CA at each handshake, then checks their identity.
#[derive(Debug)]
struct ClientVerifier {
    current: CurrentCredentials,
    accepted: Arc<[Role]>,
    accepts_expired: bool,
    client_auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// Sends no names of CAs to clients. Peers have only one certificate to choose from, and a
    /// borrowed list could not change when the CA is reloaded.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let time = match not_after(end_entity) {
            Some(end) if self.accepts_expired => now.min(unix_time(end)),
            Some(_) | None => now,
        };

        let loaded = self.current.0.load();
        loaded.ca.verify_client(end_entity, intermediates, time)?;
        let ours = loaded.key_pair.as_ref().map(|key_pair| &key_pair.identity);
        check_peer(end_entity, intermediates, ours, &self.accepted)
            .map_err(HandshakeError::into_tls_error)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.current
            .0
            .load()
            .ca
            .clients
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.current
            .0
            .load()
            .ca
            .clients
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current.0.load().ca.clients.supported_verify_schemes()
    }
}
