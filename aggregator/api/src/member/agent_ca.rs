//! Issues and renews agent certificates.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tiercel_aggregator_config::AgentCaSettings;
use tiercel_certs::{
    Ca, CertsError, EXPIRY_WARNING_DAYS, KeyPairFiles, Request, SigningRequest, Validity,
    ca_certificates, inspect, token_with_ca,
};
use tiercel_health::State;
use tiercel_state::UnixMillis;
use tiercel_tls::{HandshakeError, Reloading, Role, verify_issued};

use super::kubernetes::Kubernetes;

/// Agent certificate lifetime. Agents renew their certificate 6 days before it expires. An expired
/// certificate can still be renewed within [`AgentCa::renewal_grace`].
const CERTIFICATE_DAYS: u32 = 7;

/// The CA configured in `agent_ca`. It is reloaded when its files change.
#[derive(Debug)]
pub struct AgentCa {
    ca: Reloading<Ca, AgentCaError>,
    files: KeyPairFiles,
    /// The CA certificates that agents use to verify aggregators. The file can change at run time.
    ca_file: PathBuf,
    renewal_grace: Duration,
    kubernetes: Option<Kubernetes>,
}

/// An error issuing a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The name or the signing request is invalid.
    #[error(transparent)]
    Request(#[from] CertsError),
    #[error("this member cannot use `agent_ca`: {0}")]
    Unusable(Arc<AgentCaError>),
}

/// Why the agent CA is unusable.
#[derive(Debug, thiserror::Error)]
pub enum AgentCaError {
    /// A file cannot be read, or the CA cannot sign.
    #[error(transparent)]
    Certs(#[from] CertsError),
    #[error(
        "{} has trust domain {found}, but this member's trust domain is {expected}",
        certificate.display()
    )]
    TrustDomain {
        certificate: PathBuf,
        found: String,
        expected: String,
    },
    /// Members would reject certificates issued by this CA.
    #[error("the CA in {} does not trust certificates issued by {}: {error}", ca_file.display(), certificate.display())]
    Untrusted {
        ca_file: PathBuf,
        certificate: PathBuf,
        error: Box<HandshakeError>,
    },
}

/// The timestamps that determine a certificate's validity period.
#[derive(Debug, Clone, Copy)]
pub struct IssueTimes {
    /// Cluster time, which is used to timestamp revocations.
    pub cluster: UnixMillis,
    /// The members' wall-clock time, which is used to verify certificates.
    pub wall: UnixMillis,
    /// When the agent was last revoked, removed or replaced. The validity period must start after
    /// this time.
    pub invalidated_at: Option<UnixMillis>,
}

impl IssueTimes {
    /// Returns when an agent was last revoked, removed or replaced.
    pub fn invalidated_at(state: &tiercel_state::State, agent: &str) -> Option<UnixMillis> {
        let revocation = state.revocations().get(Role::Agent, agent);
        let revoked_at = revocation.map(|revocation| revocation.at);
        revoked_at
            .max(state.agents().removed_at(agent))
            .max(state.revocations().replaced_at(agent))
    }

    fn validity(self) -> Validity {
        let mut validity =
            Validity::days_on_both_clocks(self.cluster.into(), self.wall.into(), CERTIFICATE_DAYS);

        // Backdate the certificate, or an agent with a slow clock would discard it as not yet
        // valid.
        validity.not_before -= Duration::from_hours(24);

        // Certificate timestamps have one-second resolution, so round up.
        let next_second = self
            .invalidated_at
            .map_or(0, |at| (at.0 / 1_000 + 1) * 1_000);
        validity.not_before = validity.not_before.max(UnixMillis(next_second).into());
        validity
    }
}

impl AgentCa {
    /// The hint for an agent whose certificate can't be renewed.
    pub const JOIN_HINT: &str =
        "run `tiercelctl agents token create`, and then `tiercel-agent join` on the node";

