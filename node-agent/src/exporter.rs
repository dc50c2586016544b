//! The Prometheus recorder, and the rejection counters that all listeners share.

use std::sync::LazyLock;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tiercel_tls::Rejections;

/// Counts the connections and requests rejected by the agent's listeners.
pub(crate) static REJECTIONS: LazyLock<Rejections> = LazyLock::new(Rejections::default);

/// Installs the global recorder. Metrics registered before this call aren't exported.
///
/// # Errors
/// Returns an error if a recorder is already installed.
pub(crate) fn install() -> anyhow::Result<PrometheusHandle> {
    Ok(PrometheusBuilder::new().install_recorder()?)
}
