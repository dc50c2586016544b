//! The TLS server, which presents the current certificate and verifies clients.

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
use super::identity::{Identity, IdentityError, Role, ca_role_constraint};

/// A listener's TLS settings: our certificate and the allowed peer roles.
#[derive(Debug, Clone)]
pub struct ServerTls {
    credentials: CurrentCredentials,
    allowed_roles: Arc<[Role]>,
    allow_expired: bool,
}

impl ServerTls {
    /// Creates settings that accept peers with any of the given roles.
    pub fn new(credentials: &Credentials, allowed_roles: &[Role]) -> Self {
        Self {
            credentials: credentials.current(),
            allowed_roles: allowed_roles.into(),
            allow_expired: false,
        }
    }

    /// Also accepts expired but otherwise valid certificates, so that they can be renewed. Every
    /// handler must then check [`Peer::not_after`](crate::Peer::not_after).
    #[must_use]
    pub fn allow_expired(self) -> Self {
        Self {
            allow_expired: true,
            ..self
        }
    }

    /// Returns the configuration for gRPC: HTTP/2, TLS 1.3, and a required client certificate.
    pub fn grpc_config(&self) -> ServerConfig {
        self.config(ClientAuth::Required, &[&TLS13], &[b"h2"])
    }

    /// Returns the configuration for browsers and API clients, which also allows HTTP/1.1 and TLS
    /// 1.2. A client certificate is optional, but must be valid if presented.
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
            credentials: self.credentials.clone(),
            allowed_roles: Arc::clone(&self.allowed_roles),
            allow_expired: self.allow_expired,
            client_auth,
        };
        let mut config = ServerConfig::builder_with_provider(super::provider())
            .with_protocol_versions(versions)
            .expect("the ring provider has cipher suites for TLS 1.2 and 1.3")
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(CurrentCertificate(self.credentials.clone())));
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();

        // Disable session resumption. A resumed session skips certificate verification, so it could
        // outlive the certificate or a CA rotation.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }
}

/// Checks the role and trust domain of a peer whose chain has already been verified. The trust
/// domain must match that of `our_identity`, and isn't checked if `our_identity` is `None`.
pub(super) fn check_peer(
    certificate: &[u8],
    intermediates: &[CertificateDer<'_>],
    our_identity: Option<&Identity>,
    allowed_roles: &[Role],
) -> Result<Identity, HandshakeError> {
    let identity = Identity::from_certificate(certificate).map_err(HandshakeError::NoIdentity)?;

    // An intermediate CA can be restricted to one role. The peer can't omit its issuer from the
    // intermediates, because the chain wouldn't have verified.
    let mut issuer_roles = intermediates
        .iter()
        .filter_map(|issuer| ca_role_constraint(issuer));
    if let Some(role) = issuer_roles.find(|role| role != identity.role().name()) {
        return Err(HandshakeError::NoIdentity(IdentityError::Issuer {
            identity: identity.to_string(),
            role,
        }));
    }

    if let Some(ours) = our_identity
        && ours.trust_domain() != identity.trust_domain()
    {
        return Err(HandshakeError::WrongTrustDomain {
            identity,
            expected: ours.trust_domain().to_owned(),
        });
    }

    if !allowed_roles.contains(&identity.role()) {
        return Err(HandshakeError::WrongRole {
            identity,
            accepted: allowed_roles.to_vec(),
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

/// Verifies a client against the current CA on each handshake, then checks its identity.
#[derive(Debug)]
struct ClientVerifier {
    credentials: CurrentCredentials,
    allowed_roles: Arc<[Role]>,
    allow_expired: bool,
    client_auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// Returns no CA hints. Peers have only one certificate to choose from, and a borrowed list
    /// couldn't be updated when the CA is reloaded.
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
            Some(expiry) if self.allow_expired => now.min(unix_time(expiry)),
            Some(_) | None => now,
        };

        let loaded = self.credentials.0.load();
        loaded.ca.verify_client(end_entity, intermediates, time)?;
        let our_identity = loaded.key_pair.as_ref().map(|key_pair| &key_pair.identity);
        check_peer(end_entity, intermediates, our_identity, &self.allowed_roles)
            .map_err(HandshakeError::into_tls_error)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.credentials
            .0
            .load()
            .ca
            .client_verifier
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.credentials
            .0
            .load()
            .ca
            .client_verifier
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.credentials
            .0
            .load()
            .ca
            .client_verifier
            .supported_verify_schemes()
    }
}
