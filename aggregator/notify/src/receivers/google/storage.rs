//! Objects with compressed JSON lines.

use std::num::NonZeroUsize;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_config::TimeSpan;
use tiercel_http_client::{HttpOptions, OptionError};

use super::client::{GoogleClient, GoogleOptions};
use crate::message::percent_encode;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{
    BatchReceiver, Item, ItemError, OBJECT_INTERVAL_DEFAULT, Service, object, object_batching,
};
use crate::{Batching, DeliveryError};

/// Stores alerts as objects in Google Cloud Storage. Each object contains a batch as compressed
/// JSON lines. The service account needs the role Storage Object User.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StorageConfig {
    /// Bucket.
    bucket: String,
    /// Start of the names. They continue with date, hour and the ID of the first alert.
    #[serde(default)]
    prefix: String,
    /// An object is written when it has this many alerts, or fewer that are very large. Default: 10000.
    batch_size: Option<NonZeroUsize>,
    /// A smaller one is written when its first alert has waited for this time. Default: 30s.
    batch_interval: Option<TimeSpan>,
    #[serde(flatten)]
    google: GoogleOptions,
}

#[derive(Debug)]
struct Bucket {
    client: GoogleClient,
    name: String,
    prefix: String,
    batching: Batching,
}

impl ReceiverConfig for StorageConfig {
    const KIND: &'static str = "gcp_storage";
    const EXAMPLE: &'static str = "bucket: security-alerts\nprefix: tiercel";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let client = self.google.client("https://storage.googleapis.com", http)?;
        let batching = object_batching(
            self.batch_size,
            self.batch_interval,
            OBJECT_INTERVAL_DEFAULT,
            context.mode,
        )?;
        let bucket = Bucket {
            client,
            name: self.bucket,
            prefix: self.prefix,
            batching,
        };
        Ok(BatchReceiver::build(bucket, context.mode))
    }
}

impl Service for Bucket {
    // One object per batch.
    const BYTES_MAX: usize = 64 << 20;

    fn target(&self) -> String {
        format!("gs://{}", self.name)
    }

    fn batching(&self) -> Batching {
        self.batching
    }

    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let (name, content) = object(&self.prefix, items);
            let bucket = percent_encode(&self.name);
            let name = percent_encode(&name);
            let path = format!("/upload/storage/v1/b/{bucket}/o?uploadType=media&name={name}");
            self.client.post(&path, "application/gzip", content).await?;
            Ok(Vec::new())
        })
    }
}
