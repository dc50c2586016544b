//! An alert storm in which a few rules fire on many nodes while one receiver hangs. A critical
//! alert is sent halfway through.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, WebhookReceiver, metric_sum, watch_for,
};

use super::load::{self, Content, LoadLimits, Senders};
use super::report::{Report, Target, milliseconds};

/// Number of rules that fire during the storm.
const RULES: u64 = 3;
const SENDERS: Senders = Senders {
    agents: 50,
    content: Content::Numbered { rules: RULES },
};

const CRITICAL_RULE: &str = "Critical alert in the storm";

/// Per-step timeout, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Checks that a storm is grouped into a few notifications that account for every alert, and
/// measures the latency of a critical alert during the storm.
pub(super) fn measure(directory: &Path, alerts: u64, report: &Report<'_>) -> anyhow::Result<()> {
    let pager = WebhookReceiver::start()?;
    // A receiver that hangs: the kernel accepts its connections, but nothing reads the requests.
    let hanging_listener = TcpListener::bind(("127.0.0.1", 0))?;
    let hanging_url = format!("http://{}/", hanging_listener.local_addr()?);

    let pki = Pki::create(&directory.join("pki"))?;
    let setup = ClusterSetup {
        members: 3,
        webhook_url: pager.url(),
        rate_per_minute: 60,
    };

    // Route every alert to both the hanging receiver and the pager (`hook`).
    let settings = json!({
        "agents": { "offline_after": "1h" },
        "route": {
            "group_by": ["rule"],
            "group_interval": "10s",
            "routes": [{ "receiver": "hanging", "continue": true }, { "receiver": "hook" }],
        },
        "receivers": [
            { "name": "hook", "webhook": { "url": pager.url() } },
            { "name": "hanging", "webhook": { "url": hanging_url } },
        ],
    });
    let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
    let cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

    // Each agent sends the same number of alerts.
    let alerts = alerts.next_multiple_of(SENDERS.agents as u64);
    let limits = LoadLimits {
        alerts,
        rate: load::UNLIMITED_RATE,
        duration: TIMEOUT,
    };
    let load = load::start_with_senders(SENDERS, "storm", &cluster, &pki, limits)?;

    // Send the critical alert halfway through the storm.
    let is_half_accepted = || {
        let accepted = metric_sum(
            &cluster.metrics(0).ok()?,
            "tiercel_aggregator_alerts_accepted_total",
        );
        (accepted >= alerts / 2).then_some(())
    };
    watch_for("half of the storm", TIMEOUT, is_half_accepted)?;
    let latency_ms = time_critical_alert(&cluster, &pager)?;
    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == alerts, "{acked} of {alerts} alerts were acked");

    // Ignore a timeout, since the results report any missing alerts.
    watch_for("notifications about all alerts", TIMEOUT, || {
        (alerts_per_notification(&pager).iter().sum::<u64>() >= alerts).then_some(())
    })
    .ok();

    let label = format!(
        "storm of {alerts} alerts ({} rules, {} nodes)",
        RULES, SENDERS.agents
    );
    let counts = alerts_per_notification(&pager);
    report.print_result(
        &format!("{label}: notifications"),
        counts.len() as f64,
        "",
        Target::AtMost(50.0),
    );
    report.print_result(
        &format!("{label}: alerts reported"),
        counts.iter().sum::<u64>() as f64,
        "alerts",
        Target::Exactly(alerts as f64),
    );
    report.print_result(
        "critical alert latency during the storm, with a hung receiver",
        latency_ms,
        "ms",
        Target::AtMost(1_000.0),
    );
    Ok(())
}

/// Posts a critical alert and returns how long it takes to reach the pager, in milliseconds.
fn time_critical_alert(cluster: &Cluster, pager: &WebhookReceiver) -> anyhow::Result<f64> {
    let critical = json!({
        "rule": CRITICAL_RULE, "priority": "Critical", "hostname": "db-1", "output": CRITICAL_RULE,
        "output_fields": { "proc.name": "sh" },
    });
    let sent_at = Instant::now();
    anyhow::ensure!(
        cluster.post_alert(0, &critical)? == 200,
        "the critical alert was rejected"
    );

    watch_for("the critical alert", TIMEOUT, || {
        let deliveries = pager.deliveries();
        let has_arrived = deliveries
            .iter()
            .any(|delivery| delivery.body.to_string().contains(CRITICAL_RULE));
        has_arrived.then_some(())
    })?;
    Ok(milliseconds(sent_at.elapsed()))
}

/// Returns the alert count in each storm notification.
fn alerts_per_notification(pager: &WebhookReceiver) -> Vec<u64> {
    pager
        .deliveries()
        .into_iter()
        .map(|delivery| delivery.body)
        .filter(|body| body.to_string().contains("Storm rule"))
        .map(|body| body["tiercel"]["alerts"].as_u64().unwrap_or_default())
        .collect()
}
