//! Delivery attempt metrics, by receiver and by receiver kind.

use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use metrics_util::storage;

use crate::DeliveryError;

/// Buckets of the latency histogram. Most services respond within a second; the largest time limit
/// is one minute.
pub const LATENCY_BUCKETS_SECONDS: [f64; 10] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0, 60.0];

/// One receiver's attempts in this process.
///
/// These stay out of the metrics recorder, which could not delete a removed receiver's series or
/// return the counts to the REST API.
#[derive(Debug, Clone)]
pub struct AttemptStats {
    /// Successful attempts.
    pub delivered: u64,
    /// Attempts that failed, but a retry may succeed.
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
    pub(crate) fn record(&mut self, error: Option<&DeliveryError>, took: Duration) {
        match error {
            None => self.delivered += 1,
            Some(DeliveryError::Retryable { .. }) => self.retryable += 1,
            Some(DeliveryError::Permanent { .. }) => self.permanent += 1,
        }
        self.latency_seconds.record(took.as_secs_f64());
    }
}

/// The attempts of all receivers of one kind, under falcosidekick's and Alertmanager's names.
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
                description: "Delivery attempts of this member by type of receiver.",
                "falcosecurity_falcosidekick_outputs_total",
                "destination" => kind,
                "status" => status,
            )
        };
        Self {
            outputs_ok: outputs("ok"),
            outputs_error: outputs("error"),
            notifications: counter!(
                description: "Delivery attempts of this member by type of receiver.",
                "alertmanager_notifications_total",
                "integration" => kind,
            ),
            notifications_failed: counter!(
                description: "Failed delivery attempts of this member by type of receiver.",
                "alertmanager_notifications_failed_total",
                "integration" => kind,
            ),
            latency: histogram!(
                description: "Duration of delivery attempts of this member by type of receiver.",
                "alertmanager_notification_latency_seconds",
                "integration" => kind,
            ),
        }
    }

    pub(crate) fn record(&self, error: Option<&DeliveryError>, took: Duration) {
        self.notifications.increment(1);
        self.latency.record(took);

        if error.is_some() {
            self.outputs_error.increment(1);
            self.notifications_failed.increment(1);
        } else {
            self.outputs_ok.increment(1);
        }
    }
}
