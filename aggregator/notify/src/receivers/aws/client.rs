//! Request signing and options common to all AWS services.

use std::collections::BTreeMap;
use std::path::PathBuf;

use reqsign_aws_v4::{PercentEncodingMode, RequestSigner};
use reqsign_core::{Context, SignRequest as _};
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use tiercel_http_client::{
    HttpClient, HttpOptions, Method, OptionError, RequestBuilder, Response, Url, read_text,
};

use super::credentials::{CredentialSource, Role};
use crate::DeliveryError;
use crate::receivers::batches::into_retryable;
use crate::receivers::cloud::{Environment, Ring};

/// The signing region for AWS-compatible services that don't have regions.
const FALLBACK_REGION: &str = "us-east-1";

/// Headers that are set during signing and can't be configured.
const RESERVED_HEADERS: [&str; 4] = [
    "authorization",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
];

#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
pub(super) struct AwsOptions {
    /// AWS region. Defaults to the `AWS_REGION` environment variable, unless the receiver's
    /// destination is an ARN or a queue URL that specifies a region.
    pub(super) region: Option<String>,
    /// Path to a credentials file in `~/.aws/credentials` format. By default, credentials are
    /// looked up the same way as in the AWS CLI, for example in environment variables or from the
    /// pod's or instance's IAM role.
    pub(super) credentials_file: Option<PathBuf>,
    /// ARN of an IAM role to assume.
    pub(super) role_arn: Option<String>,
    /// External ID to use when assuming the role.
    pub(super) external_id: Option<String>,
}

/// A client for a single AWS service.
#[derive(Debug)]
pub(super) struct AwsClient {
    http: HttpClient,
    /// The service endpoint, without a trailing slash.
    url: String,
    /// The user-configured headers. They are included in the signature because AWS rejects unsigned
    /// `x-amz-` headers.
    headers: BTreeMap<String, String>,
    service: &'static str,
    signer: RequestSigner,
    credentials: CredentialSource,
}

