//! AWS Lambda receiver.

use std::num::NonZeroUsize;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, Method, OptionError, read_text};

use super::client::{AwsClient, AwsOptions, region_from_arn};
use crate::message::percent_encode;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{
    BatchReceiver, Item, ItemError, Service, join_documents, request_size,
};
use crate::{Batching, DeliveryError};

/// Invokes an AWS Lambda function synchronously. The function receives an array of alerts or, if
/// `mode` is `notify`, a single notification. Failed invocations are retried.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LambdaConfig {
    /// Function name or ARN.
    function_name: String,
    /// Maximum number of alerts per invocation, up to 1000. If set to 1, the function receives a
    /// single alert instead of an array. Default: 1000.
    batch_size: Option<NonZeroUsize>,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
struct Function {
    client: AwsClient,
    name: String,
    batch_size: usize,
}

impl ReceiverConfig for LambdaConfig {
    const KIND: &'static str = "lambda";
    const EXAMPLE: &'static str =
        "function_name: arn:aws:lambda:eu-central-1:123456789012:function:alerts\ntimeout: 30s";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self
            .aws
            .client("lambda", region_from_arn(&self.function_name), None, http)?;
        let batch_size = match (context.mode, self.batch_size) {
            (Mode::Archive, size) => request_size(size, Batching::default().alerts_max)?,
            (Mode::Notify, None) => 1,
            (Mode::Notify, Some(_)) => {
                return Err(OptionError {
                    key: "batch_size",
                    reason: "requires `mode: archive`".to_owned(),
                });
            }
        };
        let function = Function {
            client,
            name: self.function_name,
            batch_size,
        };
        Ok(BatchReceiver::build(function, context.mode))
    }
}

impl Service for Function {
    // The payload limit is 6 MB
    // (https://docs.aws.amazon.com/lambda/latest/dg/gettingstarted-limits.html). Leave room for the
    // commas between alerts and the UUID that is added to each alert.
    const BYTES_MAX: usize = 5_000_000;

    fn target(&self) -> String {
        self.name.clone()
    }

    fn items_max(&self) -> usize {
        self.batch_size
    }

    /// Invokes the function once for the whole batch, so there are no per-item errors.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let path = format!(
                "/2015-03-31/functions/{}/invocations",
                percent_encode(&self.name)
            );
            let headers = [
                ("content-type", "application/json"),
                ("x-amz-invocation-type", "RequestResponse"),
            ];
            let alerts: Vec<_> = items.iter().map(Item::json_with_uuid).collect();

            let event = join_documents(&alerts, self.batch_size);
            let response = self
                .client
                .send(Method::POST, &path, &headers, event.into_bytes())
                .await?;

            // Lambda returns 200 even if the function failed.
            if response.headers().contains_key("x-amz-function-error") {
                let reason = read_text(response).await.unwrap_or_default();
                let may_have_arrived = true;
                return Err(DeliveryError::retryable(
                    may_have_arrived,
                    anyhow::anyhow!("function {} failed: {reason}", self.name),
                ));
            }
            Ok(Vec::new())
        })
    }
}
