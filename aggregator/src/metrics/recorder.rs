//! The recorder behind the `metrics` macros.
//!
//! Each component registers its metrics when it is created, so its series start at zero. Only
//! [`app::run`](crate::app::run) installs a global recorder. In tests that run several members in
//! one process, recording a metric is a no-op unless the metric was registered under a thread-local
//! recorder.

use std::time::Duration;

use anyhow::Context as _;
use metrics_exporter_prometheus::{
    Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};
use tiercel_notify::LATENCY_BUCKETS_SECONDS;
use tiercel_raft::WRITE_BUCKETS_SECONDS;
use tokio::runtime::Handle;

/// How often to drain the histograms, which buffer every sample until the next upkeep or scrape.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Builds a recorder with the aggregator's histogram buckets.
pub fn build_recorder() -> PrometheusRecorder {
    let fsync = Matcher::Suffix("fsync_duration_seconds".to_owned());
    PrometheusBuilder::new()
        .set_buckets(&LATENCY_BUCKETS_SECONDS)
        .and_then(|builder| builder.set_buckets_for_metric(fsync, &WRITE_BUCKETS_SECONDS))
        .expect("the bucket lists are not empty")
        .build_recorder()
}

/// Installs the global recorder and runs its upkeep until `runtime` shuts down. Metrics that were
/// registered earlier are not exported.
pub(crate) fn install_recorder(runtime: &Handle) -> anyhow::Result<PrometheusHandle> {
    let recorder = build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).context("failed to install the metrics recorder")?;

    runtime.spawn(run_upkeep(handle.clone()));
    Ok(handle)
}

async fn run_upkeep(recorder: PrometheusHandle) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        recorder.run_upkeep();
    }
}
