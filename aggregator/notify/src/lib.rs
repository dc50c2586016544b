//! The receivers. A receiver renders a message, sends it once, and says whether a retry makes
//! sense. Routing, deduplication, limits and retries happen elsewhere.
//!
//! There are two modes. A [`Notifier`] gets what people have to see: notifications after
//! deduplication, grouping, silences and limits. An [`Archive`] gets every accepted alert in
//! batches, without a route. Some kinds support both.
//!
//! Start with these two traits, which are in this file. [`build`] in `registry.rs` turns the
//! configuration into [`Receivers`]. `message/` renders what a notification says, and `receivers/`
//! and `presets/` send it.
//!
//! # A new receiver
//!
//! If the service takes JSON over HTTP, write a preset: see `presets/mod.rs`. Otherwise copy
//! `receivers/webhook/` and add a line to `kinds` in `registry.rs`. The options of the new kind are
//! a type, and the rest follows from it: error messages with line and caret, and the JSON schema of
//! `aggregator.yaml`.
//!
//! ```ignore
//! /// Posts to a channel of Example Chat.
//! #[derive(Debug, Deserialize, JsonSchema)]
//! #[serde(deny_unknown_fields)]
//! pub(crate) struct ExampleChatConfig {
//!     /// Channel.
//!     channel: String,
//! }
//!
//! impl ReceiverConfig for ExampleChatConfig {
//!     const KIND: &'static str = "example_chat";
//!     const EXAMPLE: &'static str = "url: https://chat.example.org/api\nchannel: security";
//!     type Shared = HttpOptions; // URL, TLS, proxy, headers, credentials and timeout, in the same section
//!
//!     fn build(self, http: HttpOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
//!         let client = http.client(&[])?;
//!         Ok(BuiltReceiver::Notifier(Box::new(ExampleChatNotifier { client, channel: self.channel })))
//!     }
//! }
//! ```

mod archiving;
mod attempts;
mod examples;
mod filter;
#[cfg(test)]
mod http_tests;
mod message;
mod options;
mod presets;
mod receivers;
mod registry;
#[cfg(test)]
mod testing;

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use ring::hmac;

pub use archiving::{store_or_give_up, store_out_of_order};
pub use filter::{check_label, read_matchers};
pub use message::{AlertTemplate, TemplateError};

pub use attempts::{AttemptStats, LATENCY_BUCKETS_SECONDS};
pub use message::links::{ActionLink, LinkAction, LinkError};
pub use message::{escape_html, escape_markdown};
pub use options::DeliveryGuarantee;
pub use receivers::{InstrumentedNotifier, Receivers};
pub use registry::{build, schema};
use tiercel_alert::Text;
use tiercel_http_client::RequestError;
use tiercel_state::{ArchiveAlert, Notification, NotificationEvent};

/// What notifying and archiving receivers have in common.
pub trait Receiver: fmt::Debug + Send + Sync {
    /// The destination without secrets, for the receiver list.
    fn target(&self) -> String;

    /// Time limit of one attempt.
    fn timeout(&self) -> Duration;
}

/// Delivers notifications.
pub trait Notifier: Receiver {
    /// Delivers one notification once. Returns how the receiver identifies the message if it can
    /// update it: later notifications about the same finding contain this reference.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>>;

    /// Whether [`Self::deliver`] contacts the receiver. If not, its success says nothing about the
    /// receiver.
    fn sends(&self, notification: &Notification) -> bool {
        notification.event == NotificationEvent::Alert
    }

    /// Takes the last problem that did not prevent a delivery, such as a rejected recipient or a
    /// failed template.
    fn take_warning(&self) -> Option<String> {
        None
    }

    /// The HMAC key that verifies webhook calls from the service to Tiercel. With these calls, a
    /// service reports what people have done with a message.
    fn webhook_key(&self) -> Option<&hmac::Key> {
        None
    }
}

/// Stores every accepted alert.
pub trait Archive: Receiver {
    /// Stores a batch once and returns the alerts that the service rejected. A batch can be sent
    /// again, completely or in part: services that support it get the alert ID as the key.
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>>;

