//! Splits a batch of alerts into requests that fit a service's limits. A notification is sent as a
//! batch of one.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::BoxFuture;
use tiercel_alert::{Alert, Text};
use tiercel_config::TimeSpan;
use tiercel_http_client::{OptionError, RequestError};
use tiercel_state::{ArchiveAlert, Notification, UnixMillis};
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::message::document;
use crate::options::{BuiltReceiver, Mode};
use crate::{Archive, Batching, DeliveryError, Notifier, Receiver, RejectedAlert};

/// Timeout for a whole batch. Each request also has its own timeout.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Caps a batch at this many full requests.
const BATCH_REQUESTS_MAX: usize = 100;

/// Default number of alerts per stored object. A batch of this size takes about 20 MiB of memory,
/// and the largest allowed batch takes five times as much.
const OBJECT_ALERTS_DEFAULT: usize = 10_000;
const OBJECT_ALERTS_MAX: usize = 50_000;

/// Default flush interval. It's short because an object store failure only surfaces on a write, and
/// operators should find out within a minute.
pub(crate) const OBJECT_INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const OBJECT_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// An alert or notification, ready for a [`Service`] to send.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Item {
    pub(crate) id: String,
    pub(crate) at: UnixMillis,
    pub(crate) json: String,
    pub(crate) alert: Arc<Alert>,
    /// `None` for a notification.
    pub(crate) archived: Option<ArchiveAlert>,
    /// The finding's fingerprint for an alert, or [`document::key`] for a notification.
    pub(crate) key: String,
    /// Whether the item comes from [`Archive::store_out_of_order`].
    is_out_of_order: bool,
}

impl Item {
    fn from_alert(alert: &ArchiveAlert) -> Self {
        Self {
            id: alert.alert_id.to_string(),
            at: alert.received_at,
            json: alert.to_json(),
            alert: alert.alert.clone(),
            archived: Some(alert.clone()),
            key: alert.fingerprint.to_string(),
            is_out_of_order: false,
        }
    }

    fn from_notification(notification: &Notification) -> Self {
        Self {
            id: notification.key.to_string(),
            at: notification.created_at,
            json: document::render(notification),
            alert: document::as_alert(notification).into_owned().into(),
            archived: None,
            key: document::key(notification),
            is_out_of_order: false,
        }
    }

    /// Returns the JSON document with an added `uuid` key, which falcosidekick consumers expect.
    pub(crate) fn json_with_uuid(&self) -> String {
        self.json.replacen(
            '{',
            &format!("{{\"uuid\":\"{}\",", stable_uuid(&self.id)),
            1,
        )
    }

    /// Returns the name under which an object store saves a batch that starts with this item. A
    /// retried batch may differ in size, but it starts with the same item, so it overwrites the
    /// earlier object.
    pub(crate) fn object_name(&self) -> String {
        let suffix = if self.is_out_of_order { "-single" } else { "" };
        format!("{}{suffix}", self.id)
    }
}

/// Derives a UUID from item IDs, so that every retry and every cluster member uses the same UUID.
pub(crate) fn stable_uuid(ids: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), ids.as_bytes())
}

/// Joins JSON documents into an array. If `items_max` is 1, returns the single document unchanged.
pub(crate) fn join_documents(documents: &[String], items_max: usize) -> String {
    if items_max > 1 {
        format!("[{}]", documents.join(","))
    } else {
        documents.concat()
    }
}

/// An item that failed in an otherwise successful request.
#[derive(Debug)]
pub(crate) struct ItemError {
    /// The position of the item in the request.
    pub(crate) index: usize,
    pub(crate) reason: String,
    pub(crate) retryable: bool,
}

/// A service that accepts multiple items per request. The `_MAX` constants are its per-request
/// limits.
pub(crate) trait Service: fmt::Debug + Send + Sync + 'static {
    const ITEMS_MAX: usize = usize::MAX;
    /// Maximum combined size of the items' JSON.
    const BYTES_MAX: usize;
    /// Maximum difference between the timestamps of the first and last item.
    const SPAN_MS_MAX: u64 = u64::MAX;
    /// The value of [`Archive::wants_backfill`].
    const WANTS_BACKFILL: bool = true;

    /// Returns the destination, with secrets removed.
    fn target(&self) -> String;

    /// Returns the maximum number of items per request. Override this if it is configurable.
    fn items_max(&self) -> usize {
        Self::ITEMS_MAX
    }

    fn batching(&self) -> Batching {
        let default = Batching::default();
        Batching {
            alerts_max: self
                .items_max()
                .saturating_mul(BATCH_REQUESTS_MAX)
                .min(default.alerts_max),
            ..default
        }
    }

    /// Sends one request and returns the items that failed.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>>;
}

