//! Options of `rabbitmq`.

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::Rabbitmq;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Publishes alerts to RabbitMQ or another broker for AMQP 0-9-1, as persistent messages with
/// publisher confirms. The `message_id` is the alert ID, by which consumers recognise duplicates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RabbitmqConfig {
    /// Host and port. Usual ports: 5672, and 5671 with TLS.
    address: String,
    /// Virtual host. Default: `/`.
    vhost: Option<String>,
    /// Exchange. Default: the default exchange, which sends messages to the queue with the name
    /// `routing_key`.
    exchange: Option<String>,
    /// Template for the routing key, such as `falco.{{ priority }}.{{ rule }}`. Default: `falco`.
    routing_key: Option<String>,
    /// Whether alerts that no queue receives are sent again until a queue is bound. `false` drops
    /// them. Default: true.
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
            vhost: short_string("vhost", self.vhost.unwrap_or_else(|| "/".to_owned()))?,
            exchange: short_string("exchange", self.exchange.unwrap_or_default())?,
            is_mandatory: self.mandatory.unwrap_or(true),
        };
        Ok(BrokerArchive::build(rabbitmq, routing_key))
    }
}

/// Checks the limit of AMQP for names, which the client library does not check.
fn short_string(key: &'static str, value: String) -> Result<String, OptionError> {
    if value.len() > 255 {
        let reason = "expected at most 255 bytes".to_owned();
        return Err(OptionError { key, reason });
    }
    Ok(value)
}
