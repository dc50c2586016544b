//! Amazon Kinesis Data Streams receiver.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tiercel_http_client::{HttpOptions, OptionError};

use super::client::{AwsClient, AwsOptions};
use crate::DeliveryError;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// Sends alerts to Amazon Kinesis Data Streams, using the alert ID as the partition key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KinesisConfig {
    /// Data stream name.
    stream_name: String,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
struct DataStream {
    client: AwsClient,
    name: String,
}

impl ReceiverConfig for KinesisConfig {
    const KIND: &'static str = "kinesis";
    const EXAMPLE: &'static str = "stream_name: security-alerts\nregion: eu-central-1";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self.aws.client("kinesis", None, None, http)?;
        Ok(BatchReceiver::build(
            DataStream {
                client,
                name: self.stream_name,
            },
            context.mode,
        ))
    }
}

impl Service for DataStream {
    // https://docs.aws.amazon.com/kinesis/latest/APIReference/API_PutRecords.html. A record and its
    // key are limited to 1 MiB, which is also a shard's per-second write limit.
    const ITEMS_MAX: usize = 500;
    const BYTES_MAX: usize = 1_000_000;

    fn target(&self) -> String {
        self.name.clone()
    }

    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let records = items
                .iter()
                .map(|item| json!({"Data": STANDARD.encode(&item.json), "PartitionKey": item.id}));
            let body = json!({"StreamName": self.name, "Records": records.collect::<Vec<_>>()});
            let response = self
                .client
                .call("Kinesis_20131202.PutRecords", &body)
                .await?;

            // The response has one result per record. Failed records have an `ErrorCode`.
            let results = response["Records"]
                .as_array()
                .into_iter()
                .flatten()
                .enumerate();
            let failed = results.filter_map(|(index, result)| {
                let reason = format!(
                    "{}: {}",
                    result["ErrorCode"].as_str()?,
                    result["ErrorMessage"]
                );
                // Records fail only on throttling or internal errors, both of which are transient.
                Some(ItemError {
                    index,
                    reason,
                    retryable: true,
                })
            });
            Ok(failed.collect())
        })
    }
}
