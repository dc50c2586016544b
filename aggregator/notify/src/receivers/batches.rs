//! Sends alerts and notifications to services that limit their requests.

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

/// Time limit of a batch. Each request has a limit of its own.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of a batch is limited to the items that fill this many requests.
const BATCH_REQUESTS_MAX: usize = 100;

/// The default number of alerts in one stored object. They take about 20 MiB of memory, and the
/// largest permitted number takes five times as much.
const OBJECT_ALERTS_DEFAULT: usize = 10_000;
const OBJECT_ALERTS_MAX: usize = 50_000;

/// How long alerts wait for an object by default. A failure of an object store shows only when an
/// object is written, and operators should see it within a minute.
pub(crate) const OBJECT_INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const OBJECT_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// An alert or a notification, in the form in which a [`Service`] sends it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Item {
    pub(crate) id: String,
    pub(crate) at: UnixMillis,
    pub(crate) json: String,
    pub(crate) alert: Arc<Alert>,
    /// A key that all alerts of a finding share.
    pub(crate) key: String,
    /// Whether the item comes from [`Archive::store_out_of_order`].
    is_out_of_order: bool,
}

impl Item {
    fn of(alert: &ArchiveAlert) -> Self {
        Self {
            id: alert.alert_id.to_string(),
            at: alert.received_at,
            json: alert.to_json(),
            alert: alert.alert.clone(),
            key: alert.fingerprint.to_string(),
            is_out_of_order: false,
        }
    }

    fn of_notification(notification: &Notification) -> Self {
        Self {
            id: notification.key.to_string(),
            at: notification.created_at,
            json: document::render(notification),
            alert: document::as_alert(notification).into_owned().into(),
            key: document::key(notification),
            is_out_of_order: false,
        }
    }

    /// Returns the JSON document with the additional key `uuid`, which consumers of falcosidekick
    /// expect.
    pub(crate) fn json_with_uuid(&self) -> String {
        self.json
            .replacen('{', &format!("{{\"uuid\":\"{}\",", uuid(&self.id)), 1)
    }

    /// Returns the name of the object that starts with this item. A repeated batch starts with the
    /// same item, even if its size differs, and so replaces the object of the first attempt.
    pub(crate) fn object_name(&self) -> String {
        let suffix = if self.is_out_of_order { "-single" } else { "" };
        format!("{}{suffix}", self.id)
    }
}

/// Derives a UUID from the IDs of items, so that it is the same in all attempts and on all members.
pub(crate) fn uuid(ids: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), ids.as_bytes())
}

/// Joins JSON documents to an array. If `items_max` is 1, it returns the only document as it is.
pub(crate) fn documents(documents: &[String], items_max: usize) -> String {
    if items_max > 1 {
        format!("[{}]", documents.join(","))
    } else {
        documents.concat()
    }
}

/// An item that the service did not accept, although it accepted the request.
#[derive(Debug)]
pub(crate) struct ItemError {
    /// The position of the item in the request.
    pub(crate) index: usize,
    pub(crate) reason: String,
    pub(crate) retryable: bool,
}

/// A service that accepts several items in a request, within the limits that its constants give.
pub(crate) trait Service: fmt::Debug + Send + Sync + 'static {
    const ITEMS_MAX: usize = usize::MAX;
    /// Limit for the JSON of all items.
    const BYTES_MAX: usize;
    /// Longest time between the first and the last item.
    const SPAN_MS_MAX: u64 = u64::MAX;
    /// The value of [`Archive::gets_earlier_alerts`].
    const GETS_EARLIER_ALERTS: bool = true;

    /// The destination without secrets.
    fn target(&self) -> String;

    /// The most items in one request. A service overrides this if the number is configurable.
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

    /// Sends one request.
    fn send<'a>(
        &'a self,
        items: &'a [Item],
    ) -> BoxFuture<'a, Result<Vec<ItemError>, DeliveryError>>;
}

