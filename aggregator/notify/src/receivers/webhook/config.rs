//! Options of `webhook`.

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpOptions, OptionError};

use super::archive::AlertWebhook;
use super::destination::Destination;
use super::message::Signer;
use super::send::{Notifications, Webhook};
use crate::message::{Globals, Markup, MessageTemplates, Template};
use crate::options::{BuiltReceiver, Context, Mode, ReceiverConfig};
use crate::receivers::batches::{BatchReceiver, request_size};
use crate::receivers::google::IdTokenOptions;

/// Headers of every notification.
const OWN_HEADERS: [&str; 6] = [
    "content-type",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "x-attempt",
    "x-possible-duplicate",
];

/// Posts JSON to a URL. For programs such as response engines, set `mode: archive`: they then get
/// every alert in order, from the time at which the receiver is added.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookConfig {
    /// File with the secret that signs requests, as in Standard Webhooks. For a rotation, it can
    /// contain the new and the old secret on two lines.
    pub(super) secret_file: Option<PathBuf>,
    /// Template for the JSON body, for example `{"text": {{ text }}}`. Default: the alert as Falco
    /// prints it, with an object `tiercel`. The keys of this document are variables, and without
    /// `mode: archive` also `title`, `text`, `fields`, `color`, `link`, `links`, `alert` (the
    /// document) and `alerts` (those of the findings of a group).
    pub(super) body: Option<String>,
    /// Template for the variable `title` of `body`.
    pub(super) title: Option<String>,
    /// Template for the variable `text` of `body`.
    pub(super) text: Option<String>,
    /// Format in which the service reads texts. The variables `title`, `text`, `fields`, `output`,
    /// `output_fields` and `hostname` of `body` are escaped for it, so that a command line cannot
    /// add links; `alert` and `alerts` are not. Default: `plain`.
    pub(super) markup: Option<Markup>,
    /// With `mode: archive`: the most alerts in one request, up to 1000. Above 1, the body is an
    /// array. Default: 1.
    pub(super) batch_size: Option<NonZeroUsize>,
    /// Sends an ID token of Google, as Cloud Run and Cloud Run functions require. Can have
    /// `audience` and `credentials_file`.
    pub(super) google_id_token: Option<IdTokenOptions>,
}

impl ReceiverConfig for WebhookConfig {
    const KIND: &'static str = "webhook";
    const EXAMPLE: &'static str =
        "url: https://example.org/alerts\nsecret_file: /etc/tiercel/secrets/webhook-secret";
    const MODES: &'static [Mode] = &[Mode::Notify, Mode::Archive];
    type Shared = HttpOptions;

    fn build(self, http: HttpOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        let keys_of_other_mode = match context.mode {
            Mode::Notify => vec![("batch_size", self.batch_size.is_some())],
            Mode::Archive => self.message_keys().collect(),
        };
        if let Some((key, _)) = keys_of_other_mode.into_iter().find(|(_, is_set)| *is_set) {
            return Err(OptionError {
                key,
                reason: "has no effect in this mode; remove it, or change `mode`".to_owned(),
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
            .map(|source| Template::archive_one(source, &Globals::default()));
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
    ) -> Result<Webhook<Notifications>, OptionError> {
        let destination = self.destination(http)?;
        let signer = self.signer()?;
        let body = Notifications {
            signer,
            templates: self.templates(external_url)?,
            updates: None,
            webhook_key: None,
        };
        Ok(Webhook { destination, body })
    }

    fn destination(&self, http: &HttpOptions) -> Result<Destination, OptionError> {
        let client = http.client(&OWN_HEADERS)?;
        let id_tokens = self
            .google_id_token
            .clone()
            .map(|options| options.source(http))
            .transpose()?;
        Ok(Destination {
            client,
            content_type: "application/json".to_owned(),
            id_tokens,
            error: None,
        })
    }

    fn signer(&self) -> Result<Option<Signer>, OptionError> {
        let signer = self.secret_file.as_deref().map(read_secrets).transpose();
        signer.map_err(|error| OptionError::new("secret_file", error))
    }

    fn templates(
        &self,
        external_url: Option<&str>,
    ) -> Result<Option<MessageTemplates>, OptionError> {
        let Some(body) = &self.body else {
            return match self.message_keys().find(|(_, is_set)| *is_set) {
                None => Ok(None),
                Some((key, _)) => Err(OptionError {
                    key,
                    reason: "expected `body`, which uses it".to_owned(),
                }),
            };
        };

        let texts = [self.title.as_deref(), self.text.as_deref()];
        MessageTemplates::compile(
            body,
            texts,
            &Globals::default(),
            self.markup.unwrap_or_default(),
            external_url,
        )
        .map(Some)
    }

    /// The keys for the body of a notification, each with whether it is set.
    fn message_keys(&self) -> impl Iterator<Item = (&'static str, bool)> {
        [
            ("title", self.title.is_some()),
            ("text", self.text.is_some()),
            ("markup", self.markup.is_some()),
        ]
        .into_iter()
    }
}

fn read_secrets(path: &Path) -> Result<Signer, String> {
    let text = fs::read_to_string(path)
        .map_err(|error| format!("failed to read {}: {error}", path.display()))?;
    Signer::parse(&text).map_err(|reason| format!("{}: {reason}", path.display()))
}
