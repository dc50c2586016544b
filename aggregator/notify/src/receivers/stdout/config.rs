//! Stdout receiver configuration.

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::StdoutNotifier;
use crate::options::{BuiltReceiver, Context, NoOptions, ReceiverConfig};

/// Prints JSON lines to standard output.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StdoutConfig {}

impl ReceiverConfig for StdoutConfig {
    const KIND: &'static str = "stdout";
    const EXAMPLE: &'static str = "{}";
    type Shared = NoOptions;

    fn build(self, _: NoOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        Ok(BuiltReceiver::Notifier(Box::new(StdoutNotifier::new())))
    }
}
