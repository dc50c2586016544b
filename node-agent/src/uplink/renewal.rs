//! Renews the certificate of the agent, if an aggregator has issued it.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use tiercel_certs::SigningRequest;
use tiercel_proto::error::Chain;
use tiercel_proto::v1::RenewCertificateRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, TlsFiles};

/// A certificate is renewed six days before it expires, that is, one day after it was issued. So
/// the host can be off, or renewals can fail, for six days.
const RENEW_BEFORE: Duration = Duration::from_hours(6 * 24);

/// How often the expiration is checked. The interval is short because a host may be on only
/// briefly.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Pause after an attempt.
const RENEWAL_PAUSE: Duration = Duration::from_mins(10);

/// How long an aggregator may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces the certificate before it expires.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) credentials: Arc<OnceLock<Credentials>>,
    pub(super) files: TlsFiles,
    pub(super) aggregators: Vec<String>,
    pub(super) server_name: Option<String>,
}

impl Renewal {
    /// Renews the certificate whenever it is about to expire. Never returns.
    pub(super) async fn run(self) {
        loop {
            if let Some(credentials) = self.credentials.get()
                && credentials.are_renewable()
                && credentials.not_after() < SystemTime::now() + RENEW_BEFORE
            {
                self.renew(credentials).await;
                tokio::time::sleep(RENEWAL_PAUSE).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn renew(&self, credentials: &Credentials) {
        for address in &self.aggregators {
            match self.renew_at(credentials, address).await {
                Ok(()) => return tracing::info!("renewed certificate"),
                Err(error) => {
                    tracing::warn!(error = %Chain(&*error), address, "failed to renew certificate")
                }
            }
        }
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
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await??;
        request.save(&response.into_inner().certificate, &self.files)?;
        Ok(credentials.reload()?)
    }
}
