//! Issues certificates to agents, aggregators and clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyPair,
    KeyUsagePurpose, SanType,
};
use tiercel_tls::{ClientRole, Identity, Role, TlsFiles};

use crate::ca::{Ca, base_params, generate_key};
use crate::error::CertsError;
use crate::files::{self, KeyPairFiles};
use crate::validity::Validity;

/// The default certificate validity period.
pub const CERTIFICATE_DAYS: u32 = 365;

/// The parameters of a certificate to issue.
#[derive(Debug, Clone)]
pub struct Request {
    /// The peer's role.
    pub role: Role,
    /// The peer's name.
    pub name: String,
    /// The peer's DNS names.
    pub dns_names: Vec<String>,
    /// The peer's IP addresses.
    pub addresses: Vec<IpAddr>,
    pub validity: Validity,
}

/// A certificate and its key.
#[derive(Clone)]
pub struct IssuedCertificate {
    pub certificate_pem: String,
    /// Private key.
    pub key_pem: String,
}

impl std::fmt::Debug for IssuedCertificate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("IssuedCertificate")
            .field("certificate_pem", &self.certificate_pem)
            .finish_non_exhaustive()
    }
}

impl IssuedCertificate {
    /// Writes `<role>-<name>.pem` and `.key` to a directory, which is created if needed. Never
    /// overwrites files.
    pub fn save(&self, dir: &Path, role: Role, name: &str) -> Result<KeyPairFiles, CertsError> {
        let files = KeyPairFiles::for_peer(dir, role, name);
        files::create(&files, &self.certificate_pem, &self.key_pem)?;
        Ok(files)
    }
}

impl Ca {
    /// Issues a certificate for a new ECDSA P-256 key. Aggregator certificates always include
    /// `localhost`, `127.0.0.1` and `::1`, for health checks and local use of `tiercelctl`. Clients
    /// get the `viewer` role.
    pub fn issue(&self, request: &Request) -> Result<IssuedCertificate, CertsError> {
        self.issue_with_role(request, ClientRole::Viewer)
    }

    /// Like [`Self::issue`], but with an explicit `client_role`, which applies only to client
    /// certificates.
    pub fn issue_with_role(
        &self,
        request: &Request,
        client_role: ClientRole,
    ) -> Result<IssuedCertificate, CertsError> {
        let key = generate_key()?;
        let certificate = self
            .params(request, client_role)?
            .signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a certificate for the key in a PEM-encoded [`SigningRequest`], and appends this CA's
    /// certificate to form a chain. The identity and names come from `request`; any names in the
    /// signing request are ignored.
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
        let mut params = base_params(request.name.clone(), request.validity);
        params.subject_alt_names = alternative_names(&identity, request)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = extended_key_usages(request.role);
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

/// A new key and its certificate signing request.
pub struct SigningRequest {
    /// The PEM-encoded PKCS #10 request.
    pub request_pem: String,
    key: KeyPair,
}

impl SigningRequest {
    /// Creates an ECDSA P-256 key and a signing request for it. The key never leaves this host.
    pub fn create() -> Result<Self, CertsError> {
        let key = generate_key()?;
        Ok(Self {
            request_pem: CertificateParams::default()
                .serialize_request(&key)?
                .pem()?,
            key,
        })
    }

    /// Writes the key and certificate as a unit. They may share one file.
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
        add(SanType::DnsName(validate_dns_name(name)?.try_into()?));
    }
    for address in &request.addresses {
        add(SanType::IpAddress(*address));
    }

    Ok(names)
}

fn validate_dns_name(name: &str) -> Result<&str, CertsError> {
    // Also reject IP addresses. Using one as a DNS name would make clients fail with a misleading
    // hostname mismatch.
    let is_invalid =
        rustls_pki_types::DnsName::try_from(name).is_err() || name.parse::<IpAddr>().is_ok();
    if is_invalid {
        Err(CertsError::DnsName {
            name: name.to_owned(),
        })
    } else {
        Ok(name)
    }
}

/// Cluster members act as both servers and clients. Agents and API clients are only clients.
fn extended_key_usages(role: Role) -> Vec<ExtendedKeyUsagePurpose> {
    match role {
        Role::Agent | Role::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Role::Aggregator => vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
    }
}
