//! Services that can change what they have received: messages, and incidents with a status.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use tiercel_alert::Text;
use tiercel_http_client::{HttpClient, Url};
use tiercel_state::Notification;

use crate::message::{Message, Template, TemplateError, event};

/// Size limit for the reference that identifies a message at the service. Every member stores it.
const REFERENCE_BYTES_MAX: usize = 256;

/// How a preset describes updates.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateOptions {
    /// What the service gets as an update: `alert` if the finding repeats, and the changes `open`,
    /// `acknowledged`, `resolved` and `expired`.
    on: Vec<String>,
    /// The URL for updates, relative to the URL for new messages. By default they are the same.
    #[serde(default)]
    url: String,
    /// What identifies the message, with JSON pointers into the response to the first request.
    #[serde(default)]
    reference: BTreeMap<String, String>,
    /// Whether messages have threads. What people have to notice is then a reply to the first
    /// message.
    #[serde(default)]
    threads: bool,
}

/// Updates of one service.
#[derive(Debug)]
pub(crate) struct Updates {
    options: UpdateOptions,
    url: Template,
}

impl Updates {
    pub(crate) fn new(options: &UpdateOptions) -> Result<Self, TemplateError> {
        Ok(Self {
            url: Template::text(&options.url)?,
            options: options.clone(),
        })
    }

    pub(super) fn supports(&self, notification: &Notification) -> bool {
        self.options
            .on
            .iter()
            .any(|name| name == event(&notification.event))
    }

    /// Whether the notification is sent as a reply in a thread, so that people notice it.
    pub(super) fn has_reply(&self, notification: &Notification) -> bool {
        self.options.threads && notification.thread.is_some()
    }

    pub(super) fn url(
        &self,
        client: &HttpClient,
        notification: &Notification,
    ) -> Result<Url, TemplateError> {
        let url = self.url.render(&Message::new(notification, None))?;
        client
            .url_relative(&url)
            .ok_or(TemplateError::InvalidUrl(url))
    }

    /// Extracts the reference to a new message from the response. If the response has none, as with
    /// incoming webhooks, the message cannot be updated.
    pub(super) fn reference(&self, response: &Value) -> Option<Text> {
        let pointers = &self.options.reference;
        if pointers.is_empty() {
            return Some(Text::default());
        }

        let values = pointers
            .iter()
            .map(|(name, pointer)| Some((name, response.pointer(pointer)?)));
        let values = serde_json::to_string(&values.collect::<Option<BTreeMap<_, _>>>()?).ok()?;
        (values.len() <= REFERENCE_BYTES_MAX).then(|| values.into())
    }
}
