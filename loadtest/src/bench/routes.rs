//! Switches a route back and forth between two receivers under load. Each alert must be delivered
//! to exactly one of the receivers.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use tiercel_tests::harness::{Cluster, ClusterSetup, Host, Pki, WebhookReceiver, watch_for};

use super::load::{self, Content, LoadLimits, Senders};
use super::report::{Report, Target};

/// A single agent, because identical findings from additional agents would be grouped.
const SENDERS: Senders = Senders {
    agents: 1,
    content: Content::Numbered { rules: 100 },
};

const ROUTE_CHANGES: usize = 10;
const CHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// The route alternates between these two receivers.
const RECEIVERS: [&str; 2] = ["hook", "other"];

/// Per-step timeout, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Counts the alerts that are delivered to both receivers or to neither.
pub(super) fn measure(directory: &Path, rate: u64, report: &Report<'_>) -> anyhow::Result<()> {
    let webhooks = [WebhookReceiver::start()?, WebhookReceiver::start()?];
    let pki = Pki::create(&directory.join("pki"))?;
    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook_url: webhooks[0].url(),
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

    // Run for one interval before each change, plus one after the last.
    let alerts = rate * CHANGE_INTERVAL.as_secs() * (ROUTE_CHANGES as u64 + 1);
    let limits = LoadLimits {
        alerts,
        rate,
        duration: TIMEOUT,
    };
    let load = load::start_with_senders(SENDERS, "routes", &cluster, &pki, limits)?;
    // The route starts with the first receiver, so the first change is to the second one.
    for receiver in RECEIVERS.iter().cycle().skip(1).take(ROUTE_CHANGES) {
        sleep(CHANGE_INTERVAL);
        cluster.apply_config(&json!({ "route": { "receiver": receiver } }))?;
    }

    // Also try an invalid change while the load is running.
    check_invalid_route(&cluster, report)?;

    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == alerts, "{acked} of {alerts} alerts were acked");

    // Ignore a timeout, since the results report any missing notifications.
    watch_for("all notifications", TIMEOUT, || {
        let arrived: usize = webhooks.iter().map(WebhookReceiver::delivery_count).sum();
        (arrived as u64 >= alerts).then_some(())
    })
    .ok();
    // Give duplicates time to arrive.
    sleep(CHANGE_INTERVAL);

    let [first, second] = webhooks.map(|webhook| delivered_alert_ids(&webhook));
    let lost = alerts as f64 - first.union(&second).count() as f64;
    let both = first.intersection(&second).count() as f64;
    for (label, alerts, target) in [
        (
            "sent to the first receiver",
            first.len() as f64,
            Target::None,
        ),
        (
            "sent to the second receiver",
            second.len() as f64,
            Target::None,
        ),
        ("sent to both", both, Target::Exactly(0.0)),
        ("lost", lost, Target::Exactly(0.0)),
    ] {
        report.print_result(
            &format!("route changed {ROUTE_CHANGES} times at {rate}/s: {label}"),
            alerts,
            "alerts",
            target,
        );
    }
    Ok(())
}

/// Verifies that a route to an unknown receiver is rejected and doesn't change the configuration
/// version.
fn check_invalid_route(cluster: &Cluster, report: &Report<'_>) -> anyhow::Result<()> {
    let current_version =
        || anyhow::Ok(cluster.get(0, "/api/v1/config/versions")?["versions"][0]["version"].clone());
    let version = current_version()?;

    let result = cluster.apply_config(&json!({ "route": { "receiver": "missing" } }));
    let reason = result
        .err()
        .context("an invalid configuration was applied")?
        .to_string();
    anyhow::ensure!(
        current_version()? == version,
        "an invalid configuration changed the version"
    );

    let reason = reason
        .split("\\n")
        .find(|line| line.starts_with("error: "))
        .unwrap_or(&reason);
    report.print_note(&format!("invalid configuration was rejected: {reason}"));
    Ok(())
}

/// Returns the IDs of the alerts delivered to a receiver, excluding internal alerts.
fn delivered_alert_ids(webhook: &WebhookReceiver) -> BTreeSet<String> {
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
