//! Amazon S3 receiver.

use std::num::NonZeroUsize;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_config::TimeSpan;
use tiercel_http_client::{HttpOptions, Method, OptionError};

use super::client::{AwsClient, AwsOptions};
use crate::message::percent_encode;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{
    BatchReceiver, Item, ItemError, OBJECT_INTERVAL_DEFAULT, Service, encode_object,
    object_batching,
};
use crate::{Batching, DeliveryError};

/// Stores alerts in Amazon S3, or in an S3-compatible store if `url` is set. Each object holds one
/// batch as compressed JSON Lines. Use `headers` to set the encryption, storage class and ACL.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct S3Config {
    /// Bucket name.
    bucket: String,
    /// Object key prefix. The date, hour and first alert's ID are appended to it.
    #[serde(default)]
    prefix: String,
    /// Whether to put the bucket name in the path instead of the hostname. Default: true if `url`
    /// is set or the bucket name contains a dot, otherwise false.
    force_path_style: Option<bool>,
    /// Maximum number of alerts per object. Very large alerts result in smaller batches. Default:
    /// 10000.
    batch_size: Option<NonZeroUsize>,
    /// Maximum time an alert waits before a partial batch is written. Default: 30s.
    batch_interval: Option<TimeSpan>,
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) client: AwsClient,
    /// The bucket's URL path. Empty if the bucket name is part of the hostname.
    path: String,
}

#[derive(Debug)]
struct S3Service {
    bucket: Bucket,
    prefix: String,
    batching: Batching,
}

impl ReceiverConfig for S3Config {
    const KIND: &'static str = "s3";
    const EXAMPLE: &'static str = "bucket: security-alerts\nprefix: tiercel\nregion: eu-central-1\nheaders:\n  x-amz-server-side-encryption: aws:kms";
    type Shared = HttpOptions;

    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let bucket = Bucket::new(&self.bucket, self.force_path_style, self.aws, http)?;
        let batching = object_batching(
            self.batch_size,
            self.batch_interval,
            OBJECT_INTERVAL_DEFAULT,
            context.mode,
        )?;
        Ok(BatchReceiver::build(
            S3Service {
                bucket,
                prefix: self.prefix,
                batching,
            },
            context.mode,
        ))
    }
}

impl Bucket {
    pub(super) fn new(
        name: &str,
        force_path_style: Option<bool>,
        aws: AwsOptions,
        http: HttpOptions,
    ) -> Result<Self, OptionError> {
        let uses_default_endpoint = http.url.is_none() && http.url_file.is_none();
        // S3's wildcard certificate doesn't cover bucket names that contain dots.
        let path_style = force_path_style.unwrap_or(!uses_default_endpoint || name.contains('.'));
        let client = aws.client("s3", None, (!path_style).then_some(name), http)?;
        Ok(Self {
            client,
            path: if path_style {
                format!("/{}", percent_encode(name))
            } else {
                String::new()
            },
        })
    }

    pub(super) fn target(&self) -> String {
        format!("{}{}", self.client.target(), self.path)
    }

    /// Creates or overwrites the object at `key`.
    pub(super) async fn put(
        &self,
        key: &str,
        content_type: &str,
        content: Vec<u8>,
    ) -> Result<(), DeliveryError> {
        let key = key
            .split('/')
            .map(percent_encode)
            .collect::<Vec<_>>()
            .join("/");

        // Buckets with Object Lock reject objects without a checksum.
        let checksum = STANDARD.encode(digest(&SHA256, &content));
        let headers = [
            ("content-type", content_type),
            ("x-amz-checksum-sha256", &*checksum),
        ];

        self.client
            .send(
                Method::PUT,
                &format!("{}/{key}", self.path),
                &headers,
                content,
            )
            .await
            .map(drop)
    }
}

impl Service for S3Service {
    const BYTES_MAX: usize = 64 << 20;

    fn target(&self) -> String {
        self.bucket.target()
    }

    fn batching(&self) -> Batching {
        self.batching
    }

    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
        Box::pin(async {
            let (key, content) = encode_object(&self.prefix, items);
            self.bucket.put(&key, "application/gzip", content).await?;
            Ok(Vec::new())
        })
    }
}
