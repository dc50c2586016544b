//! Measures how fast a backlog of thousands of notifications drains after a receiver outage.

use std::path::Path;
use std::time::{Duration, Instant};

use tiercel_tests::harness::{
    Cluster, ClusterSetup, Pki, WebhookReceiver, free_address, watch_for,
};

use super::load::{self, LoadLimits};
use super::report::{Report, Target};

/// The number of notifications that accumulate during the outage.
const BACKLOG_SIZE: u64 = 3_000;

/// Per-step timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Measures the time to first delivery and the delivery rate after the receiver recovers.
pub(super) fn measure(directory: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    let pki = Pki::create(&directory.join("pki"))?;
    let address = free_address()?;
    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook_url: format!("http://{address}/hook"),
        rate_per_minute: 1_000_000,
    };
    let cluster = Cluster::start(directory, &pki, &setup)?;

    // The receiver is not listening yet, so all notifications stay pending.
    let limits = LoadLimits {
        alerts: BACKLOG_SIZE,
        rate: load::UNLIMITED_RATE,
        duration: TIMEOUT,
    };
    load::start("pending", &cluster, &pki, limits)?.finish()?;

    let receiver = WebhookReceiver::start_at(address)?;
    let recovered_at = Instant::now();
    watch_for("the first notification", TIMEOUT, || {
        (receiver.delivery_count() > 0).then_some(())
    })?;
    let first_at = Instant::now();
    let backlog_size = usize::try_from(BACKLOG_SIZE)?;
    // On a slow machine, not all notifications arrive in time. The rate counts those that do.
    watch_for("all notifications", TIMEOUT, || {
        (receiver.delivery_count() >= backlog_size).then_some(())
    })
    .ok();

    let rate = receiver.delivery_count() as f64 / first_at.elapsed().as_secs_f64();
    report.print_result(
        &format!("receiver recovery: delivery of {BACKLOG_SIZE} pending notifications"),
        rate,
        "/s",
        Target::None,
    );
    let delay = first_at.duration_since(recovered_at).as_secs_f64();
    report.print_result(
        "receiver recovery: time until the next attempt",
        delay,
        "s",
        Target::None,
    );
    Ok(())
}
