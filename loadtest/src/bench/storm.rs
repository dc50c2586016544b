//! A storm of alerts of few rules from many nodes, with a critical alert in the middle, and a
//! receiver that hangs.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, WebhookReceiver, metric_sum, watch_for,
};

use super::load::{self, Amount, Content, Senders};
use super::report::{Goal, Report, milliseconds};

/// Rules and nodes of the storm.
const RULES: u64 = 3;
const SENDERS: Senders = Senders {
    agents: 50,
    content: Content::Numbered { rules: RULES },
};

const CRITICAL: &str = "Critical alert in the storm";

/// Time limit of each step on a busy machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Measures whether a storm of `alerts` alerts is grouped into few notifications that count every
/// alert, and how long a critical alert takes in the middle of the storm.
pub(super) fn measure(directory: &Path, alerts: u64, report: &Report<'_>) -> anyhow::Result<()> {
    let pager = WebhookReceiver::start()?;
    // A receiver that hangs: the kernel accepts its connections, but nothing reads the requests.
    let hanging = TcpListener::bind(("127.0.0.1", 0))?;
    let hanging = format!("http://{}/", hanging.local_addr()?);

    let pki = Pki::create(&directory.join("pki"))?;
    let setup = ClusterSetup {
        members: 3,
        webhook: pager.url(),
        rate_per_minute: 60,
    };

    // Each alert is routed to the hanging receiver and also to the pager, whose name is `hook`.
    let settings = json!({
        "agents": { "offline_after": "1h" },
        "route": {
            "group_by": ["rule"],
            "group_interval": "10s",
            "routes": [{ "receiver": "hanging", "continue": true }, { "receiver": "hook" }],
        },
        "receivers": [
            { "name": "hook", "webhook": { "url": pager.url() } },
            { "name": "hanging", "webhook": { "url": hanging } },
        ],
    });
    let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
    let cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

    // Each agent sends the same number of alerts.
    let alerts = alerts.next_multiple_of(SENDERS.agents as u64);
    let amount = Amount {
        alerts,
        rate: load::UNLIMITED_RATE,
        duration: TIME_LIMIT,
    };
    let load = load::start_from(SENDERS, "storm", &cluster, &pki, amount)?;

    // The critical alert is sent when the cluster has accepted half of the storm.
    let is_half_accepted = || {
        let accepted = metric_sum(
            &cluster.metrics(0).ok()?,
            "tiercel_aggregator_alerts_accepted_total",
        );
        (accepted >= alerts / 2).then_some(())
    };
    watch_for("half of the storm", TIME_LIMIT, is_half_accepted)?;
    let latency = time_critical_alert(&cluster, &pager)?;
    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == alerts, "{acked} of {alerts} alerts were acked");

    // `storm_counts` has the number of alerts in each notification about the storm. A timeout is
    // ignored, because the results show how many alerts are missing.
    watch_for("notifications about all alerts", TIME_LIMIT, || {
        (storm_counts(&pager).iter().sum::<u64>() >= alerts).then_some(())
    })
    .ok();

    let what = format!(
        "storm of {alerts} alerts of {} rules from {} nodes",
        RULES, SENDERS.agents
    );
    let counted = storm_counts(&pager);
    report.result(
        &format!("{what}: messages"),
        counted.len() as f64,
        "",
        Goal::AtMost(50.0),
    );
    report.result(
        &format!("{what}: sum of their counts"),
        counted.iter().sum::<u64>() as f64,
        "alerts",
        Goal::Exactly(alerts as f64),
    );
    report.result(
        "critical alert in the middle, beside a hanging receiver",
        latency,
        "ms",
        Goal::AtMost(1_000.0),
    );
    Ok(())
}

/// Posts a critical alert, and returns the milliseconds until the pager is notified about it.
fn time_critical_alert(cluster: &Cluster, pager: &WebhookReceiver) -> anyhow::Result<f64> {
    let critical = json!({
        "rule": CRITICAL, "priority": "Critical", "hostname": "db-1", "output": CRITICAL,
        "output_fields": { "proc.name": "sh" },
    });
    let sent_at = Instant::now();
    anyhow::ensure!(
        cluster.post_alert(0, &critical)? == 200,
        "the critical alert was rejected"
    );

    watch_for("the critical alert", TIME_LIMIT, || {
        let deliveries = pager.deliveries();
        let has_arrived = deliveries
            .iter()
            .any(|delivery| delivery.body.to_string().contains(CRITICAL));
        has_arrived.then_some(())
    })?;
    Ok(milliseconds(sent_at.elapsed()))
}

/// Returns the number of alerts in each notification about the storm.
fn storm_counts(pager: &WebhookReceiver) -> Vec<u64> {
    pager
        .deliveries()
        .into_iter()
        .map(|delivery| delivery.body)
        .filter(|body| body.to_string().contains("Storm rule"))
        .map(|body| body["tiercel"]["alerts"].as_u64().unwrap_or_default())
        .collect()
}
