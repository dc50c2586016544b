//! Elasticsearch receiver configuration.

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError, read_secret};

use super::index::Index;
use super::send::ElasticsearchArchive;
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};

/// Stores alerts in Elasticsearch 7.8+ or OpenSearch 2.7+.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ElasticsearchConfig {
    /// Index name. `strftime` placeholders expand to the alert's date in UTC. Default:
    /// `falco-%Y.%m.%d`.
    index: Option<String>,
    /// Data stream to write to instead of an index.
    data_stream: Option<String>,
    /// Ingest pipeline.
    pipeline: Option<String>,
    /// File that contains the API key (the `encoded` value from Elasticsearch). Reread for each
    /// request.
    api_key_file: Option<PathBuf>,
    /// Whether to create an index template if the server doesn't already have a matching template
    /// or index. Without a template, fields such as `container.image` and `container.image.tag`
    /// cause mapping conflicts. Requires the `manage_index_templates` and `view_index_metadata`
    /// privileges. Default: true.
    create_index_template: Option<bool>,
}

impl ReceiverConfig for ElasticsearchConfig {
    const KIND: &'static str = "elasticsearch";
    const EXAMPLE: &'static str =
        "url: https://elasticsearch:9200\napi_key_file: /etc/tiercel/secrets/elasticsearch-api-key";
    const MODES: &'static [Mode] = &[Mode::Archive];
    type Shared = HttpOptions;

    fn build(self, http: HttpOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let index = match (self.index, self.data_stream) {
            (index, None) => Index::dated(index.as_deref().unwrap_or("falco-%Y.%m.%d")),
            (None, Some(name)) => Index::data_stream(&name),
            (Some(_), Some(_)) => Err(OptionError {
                key: "data_stream",
                reason: "cannot be used with `index`".to_owned(),
            }),
        }?;

        if let Some(path) = &self.api_key_file {
            if http.basic_auth.is_some() || http.bearer_token_file.is_some() {
                return Err(OptionError::new(
                    "api_key_file",
                    "cannot be used with `basic_auth` or `bearer_token_file`",
                ));
            }

            // Fail early if the file is unreadable. It is reread for each request.
            read_secret(path).map_err(|error| OptionError::new("api_key_file", error))?;
        }

        let reserved_headers = ["content-type"];
        let client = http.client(&reserved_headers)?;
        let mut bulk_url = client.endpoint_url("_bulk");
        if let Some(pipeline) = &self.pipeline {
            bulk_url.query_pairs_mut().append_pair("pipeline", pipeline);
        }

        let creates_template = self.create_index_template.unwrap_or(true);
        let api_key_file = self.api_key_file;
        let archive =
            ElasticsearchArchive::new(client, bulk_url, api_key_file, index, creates_template);
        Ok(BuiltReceiver::Archive(Arc::new(archive)))
    }
}
