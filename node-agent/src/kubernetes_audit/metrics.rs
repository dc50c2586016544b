//! Audit input metrics.

use tiercel_agent_host::metrics::{counter, counter_with};

/// Counts audit events that could not be parsed.
pub(super) fn count_invalid(events: u64) {
    let description = "Kubernetes audit events that could not be parsed.";
    counter("tiercel_agent_audit_events_invalid_total", description).increment(events);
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
