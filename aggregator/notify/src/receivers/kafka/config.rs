//! Options of `kafka`.

use rskafka::client::partition;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::Kafka;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Produces alerts to a topic of Kafka 0.11 or later, or of a compatible broker. All in-sync replicas confirm them. If
/// the user may read the topic and is its only producer, alerts are not produced again after a failure. Azure
/// Event Hubs: port 9093 of the namespace, `tls: true`, username `$ConnectionString` and the connection string as password.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaConfig {
    /// Hosts and ports of some brokers; the others are discovered.
    brokers: Vec<String>,
    /// Topic. It must exist. Default: `falco`.
    topic: Option<String>,
    /// Template for the key of a message; alerts with the same key are in the same partition. Default: the alert ID
    /// (`{{ tiercel.alert_id }}`), by which consumers and log compaction recognise duplicates.
    key: Option<String>,
    /// `none` (default), `gzip` or `snappy`.
    #[serde(default)]
    compression: Compression,
    /// `PLAIN` (default), `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    #[serde(default)]
    sasl_mechanism: SaslMechanism,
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

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(super) enum SaslMechanism {
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

impl ReceiverConfig for KafkaConfig {
    const KIND: &'static str = "kafka";
    const EXAMPLE: &'static str = "brokers: [kafka-1.example.org:9093, kafka-2.example.org:9093]\ntopic: falco\ntls: true\nusername: tiercel\npassword_file: /etc/tiercel/secrets/kafka-password";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = BrokerOptions;

    fn build(self, options: BrokerOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let key = self.key.as_deref().unwrap_or("{{ tiercel.alert_id }}");
        let key = Template::alert(key).map_err(|reason| OptionError { key: "key", reason })?;
        let kafka = Kafka {
            brokers: options.brokers("brokers", &self.brokers)?,
            topic: self.topic.unwrap_or_else(|| "falco".to_owned()),
            compression: match self.compression {
                Compression::None => partition::Compression::NoCompression,
                Compression::Gzip => partition::Compression::Gzip,
                Compression::Snappy => partition::Compression::Snappy,
            },
            sasl_mechanism: self.sasl_mechanism,
        };
        Ok(BrokerArchive::build(kafka, key))
    }
}
