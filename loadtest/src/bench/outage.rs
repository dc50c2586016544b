//! Delivery rate of thousands of pending notifications after an outage of the receiver.

use std::path::Path;
use std::time::{Duration, Instant};

use tiercel_tests::harness::{
    Cluster, ClusterSetup, Pki, WebhookReceiver, free_address, watch_for,
};

use super::load::{self, Amount};
use super::report::{Goal, Report};

/// Notifications pending at the end of the outage.
const PENDING: u64 = 3_000;

/// Time limit of each step.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Measures how soon and how fast pending notifications are delivered when their receiver is back.
pub(super) fn measure(directory: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    let pki = Pki::create(&directory.join("pki"))?;
    let address = free_address()?;
    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook: format!("http://{address}/hook"),
        rate_per_minute: 1_000_000,
    };
    let cluster = Cluster::start(directory, &pki, &setup)?;

    // The receiver is not listening yet, so all notifications stay pending.
    let amount = Amount {
        alerts: PENDING,
        rate: load::UNLIMITED_RATE,
        duration: TIME_LIMIT,
    };
    load::start("pending", &cluster, &pki, amount)?.finish()?;

    let receiver = WebhookReceiver::start_at(address)?;
    let back_at = Instant::now();
    watch_for("the first notification", TIME_LIMIT, || {
        (receiver.deliveries_len() > 0).then_some(())
    })?;
    let first_at = Instant::now();
    let pending = usize::try_from(PENDING)?;
    // On a slow machine, not all notifications arrive in time. The rate counts those that do.
    watch_for("all notifications", TIME_LIMIT, || {
        (receiver.deliveries_len() >= pending).then_some(())
    })
    .ok();

    let rate = receiver.deliveries_len() as f64 / first_at.elapsed().as_secs_f64();
    report.result(
        &format!("receiver back: delivery of {PENDING} pending notifications"),
        rate,
        "/s",
        Goal::None,
    );
    let pause = first_at.duration_since(back_at).as_secs_f64();
    report.result(
        "receiver back: time until the next attempt",
        pause,
        "s",
        Goal::None,
    );
    Ok(())
}
