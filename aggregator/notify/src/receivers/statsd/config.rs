//! Options of `statsd`.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::Statsd;
use crate::options::{BuiltReceiver, Context, Mode, NoOptions, ReceiverConfig};
use crate::receivers::endpoint::Endpoint;

/// Counts alerts in StatsD or DogStatsD, over UDP.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatsdConfig {
    /// Host and port of the server, usually 8125.
    address: String,
    /// Name of the counter. Default: `falco.alerts`.
    metric: Option<String>,
    /// Whether rule, priority, source and host are tags, as in DogStatsD. Default: false; priority
    /// and rule are parts of the name, such as `falco.alerts.warning.read_sensitive_file`.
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
        Ok(BuiltReceiver::Archive(Arc::new(Statsd {
            server,
            metric,
            has_tags: self.tags,
        })))
    }
}