/// Returns a service's regional endpoint.
fn endpoint(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

pub(super) fn region_from_arn(arn: &str) -> Option<&str> {
    arn.strip_prefix("arn:")?
        .split(':')
        .nth(2)
        .filter(|region| !region.is_empty())
}

impl AwsOptions {
    /// Resolves the region and returns a credential source for it. `resource_region` comes from the
    /// resource's ARN or URL, if available. A region is required unless a custom `url` is
    /// configured.
    pub(super) fn credentials(
        self,
        environment: Environment,
        resource_region: Option<&str>,
        uses_default_endpoint: bool,
    ) -> Result<CredentialSource, OptionError> {
        // The `region` option overrides the resource's region. Custom endpoints get a fallback
        // because every signature requires a region.
        let region = self
            .region
            .as_deref()
            .or(resource_region)
            .or(environment.variable("AWS_REGION"))
            .or(environment.variable("AWS_DEFAULT_REGION"))
            .or((!uses_default_endpoint).then_some(FALLBACK_REGION))
            .map(str::to_owned);
        let region = region.ok_or_else(|| OptionError {
            key: "region",
            reason:
                "no region configured; set `region` or AWS_REGION (for example, to eu-central-1)"
                    .to_owned(),
        })?;

        if self.external_id.is_some() && self.role_arn.is_none() {
            return Err(OptionError {
                key: "external_id",
                reason: "requires `role_arn`".to_owned(),
            });
        }
        let role = self.role_arn.map(|arn| Role {
            arn,
            external_id: self.external_id,
        });

        Ok(CredentialSource::new(
            environment,
            self.credentials_file.as_deref(),
            role,
            region,
        ))
    }

    /// Builds a client for `service`. A configured `url` overrides the AWS endpoint, and `bucket`
    /// is prepended to the hostname.
    pub(super) fn client(
        self,
        service: &'static str,
        resource_region: Option<&str>,
        bucket: Option<&str>,
        mut http: HttpOptions,
    ) -> Result<AwsClient, OptionError> {
        for (key, is_set) in [
            ("basic_auth", http.basic_auth.is_some()),
            ("bearer_token_file", http.bearer_token_file.is_some()),
        ] {
            if is_set {
                let reason =
                    "not supported because AWS requests are signed; use `credentials_file` instead"
                        .to_owned();
                return Err(OptionError { key, reason });
            }
        }

        let uses_default_endpoint = http.url.is_none() && http.url_file.is_none();
        let credentials = self.credentials(
            Environment::for_receiver(&http),
            resource_region,
            uses_default_endpoint,
        )?;
        let region = &credentials.region;

        if uses_default_endpoint {
            http.url = Some(endpoint(service, region));
        }
        let mut url = http.url()?;
        if let Some(bucket) = bucket {
            let host = format!("{bucket}.{}", url.host_str().unwrap_or_default());
            url.set_host(Some(&host)).map_err(|_| OptionError {
                key: "bucket",
                reason: "invalid bucket name".to_owned(),
            })?;
        }

        // Replace the configured URL, even if it came from a file.
        http.url = Some(url.to_string());
        http.url_file = None;
        let client = http.client(&RESERVED_HEADERS)?;
        let url = url.to_string().trim_end_matches('/').to_owned();

        // Every service except S3 expects the path to be double-encoded in the signature.
        let encoding = if service == "s3" {
            PercentEncodingMode::Single
        } else {
            PercentEncodingMode::Double
        };
        let signer = RequestSigner::new(service, region).with_percent_encoding_mode(encoding);

        Ok(AwsClient {
            http: client,
            url,
            headers: http.headers,
            service,
            signer,
            credentials,
        })
    }
}

impl AwsClient {
    /// Returns the endpoint's scheme, host and port.
    pub(super) fn target(&self) -> String {
        self.http.target()
    }

    pub(super) fn region(&self) -> &str {
        &self.credentials.region
    }

    /// Sends a request. `path` is percent-encoded and starts with a slash.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<Response, DeliveryError> {
        let request = self.sign(method, path, headers, body).await;
        let request = request.map_err(|error| DeliveryError::retryable(false, error))?;
        self.http.send(request).await.map_err(into_retryable)
    }

    /// Builds a request and signs its headers and body with AWS Signature Version 4.
    async fn sign(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> anyhow::Result<RequestBuilder> {
        let url: Url = format!("{}{path}", self.url).parse()?;

        // The signer only sees the request head, so pass the body's hash in a header.
        let (mut head, ()) = http::Request::builder()
            .method(method)
            .uri(url.as_str())
            .body(())?
            .into_parts();

        let hash = hex::encode(digest(&SHA256, &body));
        let configured = self
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in configured
            .chain(headers.iter().copied())
            .chain([("x-amz-content-sha256", &*hash)])
        {
            head.headers
                .insert(http::HeaderName::try_from(name)?, value.parse()?);
        }

        let credential = self.credentials.get().await?;
        let expires_in = None; // Only presigned URLs have an expiry.
        self.signer
            .sign_request(
                &Context::new().with_crypto(Ring::default()),
                &mut head,
                Some(&credential),
                expires_in,
            )
            .await?;

        // The HTTP client sets the `host` header itself, including after redirects.
        head.headers.remove("host");
        Ok(self
            .http
            .request(head.method, url)
            .headers(head.headers)
            .body(body))
    }

    /// Calls an operation using the AWS JSON protocol.
    pub(super) async fn call(&self, operation: &str, body: &Value) -> Result<Value, DeliveryError> {
        let version = if self.service == "sqs" { "1.0" } else { "1.1" };
        let content_type = format!("application/x-amz-json-{version}");
        let headers = [
            ("content-type", content_type.as_str()),
            ("x-amz-target", operation),
        ];
        let response = self
            .send(Method::POST, "/", &headers, body.to_string().into_bytes())
            .await?;

        let text = read_text(response).await?;
        if text.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&text).map_err(|error| DeliveryError::retryable(true, error))
    }
}