/// A receiver that divides alerts and notifications into requests to a [`Service`].
#[derive(Debug)]
pub(crate) struct BatchReceiver<S> {
    service: S,
    /// The time and ID of each alert that the service has accepted since the start of the last
    /// batch. A repeated batch leaves these alerts out, because most services do not detect
    /// duplicates.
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

    /// Sends items in as many requests as necessary, and adds the accepted ones to `accepted`.
    /// Returns the items that were rejected for good, or fails if any item should be sent again.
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
            let reason = format!(
                "{} bytes are more than the service accepts",
                item.json.len()
            );
            RejectedAlert {
                alert_id: item.id,
                reason,
            }
        });
        let mut rejected: Vec<_> = too_large.collect();

        let mut retry_reason = None;
        for request in requests::<S>(&items, self.service.items_max()) {
            // The service reports only the items that it has not accepted, each by its index.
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
                        rejected.push(RejectedAlert {
                            alert_id: item.id.clone(),
                            reason,
                        });
                    }
                }
            }
        }

        match retry_reason {
            Some(reason) => {
                // The service has said that it did not accept the items that need a retry.
                let may_have_arrived = false;
                let error = anyhow::Error::msg(reason);
                Err(DeliveryError::retryable(may_have_arrived, error))
            }
            None => Ok(rejected),
        }
    }
}

/// Splits items, which are in order of time, at the limits of a request.
fn requests<S: Service>(mut items: &[Item], items_max: usize) -> impl Iterator<Item = &[Item]> {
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
            // Alerts from before this batch will not be sent again, so they need not be remembered.
            let start = alerts.iter().map(|alert| alert.received_at).min();
            let mut accepted = self.accepted.lock().await;
            accepted.retain(|(at, _)| Some(*at) >= start);

            let items = alerts
                .iter()
                .map(Item::of)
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
                ..Item::of(alert)
            };
            self.send(vec![item], &mut BTreeSet::new()).await
        })
    }

    fn batching(&self) -> Batching {
        self.service.batching()
    }

    fn gets_earlier_alerts(&self) -> bool {
        S::GETS_EARLIER_ALERTS
    }
}

impl<S: Service> Notifier for BatchReceiver<S> {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            let item = Item::of_notification(notification);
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

/// Makes any failed request retryable. This is for cloud services, which also respond with status
/// 400 to wrong credentials and to throttled requests.
pub(crate) fn retryable(error: RequestError) -> DeliveryError {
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

/// Checks the option `batch_size` of a service for which it is the number of alerts in a request.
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

/// Checks the options `batch_size` and `batch_interval` of an object store.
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
        let reason = "only archives have batches".to_owned();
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

/// Returns the key of the object with a batch, and its content: compressed JSON lines.
pub(crate) fn object(prefix: &str, items: &[Item]) -> (String, Vec<u8>) {
    // A key looks like `PREFIX/2026/11/23/10/ID.json.gz`.
    let first = items.first().expect("a request has an item");
    let date = tiercel_state::rfc3339(first.at);
    let hour = &date[11..13];
    let date = date[..10].replace('-', "/");
    let prefix = prefix.trim_matches('/');
    let separator = if prefix.is_empty() { "" } else { "/" };
    let key = format!(
        "{prefix}{separator}{date}/{hour}/{}.json.gz",
        first.object_name()
    );

    let mut content = GzEncoder::new(Vec::new(), Compression::default());
    for item in items {
        writeln!(content, "{}", item.json).expect("memory can be written to");
    }
    (key, content.finish().expect("memory can be written to"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::examples;

    /// The number of alerts in each object.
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
                .insert(object("", items).0, items.len());
            Box::pin(async { Ok(Vec::new()) })
        }
    }

    #[test]
    fn batch_fits_into_the_time_limit_or_is_an_object() {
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
    async fn alert_that_is_sent_again_replaces_no_object_and_is_not_skipped() {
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
