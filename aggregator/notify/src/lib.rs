//! Alert receivers. A receiver renders a message, makes a single delivery attempt, and reports
//! whether a failure is retryable. Routing, deduplication, rate limiting and retries are handled
//! elsewhere.
//!
//! There are two modes, and some receiver types support both. A [`Notifier`] sends the
//! notifications that remain after deduplication, grouping, silences and rate limits. An
//! [`Archive`] bypasses routing and gets every accepted alert in batches.
//!
//! Those two traits are the best place to start.
//!
//! # Modules
//!
//! - `registry` lists the receiver types. Its [`build`] function creates [`Receivers`] from the
//!   configuration.
//! - `message` renders notifications.
//! - `receivers` contains the receiver types that are written in Rust. `presets` implements the
//!   rest, each defined by one file in the crate's top-level `presets/` directory.
//! - `archiving` distinguishes a rejected alert from an archive outage, so that an outage doesn't
//!   create dead letters.
//!
//! # Adding a receiver
//!
//! If the service accepts JSON over HTTP, write a preset (see `presets/mod.rs`). Otherwise, copy
//! `receivers/webhook/` and add an entry to `kinds` in `registry.rs`. Define the options as a
//! struct; configuration diagnostics and the `shared.yaml` JSON schema are derived from it.
//!
//! ```ignore
//! /// Posts to an Example Chat channel.
//! #[derive(Debug, Deserialize, JsonSchema)]
//! #[serde(deny_unknown_fields)]
//! pub(crate) struct ExampleChatConfig {
//!     /// The channel to post to.
//!     channel: String,
//! }
//!
//! impl ReceiverConfig for ExampleChatConfig {
//!     const KIND: &'static str = "example_chat";
//!     const EXAMPLE: &'static str = "url: https://chat.example.org/api\nchannel: security";
//!     type Shared = HttpOptions; // Adds URL, TLS, proxy, header, credential and timeout options.
//!
//!     fn build(self, http: HttpOptions, _: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
//!         let client = http.client(&[])?;
//!         let notifier = ExampleChatNotifier { client, channel: self.channel };
//!         Ok(BuiltReceiver::Notifier(Box::new(notifier)))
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
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ring::hmac;
use serde::{Deserialize, Serialize};

pub use archiving::{store_or_skip, store_out_of_order, store_test_alert};
pub use filter::{CustomFields, check_label, read_matchers};
pub use message::{AlertTemplate, TemplateError};

pub use attempts::{AttemptStats, LATENCY_BUCKETS_SECONDS};
pub use message::links::{ActionLink, LinkAction, LinkError};
pub use message::{dry_run, escape_html, escape_markdown, summarize};
pub use options::DeliveryGuarantee;
pub use receivers::{InstrumentedNotifier, Receivers};
pub use registry::{build, schema};
use tiercel_alert::Text;
use tiercel_http_client::{RequestError, summarize_error};
use tiercel_state::{ArchiveAlert, Notification, NotificationEvent};

/// Behavior common to notifiers and archives.
pub trait Receiver: fmt::Debug + Send + Sync {
    /// The destination to show in the receiver list, with secrets removed.
    fn target(&self) -> String;

    /// The timeout for a single attempt.
    fn timeout(&self) -> Duration;
}

/// Delivers notifications.
pub trait Notifier: Receiver {
    /// Makes a single delivery attempt. If the service supports updating messages, returns a
    /// message reference, which is included in later notifications for the same finding.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>>;

    /// Whether [`Self::deliver`] would contact the service for this notification. If not, a
    /// successful delivery doesn't imply that the service is healthy.
    fn sends(&self, notification: &Notification) -> bool {
        notification.event == NotificationEvent::Alert
    }

    /// Whether the receiver subscribes to changes in an incident's status or assignee.
    fn wants_changes(&self) -> bool {
        false
    }

    /// Takes the latest nonfatal error, such as a rejected recipient or a template failure. Viewers
    /// can read it, so it must not quote the receiver.
    fn take_warning(&self) -> Option<String> {
        None
    }

    /// The HMAC key for verifying incoming webhooks, which the service sends when a user acts on a
    /// message.
    fn webhook_key(&self) -> Option<&hmac::Key> {
        None
    }
}

/// Stores every accepted alert.
pub trait Archive: Receiver {
    /// Makes a single attempt to store a batch, and returns any alerts that the service rejected.
    /// All or part of a batch may be resent, so the alert ID is used as an idempotency key where
    /// supported.
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>>;