/// A receiver that splits alerts and notifications into requests to a [`Service`].
#[derive(Debug)]
pub(crate) struct BatchReceiver<S> {
    service: S,
    /// The timestamp and ID of each alert that the service has accepted, going back to the oldest
    /// alert in the latest batch. Retries skip these alerts because most services don't
    /// deduplicate.
    accepted: Mutex<BTreeSet<(UnixMillis, String)>>,
}

impl<S: Service> BatchReceiver<S> {
    pub(crate) fn build(service: S, mode: Mode) -> BuiltReceiver {
        let receiver = Self {
            service,
            accepted: Mutex::default(),
        };
        match mode {
            Mode::Archive => BuiltReceiver::Archive(Arc::new(receiver)),
            Mode::Notify => BuiltReceiver::Notifier(Box::new(receiver)),
        }
    }

    /// Sends items in as many requests as needed and records successes in `accepted`. Returns the
    /// permanently rejected items, or an error if any item needs a retry.
    async fn send(
        &self,
        mut items: Vec<Item>,
        accepted: &mut BTreeSet<(UnixMillis, String)>,
    ) -> Result<Vec<RejectedAlert>, DeliveryError> {
        items.sort_by_key(|item| item.at);

        let (items, too_large): (Vec<_>, Vec<_>) = items
            .into_iter()
            .partition(|item| item.json.len() <= S::BYTES_MAX);
        let too_large = too_large.into_iter().map(|item| {
            let reason = format!("{} bytes exceeds the service's size limit", item.json.len());
            RejectedAlert::new(item.id, reason)
        });
        let mut rejected: Vec<_> = too_large.collect();

        let mut retry_reason = None;
        for request in split_into_requests::<S>(&items, self.service.items_max()) {
            let mut errors = self.service.send(request).await?;
            for (index, item) in request.iter().enumerate() {
                let position = errors.iter().position(|error| error.index == index);
                match position.map(|position| errors.swap_remove(position)) {
                    None => {
                        accepted.insert((item.at, item.id.clone()));
                    }
                    Some(ItemError {
                        reason,
                        retryable: true,
                        ..
                    }) => retry_reason = Some(reason),
                    Some(ItemError { reason, .. }) => {
                        rejected.push(RejectedAlert::new(item.id.clone(), reason));
                    }
                }
            }
        }

        match retry_reason {
            Some(reason) => {
                // The service explicitly reported the failure, so the failed items didn't arrive.
                let may_have_arrived = false;
                let error = anyhow::Error::msg(reason);
                Err(DeliveryError::retryable(may_have_arrived, error))
            }
            None => Ok(rejected),
        }
    }
}

/// Splits chronologically sorted items into chunks that each fit in one request.
fn split_into_requests<S: Service>(
    mut items: &[Item],
    items_max: usize,
) -> impl Iterator<Item = &[Item]> {
    std::iter::from_fn(move || {
        let first = items.first()?;
        let mut bytes = 0;
        let fits = |item: &&Item| {
            bytes += item.json.len();
            bytes <= S::BYTES_MAX && item.at.0 - first.at.0 <= S::SPAN_MS_MAX
        };
        let count = items.iter().take(items_max).take_while(fits).count();

        let (request, rest) = items.split_at(count.max(1));
        items = rest;
        Some(request)
    })
}

impl<S: Service> Receiver for BatchReceiver<S> {
    fn target(&self) -> String {
        self.service.target()
    }

    fn timeout(&self) -> Duration {
        BATCH_TIMEOUT
    }
}

impl<S: Service> Archive for BatchReceiver<S> {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            // Evict alerts older than this batch, since they won't be retried.
            let oldest = alerts.iter().map(|alert| alert.received_at).min();
            let mut accepted = self.accepted.lock().await;
            accepted.retain(|(at, _)| Some(*at) >= oldest);

            let items = alerts
                .iter()
                .map(Item::from_alert)
                .filter(|item| !accepted.contains(&(item.at, item.id.clone())));
            let items = items.collect();
            self.send(items, &mut accepted).await
        })
    }

    fn store_out_of_order<'a>(
        &'a self,
        alert: &'a ArchiveAlert,
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            let item = Item {
                is_out_of_order: true,
                ..Item::from_alert(alert)
            };
            self.send(vec![item], &mut BTreeSet::new()).await
        })
    }

    fn batching(&self) -> Batching {
        self.service.batching()
    }

    fn wants_backfill(&self) -> bool {
        S::WANTS_BACKFILL
    }
}

impl<S: Service> Notifier for BatchReceiver<S> {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            let item = Item::from_notification(notification);
            let mut rejected = self.send(vec![item], &mut BTreeSet::new()).await?;
            match rejected.pop() {
                Some(rejected) => Err(DeliveryError::Permanent {
                    source: anyhow::Error::msg(rejected.reason),
                }),
                None => Ok(None),
            }
        })
    }
}

