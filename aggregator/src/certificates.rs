//! Renews this member's certificate, and reports the health of the agent CA and the HTTP input
//! certificate.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tiercel_aggregator_config::Config;
use tiercel_api::AgentCa;
use tiercel_certs::{CERTIFICATE_DAYS, Ca, CertsError, KeyPairFiles, Names, Validity, renew_files};
use tiercel_health::{Check, State};
use tiercel_raft::Cluster;
use tiercel_tls::{Credentials, HandshakeError, HttpsFiles, Reloading, verify_issued};
use tokio_util::sync::CancellationToken;
use tracing::info;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long before expiry to renew the certificate. This is a month before the expiry warning would
/// appear.
const RENEW_BEFORE: Duration = Duration::from_hours(60 * 24);

/// Renews this member's certificate with the key in `tls.ca_key_file`.
#[derive(Debug)]
pub(crate) struct CertificateRenewer {
    ca: Reloading<Ca, CertsError>,
    files: KeyPairFiles,
}

impl CertificateRenewer {
    /// Returns `None` if this member doesn't have the CA key.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        let ca = KeyPairFiles {
            certificate: config.tls.ca.clone(),
            key: config.ca_key_file.clone()?,
        };
        let paths = vec![ca.certificate.clone(), ca.key.clone()];

        Some(Self {
            ca: Reloading::new(paths, move || Ca::read(&ca)),
            files: KeyPairFiles {
                certificate: config.tls.certificate.clone(),
                key: config.tls.key.clone(),
            },
        })
    }

    /// Returns the error from loading the CA key, if any.
    pub(crate) fn error(&self) -> Option<String> {
        self.ca.error().map(|error| error.to_string())
    }

    /// Renews the certificate if it expires soon, lacks this member's address or wasn't issued by
    /// the CA in `tls.ca_key_file`.
    fn renew_if_due(&self, cluster: &Cluster, credentials: &Credentials) -> anyhow::Result<()> {
        if let Some(error) = self.error() {
            anyhow::bail!("failed to load `tls.ca_key_file`: {error}");
        }
        let ca = self.ca.get()?;

        let wall_time = cluster.wall_time().into();
        let current = std::fs::read_to_string(&self.files.certificate).unwrap_or_default();
        let has_other_issuer =
            verify_issued(&current, ca.certificate_pem()) == Err(HandshakeError::UnknownAuthority);
        let expires_soon = wall_time + RENEW_BEFORE >= credentials.not_after();

        let previous = tiercel_certs::inspect(&self.files.certificate)?;
        let mut missing = Names::default();
        for host in cluster.advertised_hosts() {
            match host.parse() {
                Ok(ip) if !previous.addresses.contains(&ip) => missing.addresses.push(ip),
                Err(_) if !previous.dns_names.contains(&host) => missing.dns_names.push(host),
                Ok(_) | Err(_) => {}
            }
        }

        if !has_other_issuer && !expires_soon && missing == Names::default() {
            return Ok(());
        }

        // Never move `not_before` forward. If cluster time and the wall clock were both ahead, the
        // new certificate wouldn't be valid yet.
        let mut validity =
            Validity::days_on_both_clocks(cluster.now().into(), wall_time, CERTIFICATE_DAYS);
        validity.not_before = validity.not_before.min(previous.not_before);
        renew_files(&ca, &self.files, missing, validity)
            .context("failed to renew this member's certificate")?;
        credentials.reload()?;
        info!(identity = %credentials.identity(), "renewed this member's certificate");
        Ok(())
    }
}

/// Periodically renews the certificate if it is due, and updates the `renewal`, `agent_ca` and
/// `http_input` health checks. Runs until `stop` is canceled. Must be called inside a tokio
/// runtime.
pub(crate) fn start(
    cluster: Cluster,
    credentials: Credentials,
    renewer: Option<CertificateRenewer>,
    agent_ca: Option<Arc<AgentCa>>,
    http_input_tls: Option<Arc<HttpsFiles>>,
    stop: CancellationToken,
) {
    let check = Arc::new(move || {
        let components = cluster.components();
        match renewer
            .as_ref()
            .map(|renewer| renewer.renew_if_due(&cluster, &credentials))
        {
            Some(Ok(())) => components.set(Check::Renewal, State::Ok, ""),
            Some(Err(error)) => {
                components.set(Check::Renewal, State::Failed, &format!("{error:#}"))
            }
            None => {}
        }

        if let Some((state, reason)) = agent_ca.as_deref().map(AgentCa::health) {
            components.set(Check::AgentCa, state, &reason);
        }

        if let Some(error) = http_input_tls.as_deref().map(HttpsFiles::error) {
            let problem = error.map(|error| format!("failed to load `http_input_tls`: {error}"));
            components.report_problem(Check::HttpInput, problem);
        }
    });

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let check = check.clone();
            drop(tokio::task::spawn_blocking(move || check()).await);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }));
}
