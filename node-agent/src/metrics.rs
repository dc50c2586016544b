//! The metrics recorder, and functions that register a metric together with its description.
//!
//! Each module declares its own metrics. Their names begin with `tiercel_agent_`. Metrics that
//! Falco has as well keep Falco's names, so that its dashboards work with this agent.

use std::sync::LazyLock;

use metrics::{Counter, Gauge, IntoLabels, describe_counter, describe_gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tiercel_tls::Rejections;

/// The connections and requests that the listeners of the agent have rejected.
pub static REJECTIONS: LazyLock<Rejections> = LazyLock::new(Rejections::default);

/// Installs the recorder of this process. Metrics that were registered before are not exported.
///
/// # Errors
/// If the process already has a recorder.
pub fn install() -> anyhow::Result<PrometheusHandle> {
    Ok(PrometheusBuilder::new().install_recorder()?)
}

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
