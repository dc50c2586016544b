//! The HTTP output, which sends each alert as a POST request.

use anyhow::Context as _;
use tiercel_http_client::HttpClient;
use tiercel_http_client::header::CONTENT_TYPE;

use super::worker::{Failure, LineWriter};
use crate::config::{Format, HttpOutput};

/// Posts alerts to a single URL.
pub(super) struct Http {
    client: HttpClient,
    content_type: &'static str,
}

impl Http {
    pub(super) fn new(output: &HttpOutput) -> anyhow::Result<Self> {
        let client = output
            .client()
            .context("failed to set up the HTTP output")?;
        let content_type = match output.format {
            Format::Text => "text/plain",
            Format::Json => "application/json",
        };
        Ok(Self {
            client,
            content_type,
        })
    }

    pub(super) fn target(&self) -> String {
        self.client.target()
    }
}

impl LineWriter for Http {
    async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
        let request = self
            .client
            .post()
            .header(CONTENT_TYPE, self.content_type)
            .body(line.to_owned());
        match self.client.send(request).await {
            Ok(_) => Ok(()),
            Err(error) if error.retryable => {
                let delay = error.retry_after.unwrap_or_default();
                Err(Failure::Retryable {
                    error: error.into(),
                    delay,
                })
            }
            Err(error) => Err(Failure::Permanent(error.into())),
        }
    }
}
