//! Helpers that register a metric along with its description.
//!
//! Each module declares its own metrics, prefixed with `tiercel_agent_`. Metrics that also exist in
//! Falco keep Falco's names so that its dashboards work with this agent.

use metrics::{Counter, Gauge, IntoLabels, describe_counter, describe_gauge};

/// Registers a counter.
pub fn counter(name: &'static str, description: &'static str) -> Counter {
    describe_counter!(name, description);
    metrics::counter!(name)
}

/// Registers a counter with labels.
pub fn counter_with(
    name: &'static str,
    description: &'static str,
    labels: impl IntoLabels,
) -> Counter {
    describe_counter!(name, description);
    metrics::counter!(name, labels)
}

/// Registers a gauge.
pub fn gauge(name: &'static str, description: &'static str) -> Gauge {
    describe_gauge!(name, description);
    metrics::gauge!(name)
}

/// Registers a gauge with labels.
pub fn gauge_with(name: &'static str, description: &'static str, labels: impl IntoLabels) -> Gauge {
    describe_gauge!(name, description);
    metrics::gauge!(name, labels)
}
