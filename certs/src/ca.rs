//! An installation's certificate authority (CA).

use std::path::Path;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType,
};
use tiercel_tls::{Role, check_trust_domain, read_key_pair, read_private_key};
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509Certificate, X509Name, X509Version,
};

use crate::error::CertsError;
use crate::files::{self, KeyPairFiles};
use crate::validity::Validity;

/// The default CA validity period. It is ten years because rotating the CA affects every host.
pub const CA_DAYS: u32 = 3650;

pub const DEFAULT_TRUST_DOMAIN: &str = "tiercel";

const URI_PREFIX: &str = "spiffe://";

/// Issues certificates for one trust domain.
#[derive(Debug)]
pub struct Ca {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate_pem: String,
    trust_domain: String,
}

impl Ca {
    /// Creates a CA with a new ECDSA P-256 key and a self-signed certificate.
    pub fn create(trust_domain: &str, validity: Validity) -> Result<Self, CertsError> {
        let params = base_params(format!("Tiercel CA of {trust_domain}"), validity);
        Self::self_signed(params, generate_key()?, trust_domain, validity)
    }

    /// Creates the intermediate CA that aggregators use to enroll agents, and writes `agent-ca.pem`
    /// and `agent-ca.key`. The agent CA can only issue agent certificates, so a stolen key doesn't
    /// compromise the cluster.
    pub fn create_agent_ca(
        &self,
        dir: &Path,
        validity: Validity,
    ) -> Result<KeyPairFiles, CertsError> {
        let trust_domain = &self.trust_domain;
        let key = generate_key()?;

        let mut params = base_params(format!("Tiercel agent CA of {trust_domain}"), validity);

        // The role in this URI is what limits the CA to agents.
        params.subject_alt_names = vec![SanType::URI(
            format!("{URI_PREFIX}{trust_domain}/{}", Role::Agent).try_into()?,
        )];

        // A path length of 0 forbids subordinate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        // Restrict the agent CA to client authentication, so that software that trusts the root CA,
        // such as a browser, won't accept server certificates issued by the agent CA.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;

        let certificate = params.signed_by(&key, &self.issuer)?;
        let files = KeyPairFiles {
            certificate: dir.join("agent-ca.pem"),
            key: dir.join("agent-ca.key"),
        };
        files::create(&files, &certificate.pem(), &key.serialize_pem())?;
        Ok(files)
    }

    /// Creates a CA whose self-signed certificate has the name in `params`.
    fn self_signed(
        mut params: CertificateParams,
        key: KeyPair,
        trust_domain: &str,
        validity: Validity,
    ) -> Result<Self, CertsError> {
        check_trust_domain(trust_domain)?;

        params.not_before = validity.not_before.into();
        params.not_after = validity.not_after.into();
        params.subject_alt_names = vec![SanType::URI(
            format!("{URI_PREFIX}{trust_domain}").try_into()?,
        )];
        // Allow one intermediate level, for the agent CA.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let certificate_pem = params.self_signed(&key)?.pem();
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate_pem,
            trust_domain: trust_domain.to_owned(),
        })
    }

    /// Reads the files written by [`Ca::save`].
    pub fn load(dir: &Path) -> Result<Self, CertsError> {
        let files = KeyPairFiles::ca(dir);
        for path in [&files.certificate, &files.key] {
            if !path.exists() {
                return Err(CertsError::NoCa {
                    dir: dir.to_owned(),
                    path: path.clone(),
                });
            }
        }
        Self::read(&files)
    }

    /// Reads a CA from `files`. Fails if its certificate can't be used as is.
    pub fn read(files: &KeyPairFiles) -> Result<Self, CertsError> {
        let (ca, reason) = Self::import(files, None, Validity::days(SystemTime::now(), 1))?;
        let Some(reason) = reason else { return Ok(ca) };

        let reason = format!(
            "{reason}; create a new certificate with `tiercel-certs init --ca-cert --ca-key`"
        );
        Err(CertsError::Content {
            path: files.certificate.clone(),
            reason,
        })
    }

    /// Imports a CA, which may have been created by another tool. `trust_domain` defaults to the
    /// one in the CA certificate.
    ///
    /// If Tiercel can't use the certificate as is, this reissues it with the same name and key, so
    /// that previously issued certificates remain valid. The second return value is then the reason
    /// for reissuing it.
    pub fn import(
        files: &KeyPairFiles,
        trust_domain: Option<&str>,
        validity: Validity,
    ) -> Result<(Self, Option<&'static str>), CertsError> {
        let invalid = |path: &Path, reason: &str| CertsError::Content {
            path: path.to_owned(),
            reason: reason.to_owned(),
        };
        let certified_key = read_key_pair(&files.certificate, &files.key)?;
        let (_, certificate) = X509Certificate::from_der(&certified_key.cert[0])
            .map_err(|_| invalid(&files.certificate, "not a valid X.509 certificate"))?;
        let key = KeyPair::try_from(&read_private_key(&files.key)?).map_err(|_| {
            invalid(
                &files.key,
                "expected a PKCS #8 key; convert it with `openssl pkcs8 -topk8 -nodes -in FILE \
                 -out NEW_FILE`",
            )
        })?;

        let params = issuer_params(&certificate).ok_or_else(|| {
            invalid(
                &files.certificate,
                "subject names with repeated attribute types are not supported",
            )
        })?;

        let certificate_domain = extract_trust_domain(&certificate);
        let trust_domain = trust_domain
            .or(certificate_domain)
            .unwrap_or(DEFAULT_TRUST_DOMAIN);

        if let Some(reason) = reason_to_reissue(&certificate, trust_domain) {
            let ca = Self::self_signed(params, key, trust_domain, validity)?;
            return Ok((ca, Some(reason)));
        }

        let certificate_pem =
            tiercel_disk::read_to_string(&files.certificate).map_err(|source| {
                CertsError::Read {
                    path: files.certificate.clone(),
                    source,
                }
            })?;

        // During a CA rotation, the file contains both the old and the new root certificate. Keep
        // only this CA's certificate.
        let is_root = certificate.subject() == certificate.issuer();
        let certificate_pem = if is_root && certified_key.cert.len() > 1 {
            crate::token::to_pem(&STANDARD.encode(&certified_key.cert[0]))
        } else {
            certificate_pem
        };
        let ca = Self {
            issuer: Issuer::new(params, key),
            certificate_pem,
            trust_domain: trust_domain.to_owned(),
        };
        Ok((ca, None))
    }

    /// Writes `ca.pem` and `ca.key` to a directory, which is created if needed. Never overwrites
    /// files.
    pub fn save(&self, dir: &Path) -> Result<KeyPairFiles, CertsError> {
        let files = KeyPairFiles::ca(dir);
        files::create(
            &files,
            &self.certificate_pem,
            &self.issuer.key().serialize_pem(),
        )?;
        Ok(files)
    }

    /// Returns the CA certificate, which every peer needs.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the trust domain, which identifies the installation.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }
}

