//! MQTT receiver configuration.

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::Mqtt;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Publishes alerts to an MQTT 5 broker with QoS 1. MQTT 5 is required because earlier versions
/// don't report rejected messages. Brokers drop alerts unless a subscriber is connected or has a
/// persistent session.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MqttConfig {
    /// Broker address, as `host:port`. The standard port is 1883, or 8883 with TLS.
    address: String,
    /// Topic template, such as `falco/{{ priority }}/{{ rule }}`. Default: `falco/events`.
    topic: Option<String>,
}

impl ReceiverConfig for MqttConfig {
    const KIND: &'static str = "mqtt";
    const EXAMPLE: &'static str = "address: mqtt.example.org:8883\ntls: true\nusername: tiercel\npassword_file: /etc/tiercel/secrets/mqtt-password";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = BrokerOptions;

    fn build(self, options: BrokerOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let topic = Template::subject(self.topic.as_deref().unwrap_or("falco/events"));
        let topic = topic.map_err(|error| OptionError::new("topic", error))?;
        let mqtt = Mqtt {
            brokers: options.brokers("address", &[self.address])?,
        };
        Ok(BrokerArchive::build(mqtt, topic))
    }
}
