//! Delivery attempt metrics, by receiver and by receiver type.

use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use metrics_util::storage;

use crate::DeliveryError;

/// Latency histogram buckets. Most services respond within a second, and the maximum timeout is one
/// minute.
pub const LATENCY_BUCKETS_SECONDS: [f64; 10] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0, 60.0];

/// Delivery statistics for one receiver since startup.
///
/// These are kept outside the metrics recorder, which can't delete a removed receiver's series or
/// expose counts to the REST API.
#[derive(Debug, Clone)]
pub struct AttemptStats {
    /// Successful attempts.
    pub delivered: u64,
    /// Attempts that failed with a retryable error.
    pub retryable: u64,
    pub permanent: u64,
    pub latency_seconds: storage::Histogram,
}

impl Default for AttemptStats {
    fn default() -> Self {
        Self {
            delivered: 0,
            retryable: 0,
            permanent: 0,
            latency_seconds: storage::Histogram::new(&LATENCY_BUCKETS_SECONDS)
                .expect("the bucket list is not empty"),
        }
    }
}

impl AttemptStats {
    pub(crate) fn record(&mut self, error: Option<&DeliveryError>, elapsed: Duration) {
        match error {
            None => self.delivered += 1,
            Some(DeliveryError::Retryable { .. }) => self.retryable += 1,
            Some(DeliveryError::Permanent { .. }) => self.permanent += 1,
        }
        self.latency_seconds.record(elapsed.as_secs_f64());
    }
}

/// Delivery metrics for one receiver type, using falcosidekick's and Alertmanager's metric names.
#[derive(Debug)]
pub(crate) struct KindMetrics {
    outputs_ok: Counter,
    outputs_error: Counter,
    notifications: Counter,
    notifications_failed: Counter,
    latency: Histogram,
}

impl KindMetrics {
    pub(crate) fn register(kind: &'static str) -> Self {
        let outputs = |status: &'static str| {
            counter!(
                description: "Delivery attempts made by this member, by receiver type.",
                "falcosecurity_falcosidekick_outputs_total",
                "destination" => kind,
                "status" => status,
            )
        };
        Self {
            outputs_ok: outputs("ok"),
            outputs_error: outputs("error"),
            notifications: counter!(
                description: "Delivery attempts made by this member, by receiver type.",
                "alertmanager_notifications_total",
                "integration" => kind,
            ),
            notifications_failed: counter!(
                description: "Failed delivery attempts made by this member, by receiver type.",
                "alertmanager_notifications_failed_total",
                "integration" => kind,
            ),
            latency: histogram!(
                description: "Latency of this member's delivery attempts, by receiver type.",
                "alertmanager_notification_latency_seconds",
                "integration" => kind,
            ),
        }
    }

    pub(crate) fn record(&self, error: Option<&DeliveryError>, elapsed: Duration) {
        self.notifications.increment(1);
        self.latency.record(elapsed);

        if error.is_some() {
            self.outputs_error.increment(1);
            self.notifications_failed.increment(1);
        } else {
            self.outputs_ok.increment(1);
        }
    }
}
