//! Issues certificates to agents: when a host joins, and again before they expire.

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

/// Agents renew their certificate when 6 days are left, and also within the grace period after it has
/// expired.
const CERTIFICATE_DAYS: u32 = 7;

/// The CA in `agent_ca`. It follows changes of its files.
#[derive(Debug)]
pub struct AgentCa {
    ca: Reloading<Ca, AgentCaError>,
    files: KeyPairFiles,
    /// CA certificates that agents verify aggregators with. They can change while the node runs.
    ca_file: PathBuf,
    renewal_grace: Duration,
    kubernetes: Option<Kubernetes>,
}

/// Why no certificate is issued.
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
        "trust domain of {} is {found}, but that of this node is {expected}",
        certificate.display()
    )]
    TrustDomain {
        certificate: PathBuf,
        found: String,
        expected: String,
    },
    /// The members would reject the certificates that the CA issues.
    #[error("the CA in {} rejects what {} issues: {error}", ca_file.display(), certificate.display())]
    Untrusted {
        ca_file: PathBuf,
        certificate: PathBuf,
        error: Box<HandshakeError>,
    },
}

/// The times that decide the validity of a certificate.
#[derive(Debug, Clone, Copy)]
pub struct IssueTimes {
    /// The cluster's time, by which revocations are dated.
    pub cluster: UnixMillis,
    /// The time by the wall clocks of the members, by which certificates are checked.
    pub wall: UnixMillis,
    /// When the name was last revoked or removed. The validity begins after that.
    pub barred_at: Option<UnixMillis>,
}

impl IssueTimes {
    /// Returns when an agent was last revoked or removed.
    pub fn barred_at(state: &tiercel_state::State, agent: &str) -> Option<UnixMillis> {
        let revocation = state.revocations().get(Role::Agent, agent);
        let revoked_at = revocation.map(|revocation| revocation.at);
        revoked_at.max(state.agents().removed_at(agent))
    }

    fn validity(self) -> Validity {
        let mut validity =
            Validity::days_by_both(self.cluster.into(), self.wall.into(), CERTIFICATE_DAYS);

        // An agent discards a certificate that is not valid yet by its own clock, which may be slow.
        validity.not_before -= Duration::from_hours(24);

        // The validity must begin after the last revocation or removal. The times in a certificate
        // are whole seconds, so `barred_at` is rounded up to the next second.
        let next_second = self.barred_at.map_or(0, |at| (at.0 / 1_000 + 1) * 1_000);
        validity.not_before = validity.not_before.max(UnixMillis(next_second).into());
        validity
    }
}

impl AgentCa {
    /// What helps an agent whose certificate is not renewed.
    pub const JOIN_HINT: &str =
        "run `tiercelctl agents token create`, and then `tiercel-agent join` on the node";

    /// The files are read when they are needed; [`Self::health`] says whether they can be used.
    pub fn new(settings: &AgentCaSettings, ca_file: PathBuf, trust_domain: &str) -> Self {
        let files = settings.files.clone();
        let trust_domain = trust_domain.to_owned();
        let paths = vec![files.certificate.clone(), files.key.clone()];

        Self {
            ca: Reloading::new(paths, move || read(&files, &trust_domain)),
            files: settings.files.clone(),
            ca_file,
            renewal_grace: settings.renewal_grace,
            kubernetes: settings.kubernetes.clone().map(Kubernetes::new),
        }
    }

    /// How long after its expiration a certificate is still renewed.
    pub fn renewal_grace(&self) -> Duration {
        self.renewal_grace
    }

    /// The Kubernetes cluster whose nodes may join, if there is one.
    pub fn kubernetes(&self) -> Option<&Kubernetes> {
        self.kubernetes.as_ref()
    }

    /// Issues a certificate, and returns it followed by the certificate of the CA. Fails rather than
    /// issuing one that the members would reject.
    pub fn issue(
        &self,
        agent: &str,
        signing_request: &str,
        times: IssueTimes,
    ) -> Result<String, IssueError> {
        let ca = self.verified_ca().map_err(IssueError::Unusable)?;
        Ok(ca.sign(&request(agent, times.validity()), signing_request)?)
    }

    /// Returns the state of the component `agent_ca`, and its reason.
    pub fn health(&self) -> (State, String) {
        if let Err(error) = self.verified_ca() {
            let reason = format!("no agent can join or renew its certificate here: {error}");
            return (State::Failed, reason);
        }
        if let Some(error) = self.ca.error() {
            return (
                State::Degraded,
                format!("the previous files stay in use: {error}"),
            );
        }

        let path = &self.files.certificate;
        let soon =
            SystemTime::now() + Duration::from_hours(24 * EXPIRY_WARNING_DAYS.unsigned_abs());
        if inspect(path).is_ok_and(|certificate| certificate.not_after < soon) {
            let reason = format!(
                "{} expires within {EXPIRY_WARNING_DAYS} days: replace the CA",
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

    /// Issues a sample certificate, and checks it as the members would.
    fn verify(&self, ca: &Ca) -> Result<(), AgentCaError> {
        let validity = Validity::days(SystemTime::now(), 1);
        let sample = SigningRequest::create()
            .and_then(|signing| ca.sign(&request("sample", validity), &signing.request_pem))?;

        verify_issued(&sample, &self.trusted_ca()?).map_err(|error| AgentCaError::Untrusted {
            ca_file: self.ca_file.clone(),
            certificate: self.files.certificate.clone(),
            error: Box::new(error),
        })
    }

    /// Returns the CA certificates that the members trust, in PEM.
    pub fn trusted_ca(&self) -> Result<String, CertsError> {
        ca_certificates(&self.ca_file)
    }

    /// Returns the join token for a secret. The token also lets a new host verify the aggregators.
    pub fn token(&self, secret: &str) -> Result<String, CertsError> {
        token_with_ca(secret, &self.ca_file)
    }
}

fn read(files: &KeyPairFiles, trust_domain: &str) -> Result<Ca, AgentCaError> {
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
