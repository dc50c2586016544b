//! The receiver types that are written in Rust, and [`Receivers`], which holds the configured
//! receivers and their delivery statistics.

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

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use ring::hmac;
use tiercel_alert::Text;
use tiercel_state::Notification;

use super::{Archive, DeliveryError, DeliveryGuarantee, Notifier, Receiver};
use crate::attempts::{AttemptStats, KindMetrics};

/// All configured receivers, keyed by name.
#[derive(Debug, Default)]
pub struct Receivers {
    notifiers: BTreeMap<String, InstrumentedNotifier>,
    archives: BTreeMap<String, Arc<dyn Archive>>,
    unavailable: BTreeMap<String, DeliveryGuarantee>,
    /// Each receiver's type, and whether it's human-facing.
    kinds: BTreeMap<String, (&'static str, bool)>,
}

impl Receivers {
    pub fn insert_archive(&mut self, name: String, archive: Arc<dyn Archive>) {
        self.archives.insert(name, archive);
    }

    /// Adds a notifier with the default delivery guarantee.
    pub fn insert_notifier(&mut self, name: String, notifier: Box<dyn Notifier>) {
        self.insert_notifier_with(name, notifier, DeliveryGuarantee::AtLeastOnce, true);
    }

    /// Adds a notifier. If `action_links` is `false`, its messages don't include acknowledge or
    /// silence links.
    pub fn insert_notifier_with(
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

    /// Records a receiver's type for metrics and the receiver list.
    pub(crate) fn set_kind(&mut self, name: &str, kind: &'static str, is_human_facing: bool) {
        self.kinds.insert(name.to_owned(), (kind, is_human_facing));
    }

    /// Whether a receiver's messages are read by people, as with chat, email and paging services.
    pub fn is_human_facing(&self, name: &str) -> bool {
        self.kinds
            .get(name)
            .is_some_and(|(_, is_human_facing)| *is_human_facing)
    }

    /// Whether a more severe notification with the same key makes an open page more urgent. This
    /// holds for PagerDuty (<https://support.pagerduty.com/main/docs/dynamic-notifications>), whereas
    /// Opsgenie, for example, only counts the repeat.
    pub fn can_raise_priority(&self, name: &str) -> bool {
        self.kind(name) == "pagerduty"
    }

    /// Whether to queue incident changes for a receiver. If a webhook is unavailable on this member,
    /// its options are unknown, so the member that delivers a change decides whether to send it.
    pub fn may_want_changes(&self, name: &str) -> bool {
        match self.notifier(name) {
            Some(notifier) => notifier.wants_changes(),
            None => self.kind(name) == "webhook",
        }
    }

    /// Returns a receiver's type, such as `webhook`.
    pub fn kind(&self, name: &str) -> &'static str {
        self.kinds.get(name).map_or("", |(kind, _)| kind)
    }

    /// Marks a receiver as unavailable on this member, for example because a file is missing.
    pub(crate) fn insert_unavailable(&mut self, name: String, delivery: DeliveryGuarantee) {
        self.unavailable.insert(name, delivery);
    }

    /// Whether the receiver is configured but unavailable on this member.
    pub fn is_unavailable(&self, name: &str) -> bool {
        self.unavailable.contains_key(name)
    }

    /// Returns the names of the receivers that are unavailable on this member.
    pub fn unavailable(&self) -> impl Iterator<Item = &str> {
        self.unavailable.keys().map(String::as_str)
    }

    /// Returns the names of all receivers, including the unavailable ones.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let available = self.notifiers.keys().chain(self.archives.keys());
        available.map(String::as_str).chain(self.unavailable())
    }

    /// Whether the receiver is configured, even if it's unavailable on this member.
    pub fn contains(&self, name: &str) -> bool {
        self.notifier(name).is_some() || self.archive(name).is_some() || self.is_unavailable(name)
    }

    /// Whether the receiver uses at-most-once delivery, even if it's unavailable on this member.
    pub fn is_at_most_once(&self, name: &str) -> bool {
        let delivery = self.notifier(name).map(|notifier| &notifier.delivery);
        delivery.or(self.unavailable.get(name)) == Some(&DeliveryGuarantee::AtMostOnce)
    }