    /// Stores a single alert outside the normal batch order. This must not cause other alerts to be
    /// overwritten or skipped.
    fn store_out_of_order<'a>(
        &'a self,
        alert: &'a ArchiveAlert,
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        self.store(std::slice::from_ref(alert))
    }

    fn batching(&self) -> Batching {
        Batching::default()
    }

    /// Takes the latest nonfatal error, such as a label that failed to render. Viewers can read it,
    /// so it must not quote the receiver.
    fn take_warning(&self) -> Option<String> {
        None
    }

    /// Whether this archive should get the alert.
    fn selects(&self, _: &ArchiveAlert) -> bool {
        true
    }

    /// Whether a newly configured archive is backfilled from the start of the history.
    fn wants_backfill(&self) -> bool {
        true
    }

    /// Returns the archive for incident activity, if this receiver stores activity too. Each
    /// "alert" sent to it is one message with journal entries.
    fn activity(&self) -> Option<Arc<dyn Archive>> {
        None
    }
}

/// An archive's batching policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batching {
    /// The maximum batch size. At most one batch is resent after a leader failure.
    pub alerts_max: usize,
    /// How long to wait for a partial batch to fill, measured from its first alert.
    pub interval: Duration,
}

impl Default for Batching {
    /// Sends batches of up to about 2 MiB with no delay.
    fn default() -> Self {
        Self {
            alerts_max: 1_000,
            interval: Duration::ZERO,
        }
    }
}

/// An alert that an archive service rejected with a non-retryable error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedAlert {
    pub alert_id: String,
    /// The reason, as given by the service. May contain secrets.
    pub reason: String,
    /// The reason in our own words, which viewers may read.
    pub summary: String,
}

impl RejectedAlert {
    pub(crate) fn new(alert_id: String, reason: String) -> Self {
        Self {
            alert_id,
            reason,
            summary: "the archive rejected the alert".to_owned(),
        }
    }
}

/// An error from a delivery attempt. Its message may quote the receiver and therefore contain
/// secrets, so only admins and the log get it. Everyone else gets the [summary](Self::summary).
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// A retry may succeed.
    #[error("{source:#}")]
    Retryable {
        /// The retry delay requested by the receiver.
        after: Option<Duration>,
        /// Whether the receiver may have processed the request despite the error. The retry is then
        /// marked as a possible duplicate.
        may_have_arrived: bool,
        source: anyhow::Error,
    },
    /// Retrying won't help.
    #[error("{source:#}")]
    Permanent { source: anyhow::Error },
}

/// A failure that may have been caused by the request's content. For example, a web application
/// firewall that sees an attack payload can respond with any status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectionKind {
    /// The server reported a problem with the request.
    ClientError,
    /// The server reported an outage. The request's content is only suspected if the same request
    /// keeps failing.
    ServerError,
}

impl RejectionKind {
    /// Returns how many times to retry a rejected request before concluding that its content is the
    /// cause. These retries happen after the server has accepted a different request.
    ///
    /// If `distrust_server_errors` is set, server errors count as rejections too. Confirming a
    /// rejection then takes more retries, because an unhealthy server fails requests at random.
    pub fn retries_to_confirm(distrust_server_errors: bool) -> usize {
        if distrust_server_errors { 5 } else { 1 }
    }
}

impl DeliveryError {
    /// Describes the error without quoting the receiver.
    pub fn summary(&self) -> String {
        let (Self::Retryable { source, .. } | Self::Permanent { source }) = self;
        summarize_error(source)
    }

    /// Classifies the server's rejection. Permanent errors always count as client errors. A
    /// retryable error yields `None` if there was no HTTP response, or if it's a 429 that specifies
    /// a retry delay.
    pub fn rejection_kind(&self) -> Option<RejectionKind> {
        let Self::Retryable { after, source, .. } = self else {
            return Some(RejectionKind::ClientError);
        };

        match source.downcast_ref::<RequestError>()?.status?.as_u16() {
            429 if after.is_some() => None,
            408 | 425 | 429 => Some(RejectionKind::ServerError),
            400..500 => Some(RejectionKind::ClientError),
            _ => Some(RejectionKind::ServerError),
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

    /// Creates a retryable error with no requested delay.
    pub fn retryable(may_have_arrived: bool, source: impl Into<anyhow::Error>) -> Self {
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
