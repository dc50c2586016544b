//! StatsD receiver configuration.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::StatsdArchive;
use crate::options::{BuiltReceiver, Context, Mode, NoOptions, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;

/// Sends alert counts to StatsD or DogStatsD over UDP.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatsdConfig {
    /// Server address, as `host:port`. The standard port is 8125.
    address: String,
    /// Counter name. Default: `falco.alerts`.
    metric: Option<String>,
    /// Whether to send the rule, priority, source and host as DogStatsD tags. If false, the
    /// priority and rule are appended to the name, as in
    /// `falco.alerts.warning.read_sensitive_file`. Default: false.
    #[serde(default)]
    tags: bool,
}

impl ReceiverConfig for StatsdConfig {
    const KIND: &'static str = "statsd";
    const EXAMPLE: &'static str = "address: datadog-agent.example.org:8125\ntags: true";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = NoOptions;

    fn build(self, _: NoOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let server = Endpoint::parse("address", &self.address)?;
        let metric = self.metric.unwrap_or_else(|| "falco.alerts".to_owned());
        Ok(BuiltReceiver::Archive(Arc::new(StatsdArchive {
            server,
            metric,
            has_tags: self.tags,
        })))
    }
}
