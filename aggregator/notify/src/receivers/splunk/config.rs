//! Splunk receiver configuration.

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError, read_secret};
use uuid::Uuid;

use super::send::SplunkArchive;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};

/// Stores alerts in Splunk through the HTTP Event Collector. If indexer acknowledgment is enabled
/// for the token, alerts are retried until Splunk has indexed them.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SplunkConfig {
    /// File that contains the HTTP Event Collector token.
    token_file: PathBuf,
    /// Index name. Default: the token's default index.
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

        // Indexer acknowledgment requires a client-chosen channel ID.
        http.headers.insert(
            "X-Splunk-Request-Channel".to_owned(),
            Uuid::new_v4().to_string(),
        );

        let mut event_url = http.url()?;
        if event_url.path() == "/" {
            event_url.set_path("/services/collector/event");
        }
        // Preserve any proxy path prefix in the ack URL.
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
