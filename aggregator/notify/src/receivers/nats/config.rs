//! Options of `nats`.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{OptionError, read_secret};

use super::send::Nats;
use crate::message::Template;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::broker::{BrokerArchive, BrokerOptions};

/// Publishes alerts to a stream of NATS JetStream. The ID of a message is the alert ID, so the
/// stream stores an alert that is sent again within its `duplicate_window` only once.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NatsConfig {
    /// Hosts and ports of some servers; the others are discovered.
    servers: Vec<String>,
    /// Template for the subject. A stream with this subject must exist. Default:
    /// `falco.{{ priority }}.{{ rule }}`, for example `falco.warning.read_sensitive_file`.
    subject: Option<String>,
    /// `false` publishes without JetStream: alerts are lost while there is no subscriber. Default:
    /// true.
    jetstream: Option<bool>,
    /// File with the JWT and the NKey of the user (`.creds`). It is read again for each connection.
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
            has_jetstream: self.jetstream.unwrap_or(true),
            credentials_file: self.credentials_file,
        };
        Ok(BrokerArchive::build(nats, subject))
    }
}
