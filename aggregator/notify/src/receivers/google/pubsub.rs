//! Google Cloud Pub/Sub receiver.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tiercel_http_client::{HttpOptions, OptionError};

use super::client::{GoogleClient, GoogleOptions};
use crate::DeliveryError;
use crate::message::percent_encode;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// Publishes alerts to Google Cloud Pub/Sub. The `id` attribute holds the alert ID.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PubSubConfig {
    /// ID of the project that owns the topic.
    project_id: String,
    /// Topic name.
    topic: String,
    #[serde(flatten)]
    google: GoogleOptions,
}

#[derive(Debug)]
struct Topic {
    client: GoogleClient,
    name: String,
}

impl ReceiverConfig for PubSubConfig {
    const KIND: &'static str = "gcp_pubsub";
    const EXAMPLE: &'static str = "project_id: my-project\ntopic: security-alerts";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self.google.client("https://pubsub.googleapis.com", http)?;
        let name = format!(
            "projects/{}/topics/{}",
            percent_encode(&self.project_id),
            percent_encode(&self.topic)
        );
        Ok(BatchReceiver::build(Topic { client, name }, context.mode))
    }
}

impl Service for Topic {
    // Requests are limited to 10 MB after base64 encoding
    // (https://cloud.google.com/pubsub/quotas#resource_limits).
    const ITEMS_MAX: usize = 1_000;
    const BYTES_MAX: usize = 7_000_000;

    fn target(&self) -> String {
        self.name.clone()
    }

    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let message = |item: &Item| json!({"data": STANDARD.encode(&item.json), "attributes": {"id": item.id}});
            let messages: Vec<_> = items.iter().map(message).collect();
            let path = format!("/v1/{}:publish", self.name);
            self.client
                .post(
                    &path,
                    "application/json",
                    json!({"messages": messages}).to_string(),
                )
                .await?;
            Ok(Vec::new())
        })
    }
}
