//! Google Cloud Storage receiver.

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
    BatchReceiver, Item, ItemError, OBJECT_INTERVAL_DEFAULT, Service, encode_object,
    object_batching,
};
use crate::{Batching, DeliveryError};

/// Stores alerts in Google Cloud Storage. Each object holds one batch as compressed JSON Lines. The
/// service account needs the Storage Object User role.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StorageConfig {
    /// Bucket name.
    bucket: String,
    /// Object name prefix. The date, hour and first alert's ID are appended to it.
    #[serde(default)]
    prefix: String,
    /// Maximum number of alerts per object. Very large alerts result in smaller batches. Default:
    /// 10000.
    batch_size: Option<NonZeroUsize>,
    /// Maximum time an alert waits before a partial batch is written. Default: 30s.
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
    // The maximum uncompressed size of one object.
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
            let (name, content) = encode_object(&self.prefix, items);
            let bucket = percent_encode(&self.name);
            let name = percent_encode(&name);
            let path = format!("/upload/storage/v1/b/{bucket}/o?uploadType=media&name={name}");
            self.client.post(&path, "application/gzip", content).await?;
            Ok(Vec::new())
        })
    }
}
