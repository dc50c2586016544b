//! Checks whether an aggregator is ready to accept this agent's alerts.

use std::time::Duration;

use tiercel_proto::error::{Chain, WireError};
use tiercel_proto::v1::ProbeRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials};

use super::join::CERTIFICATE_REJECTED;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an aggregator can't accept this agent's alerts.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The agent must rejoin.
    #[error("{0}")]
    CertificateRejected(String),
    /// The aggregator is unreachable, or can't reach the leader.
    #[error("{0}")]
    Unavailable(String),
}

/// Probes the ingest port at `address`.
///
/// # Errors
///
/// Fails unless the aggregator accepts the certificate and is up to date with the leader.
pub async fn probe(
    credentials: &Credentials,
    address: &str,
    server_name: Option<&str>,
) -> Result<(), ProbeError> {
    let channel = ClientTls::new(credentials)
        .connect(address, server_name)
        .await
        .map_err(|error| ProbeError::Unavailable(Chain(&error).to_string()))?;

    let mut client = IngestClient::new(channel);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.probe(ProbeRequest {}))
        .await
        .map_err(|_| {
            ProbeError::Unavailable(format!(
                "{address} did not respond within {RESPONSE_TIMEOUT:?}"
            ))
        })?;

    response.map(drop).map_err(|status| {
        let reason = format!("{address}: {}", WireError::from(&status));
        if status.code() == CERTIFICATE_REJECTED {
            ProbeError::CertificateRejected(reason)
        } else {
            ProbeError::Unavailable(reason)
        }
    })
}
