//! Revoked certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The names whose certificates were revoked.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocations {
    /// Sorted by role and name.
    pub revocations: Vec<Revocation>,
}

/// The latest revocation of a name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revocation {
    /// `agent` or `client`.
    pub role: CertificateRole,
    /// Name in the certificates.
    pub name: String,
    /// Certificates whose validity begins later are accepted.
    pub revoked_at: String,
    /// Who has revoked them.
    pub author: String,
    /// Can be empty.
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

/// Revokes all certificates of a name whose validity has begun.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewRevocation {
    /// For the audit log; at most 1,000 bytes.
    pub reason: String,
    /// Revoke them even if the cluster does not know the name.
    pub force: bool,
}
