//! Options of `splunk`.

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError, read_secret};
use uuid::Uuid;

use super::send::SplunkArchive;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};

/// Stores alerts in Splunk through the HTTP Event Collector. If indexer acknowledgement is enabled
/// for the token, alerts are sent again until Splunk has indexed them.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SplunkConfig {
    /// File that contains the token of the HTTP Event Collector.
    token_file: PathBuf,
    /// Index. Default: that of the token.
    index: Option<String>,
}

impl ReceiverConfig for SplunkConfig {
    const KIND: &'static str = "splunk";
    const EXAMPLE: &'static str =
        "url: https://splunk.example.org:8088\ntoken_file: /etc/tiercel/secrets/splunk-token";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = HttpOptions;

    fn build(self, mut http: HttpOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let token =
            read_secret(&self.token_file).map_err(|error| OptionError::new("token_file", error))?;
        http.headers
            .insert("Authorization".to_owned(), format!("Splunk {token}"));

        // Splunk acks batches only on a channel, whose ID the client chooses.
        http.headers.insert(
            "X-Splunk-Request-Channel".to_owned(),
            Uuid::new_v4().to_string(),
        );

        let mut event_url = http.url()?;
        if event_url.path() == "/" {
            event_url.set_path("/services/collector/event");
        }
        // The URL for acks keeps any prefix that a proxy has added to the path.
        let prefix = event_url
            .path()
            .split_once("/services/collector")
            .unwrap_or_default()
            .0;
        let mut ack_url = event_url.clone();
        ack_url.set_path(&format!("{prefix}/services/collector/ack"));

        let client = http.client(&["content-type"])?;
        Ok(BuiltReceiver::Archive(Arc::new(SplunkArchive {
            client,
            event_url,
            ack_url,
            index: self.index,
        })))
    }
}
