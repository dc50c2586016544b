//! NATS receiver configuration.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, read_secret};

use super::send::Nats;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Publishes alerts to NATS JetStream. The alert ID is used as the message ID, so the stream
/// deduplicates retries within its `duplicate_window`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NatsConfig {
    /// Seed servers, as `host:port`. The cluster's other servers are discovered automatically.
    servers: Vec<String>,
    /// Subject template. A stream that matches the subject must already exist. Default:
    /// `falco.{{ priority }}.{{ rule }}`, for example `falco.warning.read_sensitive_file`.
    subject: Option<String>,
    /// Whether to use JetStream. Without it, alerts are lost while there are no subscribers.
    /// Default: true.
    jetstream: Option<bool>,
    /// File with the user's JWT and NKey (`.creds`). Reread for each connection.
    credentials_file: Option<PathBuf>,
}

impl ReceiverConfig for NatsConfig {
    const KIND: &'static str = "nats";
    const EXAMPLE: &'static str = "servers: [nats.example.org:4222]\ntls: true\ncredentials_file: /etc/tiercel/secrets/nats.creds";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = BrokerOptions;

    fn build(self, options: BrokerOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let subject = self
            .subject
            .as_deref()
            .unwrap_or("falco.{{ priority }}.{{ rule }}");
        let subject =
            Template::subject(subject).map_err(|error| OptionError::new("subject", error))?;
        if let Some(path) = &self.credentials_file {
            read_secret(path).map_err(|error| OptionError::new("credentials_file", error))?;
        }
        let nats = Nats {
            brokers: options.brokers("servers", &self.servers)?,
            use_jetstream: self.jetstream.unwrap_or(true),
            credentials_file: self.credentials_file,
        };
        Ok(BrokerArchive::build(nats, subject))
    }
}
