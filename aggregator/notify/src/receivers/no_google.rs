//! A stub for `google` in builds without the `cloud` feature. It exists only so that `webhook` can
//! reject the `google_id_token` option.

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct IdTokenOptions {}

#[derive(Debug)]
pub(crate) enum IdTokenSource {}

impl IdTokenOptions {
    pub(crate) fn source(self, _: &HttpOptions) -> Result<IdTokenSource, OptionError> {
        Err(OptionError {
            key: "google_id_token",
            reason: crate::options::built_without("cloud"),
        })
    }
}

impl IdTokenSource {
    pub(crate) async fn get(&self) -> anyhow::Result<String> {
        match *self {}
    }
}
