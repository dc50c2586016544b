//! The configured receivers by name, with statistics of their attempts.

#[cfg(feature = "cloud")]
pub(crate) mod aws;
#[cfg_attr(
    not(feature = "cloud"),
    expect(dead_code, reason = "all object stores are cloud services")
)]
pub(crate) mod batches;
#[cfg(feature = "brokers")]
mod broker;
#[cfg(feature = "cloud")]
pub(crate) mod cloud;
pub(crate) mod elasticsearch;
mod endpoint;
pub(crate) mod file;
#[cfg_attr(not(feature = "cloud"), path = "no_google.rs")]
pub(crate) mod google;
#[cfg(feature = "kafka")]
pub(crate) mod kafka;
#[cfg(feature = "mqtt")]
pub(crate) mod mqtt;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(any(feature = "kafka", feature = "smtp"))]
mod oauth;
pub(crate) mod policy_report;
#[cfg(feature = "postgresql")]
pub(crate) mod postgresql;
#[cfg(feature = "rabbitmq")]
pub(crate) mod rabbitmq;
pub(crate) mod redis;
#[cfg(feature = "smtp")]
pub(crate) mod smtp;
pub(crate) mod splunk;
pub(crate) mod statsd;
pub(crate) mod stdout;
pub(crate) mod syslog;
pub(crate) mod webhook;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use ring::hmac;
use tiercel_alert::Text;
use tiercel_state::Notification;

use super::{Archive, DeliveryError, DeliveryGuarantee, Notifier, Receiver};
use crate::attempts::{AttemptStats, KindMetrics};

/// The receivers by name.
#[derive(Debug, Default)]
pub struct Receivers {
    notifiers: BTreeMap<String, InstrumentedNotifier>,
    archives: BTreeMap<String, Arc<dyn Archive>>,
    unavailable: BTreeSet<String>,
    /// The kind of each receiver, and whether people read its messages.
    kinds: BTreeMap<String, (&'static str, bool)>,
}

impl Receivers {
    pub fn insert_archive(&mut self, name: String, archive: Arc<dyn Archive>) {
        self.archives.insert(name, archive);
    }

    /// Adds a notifying receiver with the default guarantee.
    pub fn insert(&mut self, name: String, notifier: Box<dyn Notifier>) {
        self.insert_with(name, notifier, DeliveryGuarantee::AtLeastOnce, true);
    }

    /// Adds a notifying receiver. Without `action_links`, nobody can acknowledge or silence
    /// incidents with its messages.
    pub fn insert_with(
        &mut self,
        name: String,
        notifier: Box<dyn Notifier>,
        delivery: DeliveryGuarantee,
        action_links: bool,
    ) {
        let notifier = InstrumentedNotifier {
            inner: notifier,
            delivery,
            action_links,
            stats: Arc::default(),
            kind_metrics: OnceLock::new(),
        };
        self.notifiers.insert(name, notifier);
    }

    /// Sets the kind of a receiver, for metrics and the receiver list.
    pub(crate) fn set_kind(&mut self, name: &str, kind: &'static str, is_for_people: bool) {
        self.kinds.insert(name.to_owned(), (kind, is_for_people));
    }

    /// Whether people read the messages of a receiver: it is a chat, mail or a pager.
    pub fn is_for_people(&self, name: &str) -> bool {
        self.kinds
            .get(name)
            .is_some_and(|(_, is_for_people)| *is_for_people)
    }

    /// Returns the kind of a receiver, such as `webhook`.
    pub fn kind(&self, name: &str) -> &'static str {
        self.kinds.get(name).map_or("", |(kind, _)| kind)
    }

    /// Adds a receiver that this node cannot use, for example because a file is missing.
    pub(crate) fn insert_unavailable(&mut self, name: String) {
        self.unavailable.insert(name);
    }

    /// Whether the receiver is configured, but this node cannot use it.
    pub fn is_unavailable(&self, name: &str) -> bool {
        self.unavailable.contains(name)
    }

    /// Returns the names of the receivers that this node cannot use.
    pub fn unavailable(&self) -> impl Iterator<Item = &str> {
        self.unavailable.iter().map(String::as_str)
    }

    /// Takes over the statistics from the receivers in `previous` that have the same name and kind.
    pub fn continue_stats(&mut self, previous: &Self) {
        for (name, notifier) in &mut self.notifiers {
            let is_same = self.kinds.get(name) == previous.kinds.get(name);
            if let Some(previous) = previous.get(name).filter(|_| is_same) {
                notifier.stats = previous.stats.clone();
            }
        }
    }

