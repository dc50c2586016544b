//! Revoked certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The names whose certificates were revoked.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocations {
    /// The revocations, sorted by role and name.
    pub revocations: Vec<Revocation>,
}

/// The latest revocation of a name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocation {
    /// Role in the revoked certificates.
    pub role: CertificateRole,
    /// Name in the certificates.
    pub name: String,
    /// Time of the revocation. Certificates whose validity begins after this time are accepted.
    pub revoked_at: String,
    /// Who has revoked the certificates.
    pub author: String,
    /// Why the certificates were revoked. Can be empty.
    pub reason: String,
}

string_enum! {
    /// The role in a certificate.
    pub enum CertificateRole {
        Agent = "agent",
        Aggregator = "aggregator",
        Client = "client",
    }
}

/// Revokes all certificates of a name that are already valid.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// Role in the certificates.
    pub role: CertificateRole,
    /// Name in the certificates.
    pub name: String,
    /// The reason for the audit log, at most 1,000 bytes.
    #[serde(default)]
    pub reason: String,
    /// Revoke the certificates even if the cluster does not know the name.
    #[serde(default)]
    pub force: bool,
}
