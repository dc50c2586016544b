//! Amazon Security Lake receiver, which acts as a custom source
//! (https://docs.aws.amazon.com/security-lake/latest/userguide/custom-sources.html).

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_config::TimeSpan;
use tiercel_http_client::{HttpOptions, OptionError};
use tiercel_state::UnixMillis;

use super::client::AwsOptions;
use super::ocsf;
use super::s3::Bucket;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, Item, ItemError, Service, object_batching};
use crate::{Batching, DeliveryError};

/// The minimum write interval that AWS recommends.
const INTERVAL_DEFAULT: Duration = Duration::from_mins(5);

/// Stores alerts in Amazon Security Lake as Parquet files. First, create a custom source with the
/// OCSF event class Detection Finding (2004). The source's page in the AWS console shows the
/// bucket, prefix, role and external ID to configure here.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SecurityLakeConfig {
    /// Bucket name.
    bucket: String,
    /// Object key prefix, such as `ext/tiercel`. The region, account and day are appended to it.
    prefix: String,
    /// ID of the AWS account that the alerts belong to, or `external`.
    account_id: String,
    /// Maximum number of alerts per object. Very large alerts result in smaller batches. Default:
    /// 10000.
    batch_size: Option<NonZeroUsize>,
    /// Maximum time an alert waits before a partial batch is written. Default: 5m.
    batch_interval: Option<TimeSpan>,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
struct CustomSource {
    bucket: Bucket,
    /// The part of the object key before the day: the configured prefix, the region and the
    /// account.
    key_prefix: String,
    batching: Batching,
}

impl ReceiverConfig for SecurityLakeConfig {
    const KIND: &'static str = "security_lake";
    const EXAMPLE: &'static str = "bucket: aws-security-data-lake-eu-central-1-example\nprefix: ext/tiercel\naccount_id: \"123456789012\"\nregion: eu-central-1";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = HttpOptions;

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let bucket = Bucket::new(&self.bucket, None, self.aws, http)?;
        let prefix = self.prefix.trim_matches('/');
        let key_prefix = format!(
            "{prefix}/region={}/accountId={}",
            bucket.client.region(),
            self.account_id
        );
        let batching = object_batching(
            self.batch_size,
            self.batch_interval,
            INTERVAL_DEFAULT,
            context.mode,
        )?;
        Ok(BatchReceiver::build(
            CustomSource {
                bucket,
                key_prefix,
                batching,
            },
            context.mode,
        ))
    }
}

impl Service for CustomSource {
    const BYTES_MAX: usize = 64 << 20;

    fn target(&self) -> String {
        self.bucket.target()
    }

    fn batching(&self) -> Batching {
        self.batching
    }

    /// Stores the items as Parquet files. Any error fails the whole batch.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async move {
            // Security Lake expects each object to hold events from a single day, in chronological
            // order.
            let mut days: BTreeMap<String, Vec<&Item>> = BTreeMap::new();
            for item in items {
                let time = UnixMillis(ocsf::event_time_ms(item).unsigned_abs());
                let day = time.timestamp().strftime("%Y%m%d").to_string();
                days.entry(day).or_default().push(item);
            }

            for (day, mut items) in days {
                // Name the object after its first item so that a retry overwrites the same object.
                let key = format!(
                    "{}/eventDay={day}/{}.parquet",
                    self.key_prefix,
                    items[0].object_name()
                );
                items.sort_by_key(|item| ocsf::event_time_ms(item));
                let may_have_arrived = false;
                let content = ocsf::encode_parquet(&items)
                    .map_err(|error| DeliveryError::retryable(may_have_arrived, error))?;
                self.bucket
                    .put(&key, "application/vnd.apache.parquet", content)
                    .await?;
            }
            Ok(Vec::new())
        })
    }
}
