//! Makes a single attempt to post a notification, a message update or a batch of archived alerts.
//!
//! Some services respond to a new message with a *reference*, an identifier that is needed to
//! update the message or reply to it later.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use ring::hmac;
use serde_json::Value;
use tiercel_alert::Text;
use tiercel_http_client::RequestBuilder;
use tiercel_state::{ArchiveAlert, Notification, NotificationEvent};

use super::destination::Destination;
use super::message::{Request, Signer};
use super::updates::Updates;
use crate::message::{BatchContext, MessageTemplates, Template, document};
use crate::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};

/// Posts to a URL. `B` renders the body from either a notification or a batch of alerts.
#[derive(Debug)]
pub(crate) struct Webhook<B> {
    pub(crate) destination: Destination,
    pub(crate) body: B,
}

/// Settings for rendering, signing and updating notifications. `webhook_key` verifies the webhook
/// requests that the service sends to us.
#[derive(Debug)]
pub(crate) struct NotificationBody {
    pub(crate) signer: Option<Signer>,
    /// Body templates. If they are unset or fail to render, the body falls back to the
    /// notification's JSON document.
    pub(crate) templates: Option<MessageTemplates>,
    pub(crate) updates: Option<Updates>,
    pub(crate) wants_changes: bool,
    pub(crate) webhook_key: Option<hmac::Key>,
}

impl<B: fmt::Debug + Send + Sync> Receiver for Webhook<B> {
    fn target(&self) -> String {
        self.destination.client.target()
    }

    fn timeout(&self) -> Duration {
        self.destination.client.timeout()
    }
}

impl Webhook<NotificationBody> {
    async fn request(
        &self,
        request: RequestBuilder,
        notification: &Notification,
    ) -> Result<Value, DeliveryError> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();

        let NotificationBody {
            signer, templates, ..
        } = &self.body;
        let body = templates
            .as_ref()
            .and_then(|templates| templates.render(notification));
        let body = body.unwrap_or_else(|| document::render(notification));

        let Request { headers, body } = Request::new(notification, body, signer.as_ref(), now);
        self.destination
            .send(request.headers(headers).body(body))
            .await
    }

    /// Updates the existing message for the finding.
    async fn update(
        &self,
        updates: &Updates,
        notification: &Notification,
    ) -> Result<(), DeliveryError> {
        let client = &self.destination.client;
        let url = updates.url(client, notification);
        let url = url.map_err(|error| DeliveryError::Permanent {
            source: error.into(),
        })?;
        let thread_root = without_thread(notification);
        self.request(client.post_to(url), &thread_root)
            .await
            .map(drop)
    }

    /// Sends a new message, in a thread if the notification has one, and returns its reference.
    async fn create(&self, notification: &Notification) -> Result<Option<Text>, DeliveryError> {
        let new_message = Notification {
            reference: None,
            ..notification.clone()
        };
        let response = self
            .request(self.destination.client.post(), &new_message)
            .await?;
        Ok(self
            .body
            .updates
            .as_ref()
            .and_then(|updates| updates.reference(&response)))
    }
}

/// Returns a copy of the notification as a top-level message.
fn without_thread(notification: &Notification) -> Notification {
    Notification {
        thread: None,
        ..notification.clone()
    }
}

impl Notifier for Webhook<NotificationBody> {
    /// Updates the existing message, replies in its thread, or sends a new message. Returns the
    /// reference that later notifications about the finding should use. After a reply, the
    /// reference still points to the thread's first message.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            // Without `updates`, the service supports neither edits nor replies.
            let Some(updates) = &self.body.updates else {
                return self.create(&without_thread(notification)).await;
            };

            // If the finding already has a message and the service supports this update, edit that
            // message.
            let is_alert = notification.event == NotificationEvent::Alert;
            if notification.reference.is_some() && updates.supports(notification) {
                match self.update(updates, notification).await {
                    // The edit was rejected, for example because the message was deleted or is too
                    // old to edit. Send the alert as a new message.
                    Err(DeliveryError::Permanent { .. }) if is_alert => {}

                    // Also announce the update in the thread.
                    Ok(()) if updates.should_reply(notification) => {
                        return self
                            .create(notification)
                            .await
                            .map(|_| notification.thread.clone());
                    }
                    result => return result.map(|()| notification.reference.clone()),
                }
            }

            // Nothing was updated, so try replying in the thread. Fall back to a top-level message
            // if the reply is rejected.
            if updates.should_reply(notification) {
                match self.create(notification).await {
                    Err(DeliveryError::Permanent { .. }) => {}
                    result => return result.map(|_| notification.thread.clone()),
                }
            }

            self.create(&without_thread(notification)).await
        })
    }

    fn sends(&self, notification: &Notification) -> bool {
        if matches!(notification.event, NotificationEvent::Changed(_)) {
            return self.wants_changes();
        }

        let is_supported = self
            .body
            .updates
            .as_ref()
            .is_some_and(|updates| updates.supports(notification));
        notification.event == NotificationEvent::Alert
            || (is_supported && notification.reference.is_some())
    }

    fn wants_changes(&self) -> bool {
        self.body.wants_changes
    }

    fn take_warning(&self) -> Option<String> {
        self.body.templates.as_ref()?.take_warning()
    }

    fn webhook_key(&self) -> Option<&hmac::Key> {
        self.body.webhook_key.as_ref()
    }
}

/// In archive mode, the template renders a whole batch from the `alerts` variable.
impl Archive for Webhook<Template> {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let body = self.body.render(&BatchContext::new(alerts));
            let body = body.map_err(|error| DeliveryError::Permanent {
                source: error.into(),
            })?;
            self.destination
                .send(self.destination.client.post().body(body))
                .await?;
            Ok(Vec::new())
        })
    }

    fn take_warning(&self) -> Option<String> {
        self.body.take_warning()
    }
}
