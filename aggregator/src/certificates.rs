//! Renews the certificate of this node, and reports whether it can issue those of agents and use
//! that of the HTTP input.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tiercel_aggregator_config::Config;
use tiercel_api::AgentCa;
use tiercel_certs::{CERTIFICATE_DAYS, Ca, CertsError, KeyPairFiles, Names, Validity, renew_files};
use tiercel_health::State;
use tiercel_raft::Cluster;
use tiercel_tls::{Credentials, HandshakeError, HttpsFiles, Reloading, verify_issued};
use tokio_util::sync::CancellationToken;
use tracing::info;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The certificate is renewed this long before it expires: a month before it would become a warning.
const RENEW_BEFORE: Duration = Duration::from_hours(60 * 24);

/// Renews the certificate of this node with the key in `tls.ca_key_file`.
#[derive(Debug)]
pub(crate) struct OwnRenewal {
    ca: Reloading<Ca, CertsError>,
    files: KeyPairFiles,
}

impl OwnRenewal {
    /// Returns `None` if the node does not have the key of the CA.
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

    /// Returns why the key of the CA cannot be used.
    pub(crate) fn error(&self) -> Option<String> {
        self.ca.error().map(|error| error.to_string())
    }

    /// Renews the certificate of this node if it expires soon, or if it was issued by another CA
    /// than the one in `tls.ca_key_file`. `cluster` provides the current time.
    fn renew_if_due(&self, cluster: &Cluster, credentials: &Credentials) -> anyhow::Result<()> {
        if let Some(error) = self.error() {
            anyhow::bail!("failed to load `tls.ca_key_file`: {error}");
        }
        let ca = self.ca.get()?;

        let wall_time = cluster.wall_time().into();
        let current = std::fs::read_to_string(&self.files.certificate).unwrap_or_default();
        let is_of_other_ca =
            verify_issued(&current, ca.certificate_pem()) == Err(HandshakeError::UnknownAuthority);
        if !is_of_other_ca && wall_time + RENEW_BEFORE < credentials.not_after() {
            return Ok(());
        }

        // The new certificate is valid at least as early as the previous one, because both the
        // cluster's time and the wall time may be wrong.
        let mut validity =
            Validity::days_by_both(cluster.now().into(), wall_time, CERTIFICATE_DAYS);
        let previous = tiercel_certs::inspect(&self.files.certificate)?;
        validity.not_before = validity.not_before.min(previous.not_before);
        renew_files(&ca, &self.files, Names::default(), validity)
            .context("failed to renew the certificate of this node")?;
        credentials.reload()?;
        info!(identity = %credentials.identity(), "renewed the certificate of this node");
        Ok(())
    }
}

/// Keeps the components `renewal`, `agent_ca` and `http_input` up to date until `stop` is cancelled.
/// Must be called inside a tokio runtime.
pub(crate) fn start(
    cluster: Cluster,
    credentials: Credentials,
    renewal: Option<OwnRenewal>,
    agent_ca: Option<Arc<AgentCa>>,
    http_input_tls: Option<Arc<HttpsFiles>>,
    stop: CancellationToken,
) {
    let round = Arc::new(move || {
        let components = cluster.components();
        match renewal
            .as_ref()
            .map(|it| it.renew_if_due(&cluster, &credentials))
        {
            Some(Ok(())) => components.set("renewal", State::Ok, ""),
            Some(Err(error)) => components.set("renewal", State::Failed, &format!("{error:#}")),
            None => {}
        }

        if let Some((state, reason)) = agent_ca.as_deref().map(AgentCa::health) {
            components.set("agent_ca", state, &reason);
        }

        match http_input_tls.as_deref().map(HttpsFiles::error) {
            Some(None) => components.set("http_input", State::Ok, ""),
            Some(Some(error)) => {
                let reason = format!("failed to load `http_input.tls`: {error}");
                components.set("http_input", State::Degraded, &reason);
            }
            None => {}
        }
    });

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let round = round.clone();
            drop(tokio::task::spawn_blocking(move || round()).await);
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }));
}
