//! Audit input metrics.

use std::time::Duration;

use tiercel_agent_host::metrics::{counter, counter_with, gauge_with};

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordCounts {
    pub(super) events: u64,
    pub(super) ignored: u64,
    pub(super) invalid: u64,
}

impl RecordCounts {
    /// Adds the counts to the metrics. The detection stage counts the events that it evaluates.
    pub(super) fn publish(self) {
        counter(
            "tiercel_agent_audit_events_received_total",
            "Kubernetes audit records received. Each is evaluated, ignored or invalid.",
        )
        .increment(self.events + self.ignored + self.invalid);
        counter(
            "tiercel_agent_audit_events_ignored_total",
            "Records from a cloud platform's other logs that were sent to the audit input.",
        )
        .increment(self.ignored);
        counter(
            "tiercel_agent_audit_events_invalid_total",
            "Kubernetes audit events that could not be parsed.",
        )
        .increment(self.invalid);
    }
}

pub(super) fn set_delay(input: &'static str, delay: Duration) {
    gauge_with(
        "tiercel_agent_audit_delay_seconds",
        "Age of the last Kubernetes audit event when it arrived, by input.",
        &[("input", input)],
    )
    .set(delay);
}

/// Counts a rejected webhook request.
pub(super) fn count_rejected(reason: &'static str) {
    let description = "Rejected audit webhook requests, by reason.";
    counter_with(
        "tiercel_agent_audit_requests_rejected_total",
        description,
        &[("reason", reason)],
    )
    .increment(1);
}
