//! Issues certificates to agents, aggregators and clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyPair,
    KeyUsagePurpose, SanType,
};
use tiercel_tls::{ClientRole, Identity, Role, TlsFiles};

use crate::ca::{Ca, params_for};
use crate::error::CertsError;
use crate::files::{self, KeyPairFiles};
use crate::validity::Validity;

/// Default validity of a certificate.
pub const CERTIFICATE_DAYS: u32 = 365;

/// Content of the requested certificate.
#[derive(Debug, Clone)]
pub struct Request {
    /// Role of the peer.
    pub role: Role,
    /// Name of the peer.
    pub name: String,
    /// DNS names of the peer.
    pub dns_names: Vec<String>,
    /// IP addresses of the peer.
    pub addresses: Vec<IpAddr>,
    pub validity: Validity,
}

/// A certificate and its key.
#[derive(Clone)]
pub struct Issued {
    pub certificate_pem: String,
    /// Private key.
    pub key_pem: String,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Issued")
            .field("certificate_pem", &self.certificate_pem)
            .finish_non_exhaustive()
    }
}

impl Issued {
    /// Writes `<role>-<name>.pem` and `.key` to a directory, which is created if needed. Never
    /// overwrites files.
    pub fn save(&self, dir: &Path, role: Role, name: &str) -> Result<KeyPairFiles, CertsError> {
        let files = KeyPairFiles::of(dir, role, name);
        files::create(&files, &self.certificate_pem, &self.key_pem)?;
        Ok(files)
    }
}

impl Ca {
    /// Issues a certificate for a new ECDSA P-256 key. Aggregator certificates always include
    /// `localhost`, `127.0.0.1` and `::1`, for health checks and for `tiercelctl` on the node.
    /// Clients are viewers.
    pub fn issue(&self, request: &Request) -> Result<Issued, CertsError> {
        self.issue_with_role(request, ClientRole::Viewer)
    }

    /// Issues a certificate like [`Self::issue`]. `client_role` has an effect only for a client.
    pub fn issue_with_role(
        &self,
        request: &Request,
        client_role: ClientRole,
    ) -> Result<Issued, CertsError> {
        let key = KeyPair::generate()?;
        let certificate = self
            .params(request, client_role)?
            .signed_by(&key, &self.issuer)?;
        Ok(Issued {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a certificate for a [`SigningRequest`], and appends the certificate of this CA. The
    /// signing request proves only that the sender has the key: names in it are ignored.
    pub fn sign(&self, request: &Request, signing_request: &str) -> Result<String, CertsError> {
        let key = CertificateSigningRequestParams::from_pem(signing_request)?.public_key;
        let certificate = self
            .params(request, ClientRole::Viewer)?
            .signed_by(&key, &self.issuer)?;
        Ok(certificate.pem() + &self.certificate_pem)
    }

    fn params(
        &self,
        request: &Request,
        client_role: ClientRole,
    ) -> Result<CertificateParams, CertsError> {
        let identity = Identity::new(self.trust_domain(), request.role, &request.name)?
            .with_client_role(client_role);
        let mut params = params_for(request.name.clone(), request.validity);
        params.subject_alt_names = alternative_names(&identity, request)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes(request.role);
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

/// A new key, with a request for a certificate.
pub struct SigningRequest {
    /// The request, in PEM (PKCS #10).
    pub request_pem: String,
    key: KeyPair,
}

impl SigningRequest {
    /// Creates an ECDSA P-256 key, which never leaves this host.
    pub fn create() -> Result<Self, CertsError> {
        let key = KeyPair::generate()?;
        Ok(Self {
            request_pem: CertificateParams::default()
                .serialize_request(&key)?
                .pem()?,
            key,
        })
    }

    /// Writes key and certificate as a unit. Both paths can be the same.
    pub fn save(&self, certificate_pem: &str, files: &TlsFiles) -> Result<(), CertsError> {
        let files = KeyPairFiles {
            certificate: files.certificate.clone(),
            key: files.key.clone(),
        };
        files::replace(&files, certificate_pem, &self.key.serialize_pem())
    }
}

impl std::fmt::Debug for SigningRequest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SigningRequest")
            .finish_non_exhaustive()
    }
}

fn alternative_names(identity: &Identity, request: &Request) -> Result<Vec<SanType>, CertsError> {
    let mut names = vec![SanType::URI(identity.to_string().try_into()?)];
    let mut add = |name: SanType| {
        if !names.contains(&name) {
            names.push(name);
        }
    };

    if request.role == Role::Aggregator {
        add(SanType::DnsName("localhost".try_into()?));
        add(SanType::IpAddress(Ipv4Addr::LOCALHOST.into()));
        add(SanType::IpAddress(Ipv6Addr::LOCALHOST.into()));
    }
    for name in &request.dns_names {
        add(SanType::DnsName(dns_name(name)?.try_into()?));
    }
    for address in &request.addresses {
        add(SanType::IpAddress(*address));
    }

    Ok(names)
}

fn dns_name(name: &str) -> Result<&str, CertsError> {
    // An IP address as DNS name would make clients fail with a misleading host name mismatch.
    let wrong =
        rustls_pki_types::DnsName::try_from(name).is_err() || name.parse::<IpAddr>().is_ok();
    if wrong {
        Err(CertsError::DnsName {
            name: name.to_owned(),
        })
    } else {
        Ok(name)
    }
}

/// Members of the cluster are servers and clients; agents and API clients are only clients.
fn purposes(role: Role) -> Vec<ExtendedKeyUsagePurpose> {
    match role {
        Role::Agent | Role::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Role::Aggregator => vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
    }
}
