//! Webhook receiver configuration.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

use super::archive::AlertWebhook;
use super::destination::Destination;
use super::message::Signer;
use super::send::{NotificationBody, Webhook};
use crate::message::{Globals, Markup, MessageTemplates, Template};
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, request_size};
use crate::receivers::google::IdTokenOptions;

/// Headers that the receiver sets itself.
const RESERVED_HEADERS: [&str; 6] = [
    "content-type",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "x-attempt",
    "x-possible-duplicate",
];

/// Posts JSON to a URL. For integrations such as response engines, set `mode: archive` to send
/// every alert in order, starting when the receiver is added.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookConfig {
    /// File that contains the Standard Webhooks signing secret. To rotate the secret, put the new
    /// and old values on separate lines.
    pub(super) secret_file: Option<PathBuf>,
    /// JSON body template, such as `{"text": {{ text }}}`. Default: a document that contains the
    /// alert in Falco's format, plus a `tiercel` object. Each key in the default document is
    /// available as a template variable. In `notify` mode, you can also use `title`, `text`,
    /// `fields`, `color`, `link`, `links`, `alert` (the whole document) and `alerts` (one document
    /// per finding in a grouped notification).
    pub(super) body: Option<String>,
    /// Template for the `title` variable in `body`.
    pub(super) title: Option<String>,
    /// Template for the `text` variable in `body`.
    pub(super) text: Option<String>,
    /// Markup language that the receiving service renders. The `title`, `text`, `fields`, `output`,
    /// `output_fields` and `hostname` variables in `body` are escaped accordingly, so an attacker
    /// can't inject links through a command line. `alert` and `alerts` are not escaped. Default:
    /// `plain`.
    pub(super) markup: Option<Markup>,
    /// Whether to also post when the status, assignee or classification changes for an incident
    /// that this receiver was notified about. Default: false.
    pub(super) incident_changes: Option<bool>,
    /// Maximum number of alerts per request in `archive` mode, up to 1000. If greater than 1, the
    /// body is an array. Default: 1.
    pub(super) batch_size: Option<NonZeroUsize>,
    /// Authenticates with a Google ID token, as required by Cloud Run and Cloud Run functions.
    /// Accepts `audience` and `credentials_file`.
    pub(super) google_id_token: Option<IdTokenOptions>,
}

impl ReceiverConfig for WebhookConfig {
    const KIND: &'static str = "webhook";
    const EXAMPLE: &'static str =
        "url: https://example.org/alerts\nsecret_file: /etc/tiercel/secrets/webhook-secret";
    const MODES: &'static [Mode] = &[Mode::Notify, Mode::Archive];
    type Shared = HttpOptions;

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let inapplicable_keys = match context.mode {
            Mode::Notify => vec![("batch_size", self.batch_size.is_some())],
            Mode::Archive => self
                .template_keys()
                .chain([("incident_changes", self.incident_changes.is_some())])
                .collect(),
        };
        if let Some((key, _)) = inapplicable_keys.into_iter().find(|(_, is_set)| *is_set) {
            return Err(OptionError {
                key,
                reason: "has no effect in this mode; remove it or change `mode`".to_owned(),
            });
        }

        if context.mode == Mode::Notify {
            return Ok(BuiltReceiver::Notifier(Box::new(
                self.notifier(&http, context.external_url)?,
            )));
        }

        let default_size = 1;
        let batch_size = request_size(self.batch_size, default_size)?;
        let body = self
            .body
            .as_deref()
            .map(|source| Template::alert_json(source, &Globals::default()));
        let body = body
            .transpose()
            .map_err(|error| OptionError::new("body", error))?;
        let webhook = AlertWebhook {
            destination: self.destination(&http)?,
            signer: self.signer()?,
            body,
            batch_size,
        };
        Ok(BatchReceiver::build(webhook, context.mode))
    }
}

impl WebhookConfig {
    pub(super) fn notifier(
        self,
        http: &HttpOptions,
        external_url: Option<&str>,
    ) -> Result<Webhook<NotificationBody>, OptionError> {
        let destination = self.destination(http)?;
        let signer = self.signer()?;
        let body = NotificationBody {
            signer,
            templates: self.templates(external_url)?,
            updates: None,
            wants_changes: self.incident_changes == Some(true),
            webhook_key: None,
        };
        Ok(Webhook { destination, body })
    }

    fn destination(&self, http: &HttpOptions) -> Result<Destination, OptionError> {
        let client = http.client(&RESERVED_HEADERS)?;
        let id_tokens = self
            .google_id_token
            .clone()
            .map(|options| options.source(http))
            .transpose()?;
        Ok(Destination {
            client,
            content_type: "application/json".to_owned(),
            id_tokens,
            error_template: None,
        })
    }

    fn signer(&self) -> Result<Option<Signer>, OptionError> {
        let signer = self.secret_file.as_deref().map(load_signer).transpose();
        signer.map_err(|error| OptionError::new("secret_file", error))
    }

    fn templates(
        &self,
        external_url: Option<&str>,
    ) -> Result<Option<MessageTemplates>, OptionError> {
        let Some(body) = &self.body else {
            return match self.template_keys().find(|(_, is_set)| *is_set) {
                None => Ok(None),
                Some((key, _)) => Err(OptionError {
                    key,
                    reason: "requires `body`".to_owned(),
                }),
            };
        };

        let title_and_text = [self.title.as_deref(), self.text.as_deref()];
        MessageTemplates::compile(
            body,
            title_and_text,
            &Globals::default(),
            self.markup.unwrap_or_default(),
            external_url,
        )
        .map(Some)
    }

    /// Returns the keys that customize a notification's `body`, and whether each is set.
    fn template_keys(&self) -> impl Iterator<Item = (&'static str, bool)> {
        [
            ("title", self.title.is_some()),
            ("text", self.text.is_some()),
            ("markup", self.markup.is_some()),
        ]
        .into_iter()
    }
}

fn load_signer(path: &Path) -> Result<Signer, String> {
    let text = tiercel_disk::read_to_string(path)
        .map_err(|error| format!("failed to read {}: {error}", path.display()))?;
    Signer::parse(&text).map_err(|reason| format!("{}: {reason}", path.display()))
}
