//! Ingest metrics. Unlike the replicated counters, these reset on restart.

use metrics::{Counter, counter};

#[derive(Debug)]
pub(super) struct IngestMetrics {
    pub(super) unconfirmed: Counter,
    pub(super) deferred_busy: Counter,
    pub(super) deferred_unknown_outcome: Counter,
    pub(super) deferred_other: Counter,
    pub(super) unknown_messages: Counter,
}

impl IngestMetrics {
    pub(super) fn register() -> Self {
        let deferred = |reason: &'static str| {
            counter!(
                description: "Batches deferred by this member. The agent retries them.",
                "tiercel_aggregator_ingest_batches_deferred_total",
                "reason" => reason,
            )
        };
        Self {
            unconfirmed: counter!(
                description: "Batches from an earlier agent run that this member could not confirm are in \
                     the history. Their alerts may be stored twice.",
                "tiercel_aggregator_ingest_batches_unconfirmed_total",
            ),
            deferred_busy: deferred("busy"),
            deferred_unknown_outcome: deferred("unknown_outcome"),
            deferred_other: deferred("other"),
            unknown_messages: unknown_messages(),
        }
    }
}

pub(super) fn unknown_messages() -> Counter {
    counter!(
        description: "Messages from agents that this member skipped because it does not know their type.",
        "tiercel_aggregator_ingest_unknown_messages_total",
    )
}