    /// Stores a single alert outside the ordered sequence of batches. The implementation must not
    /// overwrite or skip other alerts because of it.
    fn store_out_of_order<'a>(
        &'a self,
        alert: &'a ArchiveAlert,
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        self.store(std::slice::from_ref(alert))
    }

    fn batching(&self) -> Batching {
        Batching::default()
    }

    /// Takes the last problem that did not prevent storing an alert, such as a failed label.
    fn take_warning(&self) -> Option<String> {
        None
    }

    /// Whether this archive should get the alert.
    fn selects(&self, _: &ArchiveAlert) -> bool {
        true
    }

    /// Whether a newly configured archive starts with the oldest alert of the history.
    fn gets_earlier_alerts(&self) -> bool {
        true
    }
}

/// When an archive gets a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batching {
    /// The largest batch. After a failure of the leader, at most one batch is sent twice.
    pub alerts_max: usize,
    /// How long the first alert of a smaller batch waits for further ones.
    pub interval: Duration,
}

impl Default for Batching {
    /// Batches of up to about 2 MiB, which are sent without waiting.
    fn default() -> Self {
        Self {
            alerts_max: 1_000,
            interval: Duration::ZERO,
        }
    }
}

/// An alert that the service of an archive did not accept, and for which it does not suggest a
/// retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedAlert {
    pub alert_id: String,
    /// The reason, as given by the service.
    pub reason: String,
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// A retry may succeed.
    #[error("{source:#}")]
    Retryable {
        /// Pause that the receiver asked for.
        after: Option<Duration>,
        /// Whether the receiver may have processed the request despite the error. The retry is then
        /// marked as a possible duplicate.
        may_have_arrived: bool,
        source: anyhow::Error,
    },
    /// Every retry would fail.
    #[error("{source:#}")]
    Permanent { source: anyhow::Error },
}

/// A failure that the content of the request may have caused. A web firewall, for example, responds
/// to the text of an attack with any status that its operator has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The server blames the request.
    OfRequest,
    /// The server blames itself, which is usually true. Only repeated failures cast doubt on that.
    AsOutage,
}

impl Refusal {
    /// Returns how often a refused request is repeated before its content counts as the cause. The
    /// repetitions begin after the server has accepted another request. With `doubts_outage`, more
    /// are needed, because a server in trouble fails some requests by chance.
    pub fn repetitions(doubts_outage: bool) -> usize {
        if doubts_outage { 5 } else { 1 }
    }
}

impl DeliveryError {
    /// Returns how the server has refused the request. Returns `None` if there was no response, or
    /// if the response asks for a pause with status 429.
    pub fn refusal(&self) -> Option<Refusal> {
        let Self::Retryable { after, source, .. } = self else {
            return Some(Refusal::OfRequest);
        };

        match source.downcast_ref::<RequestError>()?.status?.as_u16() {
            429 if after.is_some() => None,
            408 | 425 | 429 => Some(Refusal::AsOutage),
            400..500 => Some(Refusal::OfRequest),
            _ => Some(Refusal::AsOutage),
        }
    }

    /// Whether the receiver may have processed the request despite the error.
    pub fn may_have_arrived(&self) -> bool {
        matches!(
            self,
            Self::Retryable {
                may_have_arrived: true,
                ..
            }
        )
    }

    /// Returns an error after which a retry may succeed, and for which no pause was requested.
    pub(crate) fn retryable(may_have_arrived: bool, source: impl Into<anyhow::Error>) -> Self {
        Self::Retryable {
            after: None,
            may_have_arrived,
            source: source.into(),
        }
    }
}

impl From<RequestError> for DeliveryError {
    fn from(error: RequestError) -> Self {
        if !error.retryable {
            return Self::Permanent {
                source: error.into(),
            };
        }

        let RequestError {
            retry_after,
            may_have_arrived,
            ..
        } = error;
        Self::Retryable {
            after: retry_after,
            may_have_arrived,
            source: error.into(),
        }
    }
}
