//! Posts a batch and, if indexer acknowledgment is enabled, waits until it is indexed:
//! <https://docs.splunk.com/Documentation/Splunk/latest/Data/AboutHECIDXAck>.

use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiercel_http_client::header::CONTENT_TYPE;
use tiercel_http_client::{HttpClient, RequestError, Url, read_text};
use tiercel_state::ArchiveAlert;

use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

/// How long to wait for the indexers to ack a batch before retrying it.
const ACK_TIMEOUT: Duration = Duration::from_secs(120);

const ACK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An HTTP Event Collector client.
#[derive(Debug)]
pub(super) struct SplunkArchive {
    pub(super) client: HttpClient,
    pub(super) event_url: Url,
    pub(super) ack_url: Url,
    pub(super) index: Option<String>,
}

impl Receiver for SplunkArchive {
    fn target(&self) -> String {
        self.client.target()
    }

    fn timeout(&self) -> Duration {
        self.client.timeout() + ACK_TIMEOUT
    }
}

impl Archive for SplunkArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let lines = alerts.iter().map(|alert| self.event_line(alert)).collect();
            let response = self.post(&self.event_url, lines).await?;

            if let Some(ack_id) = response["ackId"].as_u64() {
                self.wait_until_indexed(ack_id)
                    .await
                    .map_err(|error| DeliveryError::retryable(true, error))?;
            }
            Ok(Vec::new())
        })
    }
}

impl SplunkArchive {
    fn event_line(&self, archived: &ArchiveAlert) -> String {
        let event = archived.to_value();
        let seconds = (archived.alert.time.0 / 1_000_000) as f64 / 1_000.0;
        let mut line = json!({"time": seconds, "source": "tiercel", "sourcetype": "falcosidekick", "event": event});
        for (key, value) in [
            ("host", &*archived.alert.hostname),
            ("index", self.index.as_deref().unwrap_or_default()),
        ] {
            if !value.is_empty() {
                line[key] = value.into();
            }
        }
        format!("{line}\n")
    }

    /// Polls until Splunk has indexed the batch. The caller enforces [`Receiver::timeout`].
    async fn wait_until_indexed(&self, ack_id: u64) -> Result<(), RequestError> {
        loop {
            tokio::time::sleep(ACK_POLL_INTERVAL).await;
            let query = json!({"acks": [ack_id]}).to_string();
            let response = self.post(&self.ack_url, query).await?;
            if response["acks"][ack_id.to_string()] == true {
                return Ok(());
            }
        }
    }

    async fn post(&self, url: &Url, body: String) -> Result<Value, RequestError> {
        let request = self
            .client
            .post_to(url.clone())
            .header(CONTENT_TYPE, "application/json")
            .body(body);
        let response = read_text(self.client.send(request).await?).await?;
        Ok(serde_json::from_str(&response).unwrap_or_default())
    }
}
