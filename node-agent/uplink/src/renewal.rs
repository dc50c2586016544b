//! Reports the health of the agent's certificate, and renews the certificate if an aggregator
//! issued it.
//!
//! Aggregators also renew expired certificates within a grace period, so a host can be powered off
//! for months. Certificates are renewed daily and each renewal includes the current CA
//! certificates, so a new CA reaches the agents within a day.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use parking_lot::Mutex;
use tiercel_agent_host::ticker;
use tiercel_alert::split_cluster;
use tiercel_certs::{SigningRequest, replace_ca_file};
use tiercel_health::State;
use tiercel_proto::error::{Chain, WireError};
use tiercel_proto::v1::RenewCertificateRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles, is_same_host, verify_issued};

use super::config::UplinkConfig;
use super::enrollment::SavedToken;
use super::members::KnownMembers;

const DAY: Duration = Duration::from_hours(24);

/// Renew six days before expiry, which is one day after issuance.
const RENEW_BEFORE: Duration = DAY.saturating_mul(6);

/// Warn about failed renewals this long before expiry, by which point they have been failing for a
/// day.
const WARN_BEFORE: Duration = DAY.saturating_mul(5);

/// Warn this long before a manually renewed certificate expires.
const WARN_BEFORE_MANUAL: Duration = DAY.saturating_mul(30);

/// How often to check for expiry. This is short because a host may only be up briefly.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Exponential backoff between renewal attempts. The cap is lower once the certificate has expired,
/// because alerts are held up until it is renewed.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_mins(10);
const EXPIRED_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// How long an aggregator may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const JOIN_HINT: &str = "run `tiercel-agent join` with a new token to get a new certificate";

/// The agent's certificate and the result of its last renewal. Clones share the same state.
#[derive(Debug, Clone)]
pub(super) struct Certificate {
    /// Empty until the agent has joined.
    pub(super) credentials: Arc<OnceLock<Credentials>>,
    /// The files that an operator must provide, if the agent can't join automatically.
    required_files: Option<TlsFiles>,
    node_name: String,
    renewal_error: Arc<Mutex<Option<String>>>,
}

impl Certificate {
    pub(super) fn new(credentials: Arc<OnceLock<Credentials>>, config: &UplinkConfig) -> Self {
        let has_token = config.join.is_some() || SavedToken::path(&config.tls).exists();
        Self {
            credentials,
            required_files: (!has_token).then(|| config.tls.clone()),
            node_name: config.node_name.clone(),
            renewal_error: Arc::default(),
        }
    }

    /// Returns the certificate's health state and the reason for it, or `None` if the agent hasn't
    /// joined yet.
    pub(super) fn health(&self) -> Option<(State, String)> {
        let Some(credentials) = self.credentials.get() else {
            let error = Credentials::load(self.required_files.clone()?, Role::Agent).err()?;
            return Some((State::Failed, error.to_string()));
        };
        let renewal_error = self.renewal_error.lock();

        let remaining = time_left(credentials);
        let expiry = match remaining.as_secs() / 3_600 {
            _ if remaining.is_zero() => "certificate has expired".to_owned(),
            1 => "certificate expires in 1 hour".to_owned(),
            hours @ ..48 => format!("certificate expires in {hours} hours"),
            hours => format!("certificate expires in {} days", hours / 24),
        };

        let health = match (credentials.verify(None), &*renewal_error) {
            (Err(_), Some(error)) if remaining.is_zero() => (
                State::Failed,
                format!("{expiry} and could not be renewed: {error}; {JOIN_HINT}"),
            ),
            (Err(_), None) if remaining.is_zero() && credentials.is_renewable() => {
                (State::Degraded, format!("{expiry} and is being renewed"))
            }
            (Err(error), _) => (State::Failed, error.to_string()),
            (Ok(()), Some(error)) if remaining < WARN_BEFORE => (
                State::Degraded,
                format!("{expiry} and could not be renewed: {error}"),
            ),
            (Ok(()), _) if !credentials.is_renewable() && remaining < WARN_BEFORE_MANUAL => (
                State::Degraded,
                format!("{expiry}; renew it with `tiercel-certs renew`"),
            ),
            (Ok(()), _) => (State::Ok, "valid".to_owned()),
        };
        Some(health)
    }

    pub(super) fn name_mismatch(&self) -> Option<String> {
        name_mismatch(self.credentials.get()?, &self.node_name)
    }

