//! Amazon SQS receiver.

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tiercel_http_client::{HttpOptions, OptionError, Url};

use super::client::{AwsClient, AwsOptions};
use crate::DeliveryError;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// FIFO queues and topics use a single message group to preserve ordering.
pub(super) const MESSAGE_GROUP: &str = "tiercel";

/// Sends alerts to Amazon SQS. FIFO queues use the alert ID as the deduplication ID.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SqsConfig {
    /// Queue URL.
    queue_url: String,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
struct Queue {
    client: AwsClient,
    url: String,
}

impl ReceiverConfig for SqsConfig {
    const KIND: &'static str = "sqs";
    const EXAMPLE: &'static str =
        "queue_url: https://sqs.eu-central-1.amazonaws.com/123456789012/alerts.fifo";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(
        self,
        mut http: HttpOptions,
        context: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError> {
        let url = self
            .queue_url
            .parse::<Url>()
            .ok()
            .filter(Url::has_host)
            .ok_or_else(|| OptionError {
                key: "queue_url",
                reason: "expected https://sqs.REGION.amazonaws.com/ACCOUNT/QUEUE".to_owned(),
            })?;

        // The queue URL provides the default region and endpoint.
        let region = url
            .host_str()
            .and_then(|host| host.strip_prefix("sqs.")?.split('.').next());
        if http.url.is_none() && http.url_file.is_none() {
            http.url = Some(url.origin().ascii_serialization());
        }

        let bucket = None;
        let client = self.aws.client("sqs", region, bucket, http)?;
        Ok(BatchReceiver::build(
            Queue {
                client,
                url: self.queue_url,
            },
            context.mode,
        ))
    }
}

impl Service for Queue {
    // https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessageBatch.html.
    // SQS-compatible services still enforce the old 256 KiB limit.
    const ITEMS_MAX: usize = 10;
    const BYTES_MAX: usize = 262_144;

    fn target(&self) -> String {
        self.url.clone()
    }

    /// Sends the items in one request and returns the failures. `SenderFault` marks a failure as
    /// permanent.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            // FIFO queues require a message group and deduplicate messages by ID.
            let is_fifo = self.url.ends_with(".fifo");
            let entries = items.iter().enumerate().map(|(index, item)| {
                let mut entry =
                    json!({"Id": index.to_string(), "MessageBody": escape_noncharacters(&item.json)});
                if is_fifo {
                    entry["MessageGroupId"] = MESSAGE_GROUP.into();
                    entry["MessageDeduplicationId"] = item.id.as_str().into();
                }
                entry
            });

            let body = json!({"QueueUrl": self.url, "Entries": entries.collect::<Vec<_>>()});
            let response = self
                .client
                .call("AmazonSQS.SendMessageBatch", &body)
                .await?;

            let failed = response["Failed"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|entry| {
                    let index = entry["Id"].as_str()?.parse().ok()?;
                    let reason = format!("{}: {}", entry["Code"], entry["Message"]);
                    Some(ItemError {
                        index,
                        reason,
                        retryable: entry["SenderFault"] != true,
                    })
                });
            Ok(failed.collect())
        })
    }
}

/// Escapes the two characters that are valid in JSON but not in SQS or SNS messages.
pub(super) fn escape_noncharacters(json: &str) -> String {
    json.replace('\u{fffe}', "\\ufffe")
        .replace('\u{ffff}', "\\uffff")
}
