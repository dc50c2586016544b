//! Posts a notification once.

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
use crate::message::{Alerts, MessageTemplates, Template, document};
use crate::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};

/// Posts to one URL what `B` renders: notifications, or batches of alerts.
#[derive(Debug)]
pub(crate) struct Webhook<B> {
    pub(crate) destination: Destination,
    pub(crate) body: B,
}

/// Renders and signs notifications.
#[derive(Debug)]
pub(crate) struct Notifications {
    pub(crate) signer: Option<Signer>,
    /// The templates for the body. If there are none, or if they fail, the body is the JSON
    /// document of the notification.
    pub(crate) templates: Option<MessageTemplates>,
    pub(crate) updates: Option<Updates>,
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

impl Webhook<Notifications> {
    async fn request(
        &self,
        request: RequestBuilder,
        notification: &Notification,
    ) -> Result<Value, DeliveryError> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();

        let Notifications {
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

    /// Changes the earlier message about the finding.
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
        let first = outside_thread(notification);
        self.request(client.post_to(url), &first).await.map(drop)
    }

    /// Sends a new message, in a thread if the notification has one, and returns its reference.
    async fn create(&self, notification: &Notification) -> Result<Option<Text>, DeliveryError> {
        let new = Notification {
            reference: None,
            ..notification.clone()
        };
        let response = self.request(self.destination.client.post(), &new).await?;
        Ok(self
            .body
            .updates
            .as_ref()
            .and_then(|updates| updates.reference(&response)))
    }
}

/// Returns a copy of the notification that is not a reply in a thread.
fn outside_thread(notification: &Notification) -> Notification {
    Notification {
        thread: None,
        ..notification.clone()
    }
}

impl Notifier for Webhook<Notifications> {
    /// Updates the earlier message, replies in its thread, or sends a new message. Returns the
    /// reference that later notifications about the finding will use. After a reply, that remains
    /// the first message of the thread.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            // A service without `updates` can neither change a message nor reply to it.
            let Some(updates) = &self.body.updates else {
                return self.create(&outside_thread(notification)).await;
            };

            // `reference` identifies an earlier message about the finding. That message is updated,
            // if the service can do that. `is_alert` tells a new alert from a change of the status,
            // such as an acknowledgement.
            let is_alert = notification.event == NotificationEvent::Alert;
            if notification.reference.is_some() && updates.supports(notification) {
                match self.update(updates, notification).await {
                    // The message was deleted or is too old to be changed, so a new one is sent.
                    Err(DeliveryError::Permanent { .. }) if is_alert => {}

                    // The message is updated, and the change also gets a reply in its thread.
                    Ok(()) if updates.has_reply(notification) => {
                        return self
                            .create(notification)
                            .await
                            .map(|_| notification.thread.clone());
                    }
                    result => return result.map(|()| notification.reference.clone()),
                }
            }

            // Without an update, try a reply in the thread. If the service rejects the reply, send
            // a message outside the thread.
            if updates.has_reply(notification) {
                match self.create(notification).await {
                    Err(DeliveryError::Permanent { .. }) => {}
                    result => return result.map(|_| notification.thread.clone()),
                }
            }

            self.create(&outside_thread(notification)).await
        })
    }

    fn sends(&self, notification: &Notification) -> bool {
        let is_supported = self
            .body
            .updates
            .as_ref()
            .is_some_and(|updates| updates.supports(notification));
        notification.event == NotificationEvent::Alert
            || (is_supported && notification.reference.is_some())
    }

    fn take_warning(&self) -> Option<String> {
        self.body.templates.as_ref()?.take_warning()
    }

    fn webhook_key(&self) -> Option<&hmac::Key> {
        self.body.webhook_key.as_ref()
    }
}

/// A webhook as an archive: its template renders a whole batch, which is the variable `alerts`.
impl Archive for Webhook<Template> {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let body = self.body.render(&Alerts::new(alerts));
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
