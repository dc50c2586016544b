//! Issues certificates to agents: when a host joins, and again before they expire.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use tiercel_certs::{Ca, CertsError, KeyPairFiles, Request, Validity, token_with_ca};
use tiercel_state::UnixMillis;
use tiercel_tls::Role;

/// Agents renew their certificate when 6 days are left. A host that was switched off for longer has
/// to join again.
const CERTIFICATE_DAYS: u32 = 7;

#[derive(Debug)]
pub struct AgentCa {
    ca: Ca,
    /// CA certificates that agents verify aggregators with. They can change while the node runs.
    ca_file: PathBuf,
}

impl AgentCa {
    /// Reads certificate and key.
    pub fn load(
        files: &KeyPairFiles,
        ca_file: PathBuf,
        trust_domain: &str,
    ) -> anyhow::Result<Self> {
        let ca = Ca::read(files)?;
        let path = files.certificate.display();
        let found = ca.trust_domain();
        ensure!(
            found == trust_domain,
            "trust domain of {path} is {found}, but that of this node is {trust_domain}"
        );
        Ok(Self { ca, ca_file })
    }

    /// Issues a certificate, and returns it followed by the certificate of the CA. Its validity
    /// begins after the last revocation of the agent's name.
    pub fn issue(
        &self,
        agent: &str,
        signing_request: &str,
        revoked_at: Option<UnixMillis>,
    ) -> Result<String, CertsError> {
        let mut validity = Validity::days(SystemTime::now(), CERTIFICATE_DAYS);
        let next_second = Duration::from_secs(revoked_at.map_or(0, |at| at.0 / 1_000 + 1));
        validity.not_before = validity
            .not_before
            .max(SystemTime::UNIX_EPOCH + next_second);

        let request = Request {
            role: Role::Agent,
            name: agent.to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        self.ca.sign(&request, signing_request)
    }

    /// Returns the join token for a secret. The token also lets a new host verify the aggregators.
    pub fn token(&self, secret: &str) -> Result<String, CertsError> {
        token_with_ca(secret, &self.ca_file)
    }
}