    /// Creates the CA. Its files are loaded lazily; use [`Self::health`] to check them.
    pub fn new(settings: &AgentCaSettings, ca_file: PathBuf, trust_domain: &str) -> Self {
        let files = settings.files.clone();
        let trust_domain = trust_domain.to_owned();
        let paths = vec![files.certificate.clone(), files.key.clone()];

        Self {
            ca: Reloading::new(paths, move || read_ca(&files, &trust_domain)),
            files: settings.files.clone(),
            ca_file,
            renewal_grace: settings.renewal_grace,
            kubernetes: settings.kubernetes.clone().map(Kubernetes::new),
        }
    }

    /// How long after expiration a certificate can still be renewed.
    pub fn renewal_grace(&self) -> Duration {
        self.renewal_grace
    }

    /// The Kubernetes cluster whose nodes are allowed to enroll, if any.
    pub fn kubernetes(&self) -> Option<&Kubernetes> {
        self.kubernetes.as_ref()
    }

    /// Issues a certificate and returns it with the CA certificate appended. Fails if members would
    /// reject the certificate.
    pub fn issue(
        &self,
        agent: &str,
        signing_request: &str,
        times: IssueTimes,
    ) -> Result<String, IssueError> {
        let ca = self.verified_ca().map_err(IssueError::Unusable)?;
        Ok(ca.sign(&request(agent, times.validity()), signing_request)?)
    }

    /// Returns the result of the `agent_ca` check, with a reason if it is degraded or failed.
    pub fn health(&self) -> (State, String) {
        if let Err(error) = self.verified_ca() {
            let reason = format!(
                "agents cannot enroll or renew their certificates through this member: {error}"
            );
            return (State::Failed, reason);
        }
        if let Some(error) = self.ca.error() {
            return (
                State::Degraded,
                format!("still using the previous files: {error}"),
            );
        }

        let path = &self.files.certificate;
        let soon =
            SystemTime::now() + Duration::from_hours(24 * EXPIRY_WARNING_DAYS.unsigned_abs());
        if inspect(path).is_ok_and(|certificate| certificate.not_after < soon) {
            let reason = format!(
                "{} expires within {EXPIRY_WARNING_DAYS} days; replace the CA",
                path.display()
            );
            return (State::Degraded, reason);
        }
        (State::Ok, String::new())
    }

    fn verified_ca(&self) -> Result<Arc<Ca>, Arc<AgentCaError>> {
        let ca = self.ca.get()?;
        self.verify(&ca)?;
        Ok(ca)
    }

    /// Issues a sample certificate and verifies it the way a member would.
    fn verify(&self, ca: &Ca) -> Result<(), AgentCaError> {
        let validity = Validity::days(SystemTime::now(), 1);
        let sample = SigningRequest::create()
            .and_then(|csr| ca.sign(&request("sample", validity), &csr.request_pem))?;

        verify_issued(&sample, &self.trusted_ca()?).map_err(|error| AgentCaError::Untrusted {
            ca_file: self.ca_file.clone(),
            certificate: self.files.certificate.clone(),
            error: Box::new(error),
        })
    }

    /// Returns the PEM-encoded CA certificates that members trust.
    pub fn trusted_ca(&self) -> Result<String, CertsError> {
        ca_certificates(&self.ca_file)
    }

    /// Builds a join token from `secret`. The token includes the trusted CA, which a new node needs
    /// to verify the aggregators.
    pub fn join_token(&self, secret: &str) -> Result<String, CertsError> {
        token_with_ca(secret, &self.ca_file)
    }
}

fn read_ca(files: &KeyPairFiles, trust_domain: &str) -> Result<Ca, AgentCaError> {
    let ca = Ca::read(files)?;
    let found = ca.trust_domain();
    if found != trust_domain {
        return Err(AgentCaError::TrustDomain {
            certificate: files.certificate.clone(),
            found: found.to_owned(),
            expected: trust_domain.to_owned(),
        });
    }
    Ok(ca)
}

fn request(agent: &str, validity: Validity) -> Request {
    Request {
        role: Role::Agent,
        name: agent.to_owned(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity,
    }
}