/// Treats any request error as retryable. Cloud services return 400 even for bad credentials and
/// throttling.
pub(crate) fn into_retryable(error: RequestError) -> DeliveryError {
    let RequestError {
        retry_after,
        may_have_arrived,
        ..
    } = error;
    DeliveryError::Retryable {
        after: retry_after,
        may_have_arrived,
        source: error.into(),
    }
}

/// Validates `batch_size` for services where it means alerts per request.
pub(crate) fn request_size(
    size: Option<NonZeroUsize>,
    default: usize,
) -> Result<usize, OptionError> {
    let size = size.map_or(default, NonZeroUsize::get);
    let alerts_max = Batching::default().alerts_max;
    if size > alerts_max {
        return Err(OptionError {
            key: "batch_size",
            reason: format!("expected at most {alerts_max}"),
        });
    }
    Ok(size)
}

/// Validates an object store's `batch_size` and `batch_interval` options.
pub(crate) fn object_batching(
    size: Option<NonZeroUsize>,
    interval: Option<TimeSpan>,
    default_interval: Duration,
    mode: Mode,
) -> Result<Batching, OptionError> {
    if mode == Mode::Notify && (size.is_some() || interval.is_some()) {
        let key = if size.is_some() {
            "batch_size"
        } else {
            "batch_interval"
        };
        let reason = "requires `mode: archive`".to_owned();
        return Err(OptionError { key, reason });
    }

    let alerts_max = size.map_or(OBJECT_ALERTS_DEFAULT, NonZeroUsize::get);
    if alerts_max > OBJECT_ALERTS_MAX {
        return Err(OptionError {
            key: "batch_size",
            reason: format!("expected at most {OBJECT_ALERTS_MAX}"),
        });
    }

    let interval = interval.map_or(default_interval, |TimeSpan(interval)| interval);
    if interval > OBJECT_INTERVAL_MAX {
        return Err(OptionError {
            key: "batch_interval",
            reason: format!("expected at most {}", TimeSpan(OBJECT_INTERVAL_MAX)),
        });
    }

    Ok(Batching {
        alerts_max,
        interval,
    })
}

/// Returns a batch's object key and its content as compressed JSON Lines.
pub(crate) fn encode_object(prefix: &str, items: &[Item]) -> (String, Vec<u8>) {
    // A key looks like `PREFIX/2026/11/23/10/ID.json.gz`.
    let first = items.first().expect("requests are never empty");
    let hour = first.at.timestamp().strftime("%Y/%m/%d/%H");
    let prefix = prefix.trim_matches('/');
    let separator = if prefix.is_empty() { "" } else { "/" };
    let key = format!("{prefix}{separator}{hour}/{}.json.gz", first.object_name());

    let mut content = GzEncoder::new(Vec::new(), Compression::default());
    for item in items {
        writeln!(content, "{}", item.json).expect("writing to a Vec can't fail");
    }
    (key, content.finish().expect("writing to a Vec can't fail"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::examples;

    /// A mock object store that records the number of alerts in each object.
    #[derive(Debug, Default)]
    struct Bucket(std::sync::Mutex<BTreeMap<String, usize>>);

    impl Service for Bucket {
        const BYTES_MAX: usize = usize::MAX;

        fn target(&self) -> String {
            "bucket".to_owned()
        }

        fn send<'a>(
            &'a self,
            items: &'a [Item],
        ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>> {
            self.0
                .lock()
                .unwrap()
                .insert(encode_object("", items).0, items.len());
            Box::pin(async { Ok(Vec::new()) })
        }
    }

    #[test]
    fn batching_depends_on_receiver_type_and_options() {
        let batching = |kind, options: &str| {
            let Batching {
                alerts_max,
                interval,
            } = crate::testing::archive(kind, &format!("url: 'http://a'{options}")).batching();
            (alerts_max, interval.as_secs())
        };
        assert_eq!(batching("webhook", ""), (100, 0));
        assert_eq!(batching("webhook", ", batch_size: 500"), (1_000, 0));
        assert_eq!(
            request_size(NonZeroUsize::new(1_001), 1)
                .unwrap_err()
                .reason,
            "expected at most 1000"
        );
        assert_eq!(batching("s3", ", bucket: b"), (10_000, 30));
        assert_eq!(
            batching(
                "gcp_storage",
                ", bucket: b, batch_size: 5, batch_interval: 10m"
            ),
            (5, 600)
        );
    }

    #[tokio::test]
    async fn resent_alert_gets_its_own_object() {
        let archive = BatchReceiver {
            service: Bucket::default(),
            accepted: Mutex::default(),
        };
        let alerts = [1, 2, 3].map(examples::archived);
        archive.store(&alerts).await.unwrap();
        archive.store_out_of_order(&alerts[0]).await.unwrap();
        assert_eq!(
            archive
                .service
                .0
                .lock()
                .unwrap()
                .values()
                .copied()
                .collect::<BTreeSet<_>>(),
            [1, 3].into()
        );
    }
}
