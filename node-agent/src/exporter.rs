//! The Prometheus recorder, and the rejection counters that all listeners share.

use std::sync::LazyLock;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tiercel_tls::Rejections;

/// The connections and requests that the listeners of the agent have rejected.
pub(crate) static REJECTIONS: LazyLock<Rejections> = LazyLock::new(Rejections::default);

/// Installs the recorder of this process. Metrics that were registered before are not exported.
///
/// # Errors
/// If the process already has a recorder.
pub(crate) fn install() -> anyhow::Result<PrometheusHandle> {
    Ok(PrometheusBuilder::new().install_recorder()?)
}
