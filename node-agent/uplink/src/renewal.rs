//! Renews the certificate of the agent, if an aggregator has issued it, and reports its health.
//!
//! Aggregators also renew a certificate that has expired within their grace period, so a host can be
//! switched off for months. With each certificate they send their CA certificates, so a new CA
//! reaches the agents within a day.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use parking_lot::Mutex;
use tiercel_certs::{SigningRequest, replace_ca_file};
use tiercel_health::State;
use tiercel_proto::error::{Chain, WireError};
use tiercel_proto::v1::RenewCertificateRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles, verify_issued};

use super::config::UplinkConfig;
use super::members::KnownMembers;

const DAY: Duration = Duration::from_hours(24);

/// A certificate is renewed six days before it expires, that is, one day after it was issued.
const RENEW_BEFORE: Duration = DAY.saturating_mul(6);

/// Failed renewals cause a warning once the certificate expires within this time, that is, after
/// renewals have failed for one day.
const WARN_BEFORE: Duration = DAY.saturating_mul(5);

/// A certificate that an operator has to renew is a warning from this time before the expiration.
const WARN_BEFORE_MANUAL: Duration = DAY.saturating_mul(30);

/// How often the expiration is checked. The interval is short because a host may be on only
/// briefly.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after an attempt doubles from the first to the second of these times. Alerts wait while
/// the certificate is expired, so the pause is short then.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_mins(10);
const PAUSE_MAX_IF_EXPIRED: Duration = Duration::from_secs(30);

/// How long an aggregator may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const JOIN_HINT: &str = "`tiercel-agent join` with a new token gets another one";

/// The certificate of the agent, and the result of its last renewal. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Certificate {
    /// Empty until the agent has joined.
    pub(super) credentials: Arc<OnceLock<Credentials>>,
    /// The files that an operator has to provide, if the agent cannot join by itself.
    required_files: Option<TlsFiles>,
    renewal_error: Arc<Mutex<Option<String>>>,
}

impl Certificate {
    pub(super) fn new(credentials: Arc<OnceLock<Credentials>>, config: &UplinkConfig) -> Self {
        Self {
            credentials,
            required_files: config.join.is_none().then(|| config.tls.clone()),
            renewal_error: Arc::default(),
        }
    }

    /// Returns the state of the component `certificate`, and its reason.
    pub(super) fn health(&self) -> (State, String) {
        let Some(credentials) = self.credentials.get() else {
            return self.health_without_credentials();
        };
        let renewal_error = self.renewal_error.lock();

        let left = time_left(credentials);
        let expiry = match left.as_secs() / 3_600 {
            _ if left.is_zero() => "it has expired".to_owned(),
            hours @ ..48 => format!("it expires in {hours} hours"),
            hours => format!("it expires in {} days", hours / 24),
        };

        match (credentials.verify(None), &*renewal_error) {
            (Err(_), Some(error)) if left.is_zero() => (
                State::Failed,
                format!("{expiry}, and was not renewed: {error}; {JOIN_HINT}"),
            ),
            (Err(_), None) if left.is_zero() && credentials.are_renewable() => {
                (State::Degraded, format!("{expiry}, and is being renewed"))
            }
            (Err(error), _) => (State::Failed, error.to_string()),
            (Ok(()), Some(error)) if left < WARN_BEFORE => (
                State::Degraded,
                format!("{expiry}, and was not renewed: {error}"),
            ),
            (Ok(()), _) if !credentials.are_renewable() && left < WARN_BEFORE_MANUAL => (
                State::Degraded,
                format!("{expiry}; renew it with `tiercel-certs renew`"),
            ),
            (Ok(()), _) => (State::Ok, "valid".to_owned()),
        }
    }

    fn health_without_credentials(&self) -> (State, String) {
        let files = self.required_files.clone();
        match files.map(|files| Credentials::load(files, Role::Agent)) {
            Some(Err(error)) => (State::Failed, error.to_string()),
            Some(Ok(_)) | None => {
                let reason = "the agent has not joined yet; alerts wait in the spool";
                (State::Degraded, reason.to_owned())
            }
        }
    }

    fn set_renewal_error(&self, error: Option<String>) {
        *self.renewal_error.lock() = error;
    }
}

fn time_left(credentials: &Credentials) -> Duration {
    let left = credentials.not_after().duration_since(SystemTime::now());
    left.unwrap_or_default()
}

/// Replaces the certificate before it expires.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) certificate: Certificate,
    pub(super) files: TlsFiles,
    pub(super) aggregators: Vec<String>,
    pub(super) members: KnownMembers,
    pub(super) server_name: Option<String>,
}

impl Renewal {
    /// Renews the certificate whenever it is about to expire. Never returns.
    pub(super) async fn run(self) {
        let mut attempted_at = Instant::now();
        let mut pause = Duration::ZERO;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(credentials) = self.certificate.credentials.get() else {
                continue;
            };

            // Somebody may have replaced the files while the connection stays open. If they are
            // invalid, the next connection logs that.
            drop(credentials.refresh());

            let left = time_left(credentials);
            if !credentials.are_renewable() || left >= RENEW_BEFORE {
                self.certificate.set_renewal_error(None);
                pause = Duration::ZERO;
                continue;
            }

            if left.is_zero() {
                pause = pause.min(PAUSE_MAX_IF_EXPIRED);
            }
            if attempted_at.elapsed() >= pause {
                let error = self.renew(credentials).await.err();
                self.certificate.set_renewal_error(error);
                attempted_at = Instant::now();
                pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            }
        }
    }

    /// Asks one aggregator after the other. The error is that of the first one.
    async fn renew(&self, credentials: &Credentials) -> Result<(), String> {
        let mut first_error = None;
        for address in self.members.with(&self.aggregators) {
            let Err(error) = self.renew_at(credentials, &address).await else {
                tracing::info!(address, "renewed certificate");
                return Ok(());
            };
            tracing::warn!(error = %Chain(&*error), address, "failed to renew certificate");
            first_error.get_or_insert_with(|| Chain(&*error).to_string());
        }
        Err(first_error.unwrap_or_default())
    }

    async fn renew_at(&self, credentials: &Credentials, address: &str) -> anyhow::Result<()> {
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

        // The old files stay unless the new ones work.
        verify_issued(&renewed.certificate, &renewed.ca)
            .context("the new certificate is invalid")?;

        // In Kubernetes, the file is read-only, and the kubelet updates it.
        if let Err(error) = replace_ca_file(&self.files.ca, &renewed.ca) {
            tracing::warn!(%error, "failed to store the CA certificates of the cluster");
            let known = std::fs::read_to_string(&self.files.ca)?;
            verify_issued(&renewed.certificate, &known).map_err(|_| error)?;
        }

        request.save(&renewed.certificate, &self.files)?;
        Ok(credentials.reload()?)
    }
}
