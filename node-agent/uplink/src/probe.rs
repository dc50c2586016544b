//! Checks whether an aggregator is ready to accept this agent's alerts.

use std::time::Duration;

use tiercel_proto::error::WireError;
use tiercel_proto::v1::ProbeRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Probes the ingest port at `address`. Fails unless the aggregator accepts the certificate and is
/// up to date with the leader.
pub(super) async fn probe(
    credentials: &Credentials,
    address: &str,
    server_name: Option<&str>,
) -> anyhow::Result<()> {
    let channel = ClientTls::new(credentials)
        .connect(address, server_name)
        .await?;
    let mut client = IngestClient::new(channel);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.probe(ProbeRequest {})).await?;
    response.map_err(|status| WireError::from(&status))?;
    Ok(())
}
