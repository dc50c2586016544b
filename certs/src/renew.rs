//! Renews certificates.

use std::net::IpAddr;
use std::path::Path;

use crate::ca::Ca;
use crate::error::CertsError;
use crate::files::{KeyPairFiles, replace};
use crate::inspect::inspect;
use crate::issue::Request;
use crate::validity::Validity;

/// A peer's DNS names and IP addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// Replaces `certificate` and the `.key` file next to it. The new certificate has the same
/// identity, DNS names and IP addresses, plus the names and addresses in `additional`.
pub fn renew(
    ca: &Ca,
    certificate: &Path,
    additional: Names,
    validity: Validity,
) -> Result<KeyPairFiles, CertsError> {
    let files = KeyPairFiles {
        certificate: certificate.to_owned(),
        key: certificate.with_extension("key"),
    };
    renew_files(ca, &files, additional, validity)?;
    Ok(files)
}

/// Like [`renew`], but with an explicit key path.
pub fn renew_files(
    ca: &Ca,
    files: &KeyPairFiles,
    additional: Names,
    validity: Validity,
) -> Result<(), CertsError> {
    let certificate = files.certificate.as_path();
    let old = inspect(certificate)?;
    let invalid = |reason| CertsError::Renew {
        path: certificate.to_owned(),
        reason,
    };
    let identity = old
        .identity
        .ok_or_else(|| invalid("the certificate has no Tiercel identity".to_owned()))?;
    if identity.trust_domain() != ca.trust_domain() {
        let reason = format!(
            "trust domain {} does not match the CA's trust domain {}",
            identity.trust_domain(),
            ca.trust_domain()
        );
        return Err(invalid(reason));
    }

    let request = Request {
        role: identity.role(),
        name: identity.name().to_owned(),
        dns_names: [old.dns_names, additional.dns_names].concat(),
        addresses: [old.addresses, additional.addresses].concat(),
        validity,
    };
    let issued = ca.issue_with_role(&request, identity.client_role().unwrap_or_default())?;

    replace(files, &issued.certificate_pem, &issued.key_pem)
}