    fn set_renewal_error(&self, error: Option<String>) {
        *self.renewal_error.lock() = error;
    }
}

/// Describes the problem if the certificate doesn't belong to the node named `node_name`. An
/// operator who issues a certificate by hand may choose any name within the Kubernetes cluster.
pub fn name_mismatch(credentials: &Credentials, node_name: &str) -> Option<String> {
    let identity = credentials.identity();
    let name = identity.name();
    if split_cluster(name).1 != split_cluster(node_name).1 {
        return Some(format!(
            "certificate is for {name}, which does not match `node.cluster`"
        ));
    }

    (credentials.is_renewable() && !is_same_host(name, node_name)).then(|| {
        format!(
            "this host is named {node_name}, but its alerts are reported as {name} because it was \
             cloned or renamed; {JOIN_HINT}"
        )
    })
}

fn time_left(credentials: &Credentials) -> Duration {
    let remaining = credentials.not_after().duration_since(SystemTime::now());
    remaining.unwrap_or_default()
}

/// Replaces the certificate before it expires.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) certificate: Certificate,
    pub(super) tls_files: TlsFiles,
    pub(super) aggregators: Vec<String>,
    pub(super) members: KnownMembers,
    pub(super) server_name: Option<String>,
}

impl Renewal {
    /// Renews a renewable certificate whenever it has less than [`RENEW_BEFORE`] left. Never
    /// returns.
    pub(super) async fn run(self) {
        let mut attempted_at = Instant::now();
        let mut backoff = Duration::ZERO;
        let checks = ticker::every(CHECK_INTERVAL);
        loop {
            checks.notified().await;
            let Some(credentials) = self.certificate.credentials.get() else {
                continue;
            };

            // The files may be replaced while a connection is open. If they are invalid, the next
            // connection attempt logs the error.
            drop(credentials.refresh());

            let remaining = time_left(credentials);
            if !credentials.is_renewable() || remaining >= RENEW_BEFORE {
                self.certificate.set_renewal_error(None);
                backoff = Duration::ZERO;
                continue;
            }

            if remaining.is_zero() {
                backoff = backoff.min(EXPIRED_BACKOFF_MAX);
            }
            if attempted_at.elapsed() >= backoff {
                let error = self.renew(credentials).await.err();
                self.certificate.set_renewal_error(error);
                attempted_at = Instant::now();
                backoff = (backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
            }
        }
    }

    /// Tries each aggregator in turn. If they all fail, returns the first error.
    async fn renew(&self, credentials: &Credentials) -> Result<(), String> {
        let mut first_error = None;
        for address in self.members.merged_with(&self.aggregators) {
            let Err(error) = self.renew_via(credentials, &address).await else {
                tracing::info!(address, "renewed certificate");
                return Ok(());
            };
            tracing::warn!(error = %Chain(&*error), address, "failed to renew certificate");
            first_error.get_or_insert_with(|| Chain(&*error).to_string());
        }
        Err(first_error.unwrap_or_default())
    }

    async fn renew_via(&self, credentials: &Credentials, address: &str) -> anyhow::Result<()> {
        let request = SigningRequest::create()?;
        let channel = ClientTls::new(credentials)
            .connect(address, self.server_name.as_deref())
            .await?;
        let mut client = IngestClient::new(channel);
        let response = client.renew_certificate(RenewCertificateRequest {
            signing_request: request.request_pem.clone(),
        });
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await?;
        let renewed = response
            .map_err(|status| WireError::from(&status))?
            .into_inner();

        // Keep the old files unless the new certificate verifies.
        verify_issued(&renewed.certificate, &renewed.ca)
            .context("the new certificate is invalid")?;

        // Failing to save the CA certificates is harmless if the existing ones verify the new
        // certificate. In Kubernetes, the CA file is read-only, and the kubelet updates it.
        if let Err(error) = replace_ca_file(&self.tls_files.ca, &renewed.ca) {
            tracing::warn!(%error, "failed to save cluster CA certificates");
            let existing_ca = std::fs::read_to_string(&self.tls_files.ca)?;
            verify_issued(&renewed.certificate, &existing_ca).map_err(|_| error)?;
        }

        request.save(&renewed.certificate, &self.tls_files)?;
        Ok(credentials.reload()?)
    }
}
