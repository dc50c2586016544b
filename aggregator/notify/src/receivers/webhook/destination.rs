//! The URL of a webhook or preset, and what its responses mean.

use anyhow::anyhow;
use serde_json::{Value, json};
use tiercel_http_client::header::CONTENT_TYPE;
use tiercel_http_client::{HttpClient, RequestBuilder, read_text};

use crate::DeliveryError;
use crate::message::Template;
use crate::receivers::google::IdTokenSource;

/// Limit for an error that a service reports.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) client: HttpClient,
    pub(crate) content_type: String,
    pub(crate) id_tokens: Option<IdTokenSource>,
    /// Renders the error in a response with status 2xx, or nothing. Without it, the API is unknown, and no response is read.
    pub(crate) error: Option<Template>,
}

impl Destination {
    /// Sends a request once, and returns the response if it is JSON. An error in it is a rejection, as status 400 is.
    pub(super) async fn send(&self, mut request: RequestBuilder) -> Result<Value, DeliveryError> {
        if let Some(tokens) = &self.id_tokens {
            request = request.bearer_auth(
                tokens
                    .get()
                    .await
                    .map_err(|error| DeliveryError::retryable(false, error))?,
            );
        }
        let response = self
            .client
            .send(request.header(CONTENT_TYPE, &self.content_type))
            .await?;
        let Some(error) = &self.error else {
            return Ok(Value::Null);
        };
        let text = read_text(response).await?;
        let start = text
            .trim_start()
            .chars()
            .take("<!doctype html".len())
            .collect::<String>()
            .to_ascii_lowercase();
        if start == "<!doctype html" || start.starts_with("<html") {
            let target = self.client.target();
            let error = anyhow!(
                "{target} returned a web page; check the path of the URL, and proxies with a login"
            );
            return Err(DeliveryError::retryable(false, error));
        }
        let body: Value = serde_json::from_str(&text).unwrap_or_default();
        let error = error
            .render(&json!({"response": body, "text": text}))
            .map_err(|error| {
                DeliveryError::retryable(
                    true,
                    anyhow!(
                        "{} returned an unexpected response: {error}",
                        self.client.target()
                    ),
                )
            })?;
        let error: String = error
            .trim()
            .chars()
            .filter(|it| !it.is_control())
            .take(ERROR_CHARS_MAX)
            .collect();
        if error.is_empty() {
            return Ok(body);
        }
        Err(DeliveryError::Permanent {
            source: anyhow!("{} reported: {error}", self.client.target()),
        })
    }
}
