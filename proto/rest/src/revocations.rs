//! Revoked certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The certificate revocations. Certificates are revoked by the role and name that they were issued
/// to.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocations {
    /// The revocations, sorted by role and name.
    pub revocations: Vec<Revocation>,
}

/// The latest revocation for a name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocation {
    /// The role of the revoked certificates.
    pub role: CertificateRole,
    /// The name in the revoked certificates.
    pub name: String,
    /// When the certificates were revoked. Certificates that become valid after this time are
    /// accepted.
    pub revoked_at: String,
    /// Who revoked the certificates.
    pub author: String,
    /// Why the certificates were revoked. Can be empty.
    pub reason: String,
}

string_enum! {
    /// A certificate's role.
    pub enum CertificateRole {
        Agent = "agent",
        Aggregator = "aggregator",
        Client = "client",
    }
}

/// Revokes all certificates issued to a name, except those that only become valid later.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// The role of the certificates to revoke.
    pub role: CertificateRole,
    /// The name in the certificates to revoke.
    pub name: String,
    /// The reason to record in the audit log, at most 1,000 bytes.
    #[serde(default)]
    pub reason: String,
    /// Revoke the certificates even if the cluster doesn't recognize the name.
    #[serde(default)]
    pub force: bool,
}