/// Generates an ECDSA P-256 key. rcgen defaults to P-384, which makes TLS handshakes slower.
pub(crate) fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

pub(crate) fn base_params(common_name: String, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = validity.not_before.into();
    params.not_after = validity.not_after.into();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "Tiercel");
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

/// Returns why a certificate can't serve as the CA for `trust_domain`, or `None` if it can.
fn reason_to_reissue(
    certificate: &X509Certificate<'_>,
    trust_domain: &str,
) -> Option<&'static str> {
    let can_sign = certificate
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));

    if certificate.version() != X509Version::V3 {
        Some("the certificate uses X.509 version 1")
    } else if !certificate.is_ca() || !can_sign {
        Some("the certificate cannot sign other certificates")
    } else if !certificate.validity().is_valid() {
        Some("the certificate has expired or is not yet valid")
    } else if extract_trust_domain(certificate) != Some(trust_domain) {
        Some("the certificate does not contain the trust domain (SAN URI spiffe://TRUST_DOMAIN)")
    } else {
        None
    }
}

/// Returns the values that issued certificates use to identify this CA: its subject name, and its
/// key ID or serial number.
fn issuer_params(certificate: &X509Certificate<'_>) -> Option<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = copy_name(certificate.subject())?;

    let key_id = certificate.extensions().iter().find_map(|extension| {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            Some(id.0.to_vec())
        } else {
            None
        }
    });
    match key_id {
        Some(key_id) => params.key_identifier_method = KeyIdMethod::PreSpecified(key_id),
        // OpenSSL 3.2 and newer refer to a CA without a key ID by its serial number.
        None => params.serial_number = Some(certificate.raw_serial().to_vec().into()),
    }
    Some(params)
}

/// Copies a name and preserves its encoding, because names are compared byte for byte. Returns
/// `None` if rcgen can't represent it.
fn copy_name(name: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut copy = DistinguishedName::new();
    for part in name.iter() {
        let mut attributes = part.iter();
        let (Some(attribute), None) = (attributes.next(), attributes.next()) else {
            return None;
        };

        let kind = DnType::CustomDnType(attribute.attr_type().iter()?.collect());
        let text = std::str::from_utf8(attribute.attr_value().data).ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => return None,
        };

        if copy.get(&kind).is_some() {
            return None;
        }
        copy.push(kind, value);
    }
    Some(copy)
}

/// Returns the trust domain from a certificate's first `spiffe://` SAN URI.
fn extract_trust_domain<'a>(certificate: &X509Certificate<'a>) -> Option<&'a str> {
    for extension in certificate.extensions() {
        let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() else {
            continue;
        };
        for name in &names.general_names {
            if let GeneralName::URI(uri) = name
                && let Some(rest) = uri.strip_prefix(URI_PREFIX)
            {
                // The agent CA's URI also has a path, which names the role that it is restricted
                // to.
                return rest.split('/').next();
            }
        }
    }
    None
}
