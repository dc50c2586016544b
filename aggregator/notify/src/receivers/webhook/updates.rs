//! Support for services that allow editing a message or changing an incident's status.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use tiercel_alert::Text;
use tiercel_http_client::{HttpClient, Url};
use tiercel_state::Notification;

use crate::message::{Message, Template, TemplateError, event_name};

/// Maximum size of the reference that identifies a message in the service. References must stay
/// small because every member stores them.
const REFERENCE_BYTES_MAX: usize = 256;

/// A preset's update configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateOptions {
    /// The events that trigger an update: `alert` when the finding recurs, and the status changes
    /// `open`, `acknowledged`, `resolved` and `expired`.
    on: Vec<String>,
    /// The URL for updates, relative to the URL for new messages. By default, both use the same
    /// URL.
    #[serde(default)]
    url: String,
    /// The fields that identify a message, as JSON pointers into the response that the service
    /// returns when the message is created.
    #[serde(default)]
    reference: BTreeMap<String, String>,
    /// Whether the service supports threads. If so, updates that need attention are posted as
    /// replies to the original message.
    #[serde(default)]
    threads: bool,
}

/// [`UpdateOptions`] with the URL template compiled.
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
            .any(|name| name == event_name(&notification.event))
    }

    /// Whether to post the notification as a thread reply, so that people notice it.
    pub(super) fn should_reply(&self, notification: &Notification) -> bool {
        self.options.threads && notification.thread.is_some()
    }

    pub(super) fn url(
        &self,
        client: &HttpClient,
        notification: &Notification,
    ) -> Result<Url, TemplateError> {
        let url = self.url.render(&Message::new(notification, None))?;
        client
            .resolve_url(&url)
            .ok_or(TemplateError::InvalidUrl(url))
    }

    /// Extracts a new message's reference from the response. Returns `None` if the reference is too
    /// long or missing, in which case the message can't be updated. For example, Slack's incoming
    /// webhooks don't return a reference.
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
