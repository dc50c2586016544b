//! RabbitMQ receiver configuration.

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::Rabbitmq;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Publishes alerts to RabbitMQ or another AMQP 0-9-1 broker, as persistent messages with publisher
/// confirms. The `message_id` is the alert ID, which lets consumers detect duplicates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RabbitmqConfig {
    /// Broker address, as `host:port`. The standard port is 5672, or 5671 with TLS.
    address: String,
    /// Virtual host. Default: `/`.
    vhost: Option<String>,
    /// Exchange name. Default: the default exchange, which routes messages to the queue named by
    /// `routing_key`.
    exchange: Option<String>,
    /// Routing key template, such as `falco.{{ priority }}.{{ rule }}`. Default: `falco`.
    routing_key: Option<String>,
    /// Whether to retry unroutable alerts until a queue is bound. If false, they are dropped.
    /// Default: true.
    mandatory: Option<bool>,
}

impl ReceiverConfig for RabbitmqConfig {
    const KIND: &'static str = "rabbitmq";
    const EXAMPLE: &'static str = "address: rabbitmq.example.org:5671\ntls: true\nusername: tiercel\npassword_file: /etc/tiercel/secrets/rabbitmq-password\nrouting_key: falco";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = BrokerOptions;

    fn build(self, options: BrokerOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let routing_key = Template::subject(self.routing_key.as_deref().unwrap_or("falco"));
        let routing_key = routing_key.map_err(|error| OptionError::new("routing_key", error))?;

        let rabbitmq = Rabbitmq {
            brokers: options.brokers("address", &[self.address])?,
            vhost: validate_short_string("vhost", self.vhost.unwrap_or_else(|| "/".to_owned()))?,
            exchange: validate_short_string("exchange", self.exchange.unwrap_or_default())?,
            is_mandatory: self.mandatory.unwrap_or(true),
        };
        Ok(BrokerArchive::build(rabbitmq, routing_key))
    }
}

/// Enforces the AMQP name length limit, which the client library doesn't check.
fn validate_short_string(key: &'static str, value: String) -> Result<String, OptionError> {
    if value.len() > 255 {
        let reason = "expected at most 255 bytes".to_owned();
        return Err(OptionError { key, reason });
    }
    Ok(value)
}
