//! Sends HTTP requests and interprets the responses. Used by `webhook` and by presets, the receiver
//! types that are defined by templates.

use anyhow::anyhow;
use serde_json::{Value, json};
use tiercel_http_client::header::CONTENT_TYPE;
use tiercel_http_client::{HttpClient, RequestBuilder, SummarizedError, read_text};

use crate::DeliveryError;
use crate::message::Template;
use crate::receivers::google::IdTokenSource;

/// Error messages from the service are truncated to this length.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) client: HttpClient,
    pub(crate) content_type: String,
    pub(crate) id_tokens: Option<IdTokenSource>,
    /// Extracts the error message from a 2xx response. Empty output means success. If `None`, the
    /// response format is unknown and response bodies are ignored.
    pub(crate) error_template: Option<Template>,
}

impl Destination {
    /// Sends a request once and returns the response JSON, or null if the body is ignored or isn't
    /// JSON. An error reported in the body is a permanent rejection, like a 400.
    pub(super) async fn send(&self, mut request: RequestBuilder) -> Result<Value, DeliveryError> {
        if let Some(tokens) = &self.id_tokens {
            let token = tokens.get().await;
            let token = token.map_err(|error| DeliveryError::retryable(false, error))?;
            request = request.bearer_auth(token);
        }
        let response = self
            .client
            .send(request.header(CONTENT_TYPE, &self.content_type))
            .await?;

        let Some(error_template) = &self.error_template else {
            return Ok(Value::Null);
        };
        let text = read_text(response).await?;
        self.check_response(&text, error_template)
    }

    /// Parses a 2xx response body and fails if it reports an error.
    fn check_response(
        &self,
        text: &str,
        error_template: &Template,
    ) -> Result<Value, DeliveryError> {
        let target = self.client.target();
        if is_web_page(text) {
            let error = SummarizedError::in_own_words(format!(
                "{target} returned a web page; check the URL path and whether a proxy requires a \
                 login"
            ));
            let may_have_arrived = false;
            return Err(DeliveryError::retryable(may_have_arrived, error));
        }

        let body: Value = serde_json::from_str(text).unwrap_or_default();
        let error = error_template
            .render(&json!({"response": body, "text": text}))
            .map_err(|error| {
                let summary = format!("{target} returned an unexpected response");
                let message = format!("{summary}: {error}");
                let may_have_arrived = true;
                DeliveryError::retryable(may_have_arrived, SummarizedError { summary, message })
            })?;
        let error: String = error
            .trim()
            .chars()
            .filter(|c| !c.is_control())
            .take(ERROR_CHARS_MAX)
            .collect();

        if error.is_empty() {
            return Ok(body);
        }
        Err(DeliveryError::Permanent {
            source: anyhow!(SummarizedError {
                summary: format!("{target} reported an error"),
                message: format!("{target} reported: {error}"),
            }),
        })
    }
}

fn is_web_page(text: &str) -> bool {
    const DOCTYPE: &str = "<!doctype html";
    let prefix: String = text.trim_start().chars().take(DOCTYPE.len()).collect();
    let prefix = prefix.to_ascii_lowercase();
    prefix == DOCTYPE || prefix.starts_with("<html")
}
