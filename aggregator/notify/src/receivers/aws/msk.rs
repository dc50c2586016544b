//! Amazon MSK IAM authentication. The token is a presigned URL, as in
//! https://github.com/aws/aws-msk-iam-sasl-signer-go.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqsign_aws_v4::RequestSigner;
use reqsign_core::{Context, SignRequest as _};
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

use super::client::AwsOptions;
use super::credentials::CredentialSource;
use crate::receivers::cloud::{Environment, Ring};

/// The same lifetime that AWS's signer libraries use.
const TOKEN_LIFETIME: Duration = Duration::from_mins(15);

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MskOptions {
    #[serde(flatten)]
    aws: AwsOptions,
}

#[derive(Debug)]
pub(crate) struct MskTokenSource(CredentialSource);

impl MskOptions {
    /// Creates the token source. The region defaults to the one in the `broker` hostname, such as
    /// `b-1.alerts.a1b2c3.c2.kafka.eu-central-1.amazonaws.com`.
    pub(crate) fn token_source(self, broker: &str) -> Result<MskTokenSource, OptionError> {
        let region = broker
            .split_once(".amazonaws.com")
            .and_then(|(prefix, _)| prefix.rsplit('.').next());
        let credentials = self.aws.credentials(
            Environment::for_receiver(&HttpOptions::default()),
            region,
            true,
        );
        credentials
            .map(MskTokenSource)
            .map_err(|error| OptionError {
                key: "aws",
                reason: error.to_string(),
            })
    }
}

impl MskTokenSource {
    pub(crate) async fn get(&self) -> anyhow::Result<String> {
        let region = &self.0.region;
        let url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
        let (mut head, ()) = http::Request::get(url).body(())?.into_parts();

        let context = Context::new().with_crypto(Ring {
            signs_empty_payload: true,
        });
        let signer = RequestSigner::new("kafka-cluster", region);
        signer
            .sign_request(
                &context,
                &mut head,
                Some(&self.0.get().await?),
                Some(TOKEN_LIFETIME),
            )
            .await?;

        Ok(URL_SAFE_NO_PAD.encode(format!("{}&User-Agent=tiercel", head.uri)))
    }
}