    /// Starts exporting attempts by receiver kind, from zero for a new kind. Call this when the
    /// receivers become active, so that validating a configuration creates no series.
    pub fn register_metrics(&self) {
        for (name, notifier) in &self.notifiers {
            notifier
                .kind_metrics
                .get_or_init(|| KindMetrics::register(self.kind(name)));
        }
    }

    /// Returns a notifying receiver.
    pub fn get(&self, name: &str) -> Option<&InstrumentedNotifier> {
        self.notifiers.get(name)
    }

    pub fn archive(&self, name: &str) -> Option<&Arc<dyn Archive>> {
        self.archives.get(name)
    }

    /// Returns the archives by name.
    pub fn archives(&self) -> impl Iterator<Item = (&str, &Arc<dyn Archive>)> {
        self.archives
            .iter()
            .map(|(name, archive)| (name.as_str(), archive))
    }

    /// Returns the notifying receivers by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &InstrumentedNotifier)> {
        self.notifiers
            .iter()
            .map(|(name, notifier)| (name.as_str(), notifier))
    }
}

/// A receiver with statistics.
#[derive(Debug)]
pub struct InstrumentedNotifier {
    inner: Box<dyn Notifier>,
    delivery: DeliveryGuarantee,
    action_links: bool,
    /// Shared with the previous receiver of the same name, whose last attempts may still be in
    /// progress.
    stats: Arc<Mutex<AttemptStats>>,
    /// Set by [`Receivers::register_metrics`].
    kind_metrics: OnceLock<KindMetrics>,
}

impl InstrumentedNotifier {
    /// Whether a notification fails, instead of being sent again, when its result is unknown.
    pub fn is_at_most_once(&self) -> bool {
        self.delivery == DeliveryGuarantee::AtMostOnce
    }

    /// Delivers one notification once, within `limit` and the time limit of the receiver.
    pub async fn deliver_within(
        &self,
        limit: Duration,
        notification: &Notification,
    ) -> Result<Option<Text>, DeliveryError> {
        tokio::time::timeout(limit.min(self.timeout()), self.deliver(notification))
            .await
            .unwrap_or_else(|_| {
                Err(DeliveryError::retryable(
                    true,
                    anyhow::anyhow!("the receiver did not respond in time"),
                ))
            })
    }

    /// Returns the statistics.
    pub fn stats(&self) -> AttemptStats {
        self.stats.lock().clone()
    }
}

impl Receiver for InstrumentedNotifier {
    fn target(&self) -> String {
        self.inner.target()
    }

    fn timeout(&self) -> Duration {
        self.inner.timeout()
    }
}

impl Notifier for InstrumentedNotifier {
    /// Delivers through the wrapped notifier, and records the result in the statistics. If there is
    /// nothing to send, the reference to the earlier message stays as it is.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async move {
            if !self.sends(notification) {
                return Ok(notification.reference.clone());
            }

            let started = Instant::now();

            // Without the key that signs them, a message gets no links to acknowledge or silence.
            let without_links = (!self.action_links).then(|| Notification {
                link_key: None,
                ..notification.clone()
            });
            let delivered = self
                .inner
                .deliver(without_links.as_ref().unwrap_or(notification))
                .await;

            let (error, took) = (delivered.as_ref().err(), started.elapsed());
            self.stats.lock().record(error, took);
            if let Some(metrics) = self.kind_metrics.get() {
                metrics.record(error, took);
            }
            delivered
        })
    }

    fn sends(&self, notification: &Notification) -> bool {
        self.inner.sends(notification)
    }

    fn take_warning(&self) -> Option<String> {
        self.inner.take_warning()
    }

    fn webhook_key(&self) -> Option<&hmac::Key> {
        self.inner.webhook_key()
    }
}

#[cfg(test)]
mod tests {
    use super::file::LineFile;
    use super::*;
    use crate::examples;

    #[tokio::test]
    async fn attempts_are_counted_by_result() {
        let directory = tempfile::tempdir().unwrap();
        let mut receivers = Receivers::default();
        let file = LineFile::new(directory.path().join("alerts.jsonl"));
        receivers.insert("audit".to_owned(), Box::new(file));
        let audit = receivers.get("audit").unwrap();
        audit.deliver(&examples::finding()).await.unwrap();
        drop(directory);
        audit.deliver(&examples::finding()).await.unwrap_err();
        let stats = audit.stats();
        assert_eq!(
            (stats.delivered, stats.retryable, stats.permanent),
            (1, 1, 0)
        );
        assert_eq!(stats.latency_seconds.buckets().last(), Some(&(60.0, 2)));
        assert!(receivers.get("pager").is_none());
    }
}
