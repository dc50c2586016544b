//! Changes a route while alerts arrive. Exactly one version of the route must notify about each
//! alert.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use tiercel_tests::harness::{Cluster, ClusterSetup, Host, Pki, WebhookReceiver, watch_for};

use super::load::{self, Amount, Content, Senders};
use super::report::{Goal, Report};

/// Only one agent sends, because the same finding on further agents would be collected in a group.
const SENDERS: Senders = Senders {
    agents: 1,
    content: Content::Numbered { rules: 100 },
};

/// Number of changes, and the time between them.
const CHANGES: usize = 10;
const PAUSE: Duration = Duration::from_secs(2);

/// Names of the two receivers between which the route alternates.
const RECEIVERS: [&str; 2] = ["hook", "other"];

/// Time limit of each step on a busy machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Switches a route between two receivers during a load, and counts the alerts that both or neither
/// of them were notified about.
pub(super) fn measure(directory: &Path, rate: u64, report: &Report<'_>) -> anyhow::Result<()> {
    let webhooks = [WebhookReceiver::start()?, WebhookReceiver::start()?];
    let pki = Pki::create(&directory.join("pki"))?;
    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook: webhooks[0].url(),
        rate_per_minute: 1_000_000,
    };
    let receivers: Vec<_> = RECEIVERS
        .iter()
        .zip(&webhooks)
        .map(|(name, webhook)| json!({ "name": name, "webhook": { "url": webhook.url() } }))
        .collect();
    let settings = json!({ "agents": { "offline_after": "1h" }, "receivers": receivers });
    let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
    let cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

    // The load lasts for one pause before each change, and for one after the last change.
    let alerts = rate * PAUSE.as_secs() * (CHANGES as u64 + 1);
    let amount = Amount {
        alerts,
        rate,
        duration: TIME_LIMIT,
    };
    let load = load::start_from(SENDERS, "routes", &cluster, &pki, amount)?;
    // The route starts with the first receiver, so the first change is to the second one.
    for receiver in RECEIVERS.iter().cycle().skip(1).take(CHANGES) {
        sleep(PAUSE);
        cluster.apply_config(&json!({ "route": { "receiver": receiver } }))?;
    }

    // While the load still runs, an invalid change is tried too.
    check_invalid_route(&cluster, report)?;

    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == alerts, "{acked} of {alerts} alerts were acked");

    // A timeout is ignored, because the results show how many notifications are missing.
    watch_for("all notifications", TIME_LIMIT, || {
        let arrived: usize = webhooks.iter().map(WebhookReceiver::deliveries_len).sum();
        (arrived as u64 >= alerts).then_some(())
    })
    .ok();
    // If an alert were notified twice, its second notification would arrive within this pause.
    sleep(PAUSE);

    // These are the sets of alerts that each receiver was notified about.
    let [first, second] = webhooks.map(|webhook| notified(&webhook));
    let lost = alerts as f64 - first.union(&second).count() as f64;
    let both = first.intersection(&second).count() as f64;
    for (what, alerts, goal) in [
        (
            "notified by the first version",
            first.len() as f64,
            Goal::None,
        ),
        (
            "notified by the second version",
            second.len() as f64,
            Goal::None,
        ),
        ("notified by both", both, Goal::Exactly(0.0)),
        ("lost", lost, Goal::Exactly(0.0)),
    ] {
        report.result(
            &format!("route changed {CHANGES} times at {rate}/s: {what}"),
            alerts,
            "alerts",
            goal,
        );
    }
    Ok(())
}

/// Verifies that a route to an unknown receiver is rejected, and that the current version stays.
fn check_invalid_route(cluster: &Cluster, report: &Report<'_>) -> anyhow::Result<()> {
    let current =
        || anyhow::Ok(cluster.get(0, "/api/v1/config/versions")?["versions"][0]["version"].clone());
    let version = current()?;

    let rejected = cluster.apply_config(&json!({ "route": { "receiver": "missing" } }));
    let reason = rejected
        .err()
        .context("an invalid configuration was applied")?
        .to_string();
    anyhow::ensure!(
        current()? == version,
        "an invalid configuration changed the version"
    );

    let reason = reason
        .split("\\n")
        .find(|line| line.starts_with("error: "))
        .unwrap_or(&reason);
    report.note(&format!("invalid configuration was rejected: {reason}"));
    Ok(())
}

/// Returns the IDs of the alerts that a receiver was notified about, without the cluster's own
/// alerts.
fn notified(webhook: &WebhookReceiver) -> BTreeSet<String> {
    let bodies = webhook
        .deliveries()
        .into_iter()
        .map(|delivery| delivery.body);
    let storm = bodies.filter(|body| {
        body["rule"]
            .as_str()
            .is_some_and(|rule| rule.starts_with("Storm"))
    });
    storm
        .filter_map(|body| Some(body["tiercel"]["alert_id"].as_str()?.to_owned()))
        .collect()
}
