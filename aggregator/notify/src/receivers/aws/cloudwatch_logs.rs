//! Amazon CloudWatch Logs receiver.

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_http_client::{HttpOptions, OptionError};

use super::client::{AwsClient, AwsOptions};
use crate::DeliveryError;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service};

/// The per-event overhead that counts toward the batch size limit.
const EVENT_OVERHEAD_BYTES: usize = 26;

/// Stores alerts in Amazon CloudWatch Logs.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CloudWatchLogsConfig {
    /// Name of an existing log group.
    log_group: String,
    /// Name of the log stream, which is created if it doesn't exist. Defaults to `tiercel`.
    #[serde(default = "default_stream")]
    log_stream: String,
    #[serde(flatten)]
    aws: AwsOptions,
}

fn default_stream() -> String {
    "tiercel".to_owned()
}

#[derive(Debug)]
struct LogStream {
    client: AwsClient,
    group: String,
    stream: String,
}

impl ReceiverConfig for CloudWatchLogsConfig {
    const KIND: &'static str = "cloudwatch_logs";
    const EXAMPLE: &'static str = "log_group: /security/tiercel\nregion: eu-central-1";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self.aws.client("logs", None, None, http)?;
        let stream = LogStream {
            client,
            group: self.log_group,
            stream: self.log_stream,
        };
        Ok(BatchReceiver::build(stream, context.mode))
    }
}

impl LogStream {
    async fn put(&self, items: &[Item]) -> Result<Value, DeliveryError> {
        let events: Vec<_> = items
            .iter()
            .map(|item| json!({"timestamp": item.at.0, "message": item.json}))
            .collect();
        let body =
            json!({"logGroupName": self.group, "logStreamName": self.stream, "logEvents": events});
        self.client.call("Logs_20140328.PutLogEvents", &body).await
    }
}

impl Service for LogStream {
    // https://docs.aws.amazon.com/AmazonCloudWatchLogs/latest/APIReference/API_PutLogEvents.html
    const ITEMS_MAX: usize = 10_000;
    const BYTES_MAX: usize = 1_048_576 - Self::ITEMS_MAX * EVENT_OVERHEAD_BYTES;
    const SPAN_MS_MAX: u64 = 24 * 60 * 60 * 1000;

    fn target(&self) -> String {
        format!("{} {}", self.group, self.stream)
    }

    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let response = match self.put(items).await {
                // Create the log stream on first use.
                Err(error) if error.to_string().contains("ResourceNotFoundException") => {
                    let body = json!({"logGroupName": self.group, "logStreamName": self.stream});
                    self.client
                        .call("Logs_20140328.CreateLogStream", &body)
                        .await?;
                    self.put(items).await?
                }
                response => response?,
            };
            Ok(rejected_events(&response, items.len()))
        })
    }
}

/// Extracts the rejected events from a `PutLogEvents` response. Events are chronological, so any
/// that are too old are at the start, and any that are too new are at the end.
fn rejected_events(response: &Value, count: usize) -> Vec<ItemError> {
    let info = &response["rejectedLogEventsInfo"];
    let index = |key: &str| usize::try_from(info[key].as_u64()?).ok();
    let old_end = index("tooOldLogEventEndIndex")
        .max(index("expiredLogEventEndIndex"))
        .unwrap_or(0);
    let new_start = index("tooNewLogEventStartIndex").unwrap_or(count);

    let too_old = (0..old_end).map(|index| {
        (
            index,
            "older than 14 days or the log group's retention period",
        )
    });
    let too_new = (new_start..count).map(|index| (index, "more than two hours in the future"));
    too_old
        .chain(too_new)
        .map(|(index, reason)| ItemError {
            index,
            reason: reason.to_owned(),
            retryable: false,
        })
        .collect()
}