    /// Carries over statistics from receivers in `previous` with the same name and type.
    pub fn inherit_stats(&mut self, previous: &Self) {
        for (name, notifier) in &mut self.notifiers {
            let is_same_kind = self.kinds.get(name) == previous.kinds.get(name);
            if let Some(previous) = previous.notifier(name).filter(|_| is_same_kind) {
                notifier.stats = previous.stats.clone();
            }
        }
    }

    /// Registers the delivery metrics for each receiver type. They start at zero for a type that
    /// wasn't in use before. Don't call this until the receivers are active, so that validating a
    /// configuration doesn't create series.
    pub fn register_metrics(&self) {
        for (name, notifier) in &self.notifiers {
            notifier
                .kind_metrics
                .get_or_init(|| KindMetrics::register(self.kind(name)));
        }
    }

    /// Looks up a notifier by name.
    pub fn notifier(&self, name: &str) -> Option<&InstrumentedNotifier> {
        self.notifiers.get(name)
    }

    pub fn archive(&self, name: &str) -> Option<&Arc<dyn Archive>> {
        self.archives.get(name)
    }

    /// Iterates over the archives in name order.
    pub fn archives(&self) -> impl Iterator<Item = (&str, &Arc<dyn Archive>)> {
        self.archives
            .iter()
            .map(|(name, archive)| (name.as_str(), archive))
    }

    /// Iterates over the notifiers in name order.
    pub fn notifiers(&self) -> impl Iterator<Item = (&str, &InstrumentedNotifier)> {
        self.notifiers
            .iter()
            .map(|(name, notifier)| (name.as_str(), notifier))
    }
}

/// A notifier that records delivery statistics.
#[derive(Debug)]
pub struct InstrumentedNotifier {
    inner: Box<dyn Notifier>,
    delivery: DeliveryGuarantee,
    action_links: bool,
    /// Shared with the notifier from the previous configuration, which may still have attempts in
    /// flight.
    stats: Arc<Mutex<AttemptStats>>,
    /// Set by [`Receivers::register_metrics`].
    kind_metrics: OnceLock<KindMetrics>,
}

impl InstrumentedNotifier {
    /// Whether a notification with an unknown outcome fails instead of being resent.
    pub fn is_at_most_once(&self) -> bool {
        self.delivery == DeliveryGuarantee::AtMostOnce
    }

    /// Makes a single delivery attempt, timing out after `limit` or the receiver's timeout,
    /// whichever is shorter.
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
                    anyhow::anyhow!("timed out waiting for the receiver"),
                ))
            })
    }

    /// Returns a snapshot of the delivery statistics.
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
    /// Delegates to the inner notifier and records the result. If there is nothing to send, returns
    /// the existing message reference.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async move {
            if !self.sends(notification) {
                return Ok(notification.reference.clone());
            }

            let started = Instant::now();

            // Removing the signing key disables the acknowledge and silence links.
            let without_links = (!self.action_links).then(|| Notification {
                link_key: None,
                ..notification.clone()
            });
            let result = self
                .inner
                .deliver(without_links.as_ref().unwrap_or(notification))
                .await;

            let (error, elapsed) = (result.as_ref().err(), started.elapsed());
            self.stats.lock().record(error, elapsed);
            if let Some(metrics) = self.kind_metrics.get() {
                metrics.record(error, elapsed);
            }
            result
        })
    }

    fn sends(&self, notification: &Notification) -> bool {
        self.inner.sends(notification)
    }

    fn wants_changes(&self) -> bool {
        self.inner.wants_changes()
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
        receivers.insert_notifier("audit".to_owned(), Box::new(file));
        let audit = receivers.notifier("audit").unwrap();
        audit.deliver(&examples::finding()).await.unwrap();
        drop(directory);
        audit.deliver(&examples::finding()).await.unwrap_err();
        let stats = audit.stats();
        assert_eq!(
            (stats.delivered, stats.retryable, stats.permanent),
            (1, 1, 0)
        );
        assert_eq!(stats.latency_seconds.buckets().last(), Some(&(60.0, 2)));
        assert!(receivers.notifier("pager").is_none());
    }
}
