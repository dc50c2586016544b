//! Kafka receiver configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use rskafka::client::{OauthBearerCredentials, OauthCallback, SaslConfig, partition};
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::{Kafka, Login};
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::aws::MskOptions;
use crate::receivers::broker::{BrokerArchive, BrokerOptions, Brokers};
use crate::receivers::oauth::OAuthOptions;

/// Produces alerts to a topic on Kafka 0.11+ or a compatible broker. Writes are acknowledged by all
/// in-sync replicas. Retries don't create duplicates as long as Tiercel has permission to read the
/// topic and is its only producer. For Azure Event Hubs, connect to the namespace on port 9093 with
/// `tls: true`, the username `$ConnectionString`, and the connection string as the password.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaConfig {
    /// Bootstrap brokers, as `host:port`. The cluster's other brokers are discovered automatically.
    brokers: Vec<String>,
    /// Topic name. The topic must already exist. Default: `falco`.
    topic: Option<String>,
    /// Message key template. Alerts with the same key go to the same partition. Default: the alert
    /// ID (`{{ tiercel.alert_id }}`), which lets consumers and log compaction detect duplicates.
    key: Option<String>,
    /// Compression codec: `none` (default), `gzip` or `snappy`.
    #[serde(default)]
    compression: Compression,
    /// SASL mechanism. With `username`, use `PLAIN` (default), `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    /// Without it, use `OAUTHBEARER` or `AWS_MSK_IAM`.
    sasl_mechanism: Option<SaslMechanism>,
    /// OAuth 2.0 client for `OAUTHBEARER`: `token_url`, `client_id`, `client_secret_file`, and
    /// optionally `scopes` and `ca_file`.
    oauth2: Option<OAuthOptions>,
    /// SASL extensions for `OAUTHBEARER`, such as Confluent Cloud's `logicalCluster` and
    /// `identityPoolId`. Default: none.
    #[serde(default)]
    sasl_extensions: BTreeMap<String, String>,
    /// AWS options for `AWS_MSK_IAM`: `region`, `credentials_file`, `role_arn` and `external_id`,
    /// as for `s3`. Default: the first broker's region, and credentials from the environment.
    aws: Option<MskOptions>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[schemars(inline)]
enum SaslMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
    #[serde(rename = "AWS_MSK_IAM")]
    AwsMskIam,
}

impl ReceiverConfig for KafkaConfig {
    const KIND: &'static str = "kafka";
    const EXAMPLE: &'static str = "brokers: [kafka-1.example.org:9093, kafka-2.example.org:9093]\ntopic: falco\ntls: true\nusername: tiercel\npassword_file: /etc/tiercel/secrets/kafka-password";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = BrokerOptions;

    fn build(
        mut self,
        options: BrokerOptions,
        _: &Context<'_>,
    ) -> Result<BuiltReceiver, OptionError> {
        let key = self.key.as_deref().unwrap_or("{{ tiercel.alert_id }}");
        let key = Template::alert_text(key).map_err(|error| OptionError::new("key", error))?;
        let brokers = options.brokers("brokers", &self.brokers)?;
        let kafka = Kafka {
            login: self.login(&brokers)?,
            brokers,
            topic: self.topic.unwrap_or_else(|| "falco".to_owned()),
            compression: match self.compression {
                Compression::None => partition::Compression::NoCompression,
                Compression::Gzip => partition::Compression::Gzip,
                Compression::Snappy => partition::Compression::Snappy,
            },
        };
        Ok(BrokerArchive::build(kafka, key))
    }
}

impl KafkaConfig {
    /// Returns the authentication method. Fails if `sasl_mechanism` conflicts with the other
    /// options.
    fn login(&mut self, brokers: &Brokers) -> Result<Login, OptionError> {
        use SaslMechanism::{AwsMskIam, OAuthBearer, Plain, ScramSha256, ScramSha512};
        let requires = |key, requirement: &str| {
            Err(OptionError {
                key,
                reason: format!("requires {requirement}"),
            })
        };

        // The Kafka client sends these extensions along with the token.
        let bearer_kvs: Vec<_> = std::mem::take(&mut self.sasl_extensions)
            .into_iter()
            .collect();
        if !bearer_kvs.is_empty() && self.oauth2.is_none() {
            return requires("sasl_extensions", "`oauth2`");
        }
        let token_login = |callback| {
            Login::Token(OauthBearerCredentials {
                callback,
                authz_id: None,
                bearer_kvs,
            })
        };

        // Valid combinations come first. The remaining arms report the offending option.
        match (
            self.sasl_mechanism,
            brokers.has_login(),
            self.oauth2.take(),
            self.aws.take(),
        ) {
            (None, _, None, None) | (Some(Plain), true, None, None) => {
                Ok(Login::Password(SaslConfig::Plain))
            }
            (Some(ScramSha256), true, None, None) => Ok(Login::Password(SaslConfig::ScramSha256)),
            (Some(ScramSha512), true, None, None) => Ok(Login::Password(SaslConfig::ScramSha512)),
            (Some(OAuthBearer), false, Some(oauth), None) => {
                Ok(token_login(token_callback(oauth.source()?, |source| {
                    Box::pin(source.get())
                })))
            }
            (Some(AwsMskIam), false, None, aws) => {
                let source = aws
                    .unwrap_or_default()
                    .token_source(&brokers.addresses[0].host)?;
                let get_token = token_callback(source, |source| Box::pin(source.get()));
                Ok(token_login(get_token))
            }
            (None, _, Some(_), _) => requires("oauth2", "`sasl_mechanism: OAUTHBEARER`"),
            (None, _, None, Some(_)) => requires("aws", "`sasl_mechanism: AWS_MSK_IAM`"),
            (Some(OAuthBearer), ..) => requires(
                "sasl_mechanism",
                "`oauth2` and cannot be used with `username` or `aws`",
            ),
            (Some(AwsMskIam), ..) => {
                requires("sasl_mechanism", "`username` and `oauth2` to be unset")
            }
            (Some(Plain | ScramSha256 | ScramSha512), ..) => requires(
                "sasl_mechanism",
                "`username` and cannot be used with `oauth2` or `aws`",
            ),
        }
    }
}

/// Adapts a token source to the callback that the Kafka client invokes at each login.
fn token_callback<S: Send + Sync + 'static>(
    source: S,
    get: fn(&S) -> BoxFuture<'_, anyhow::Result<String>>,
) -> OauthCallback {
    let source = Arc::new(source);
    Arc::new(move || {
        let source = source.clone();
        Box::pin(async move {
            get(&source)
                .await
                .map_err(|error| format!("{error:#}").into())
        })
    })
}
