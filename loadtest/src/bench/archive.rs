//! Archives in real servers, which are down while alerts arrive and the leader is killed; and the throughput of
//! PostgreSQL and Kafka beside one request per alert, as falcosidekick sends them.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Kafka, Pki, Postgresql, WebhookReceiver, metric_sum, resident_mib,
    wait_for,
};

use super::archive_servers::{ArchiveServers, Stored};
use super::load::{self, Amount};
use super::report::{Goal, Report};

/// Time with the load before and after the outage.
const MARGIN: Duration = Duration::from_secs(10);

/// Alerts that are sent one by one, and the connections of falcosidekick for them.
const SINGLE: u64 = 4_000;
const CONNECTIONS: u64 = 4;

/// Time limit of each step on a busy machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

pub(super) fn measure(
    directory: &Path,
    outage: Duration,
    rate: u64,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let Some(mut servers) = ArchiveServers::start(directory)? else {
        report.skip(
            "archive",
            "a server is not installed; `dev/setup.sh bench` installs it",
        );
        return Ok(());
    };
    let webhook = WebhookReceiver::start()?;
    let pki = Pki::create(&directory.join("pki"))?;
    let setup = ClusterSetup {
        members: 3,
        webhook: webhook.url(),
        rate_per_minute: 60,
    };
    let mut receivers = servers.receivers();
    receivers.push(json!({ "name": "hook", "webhook": { "url": webhook.url() } }));
    let settings = json!({ "agents": { "offline_after": "1h" }, "receivers": receivers });
    let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
    let mut cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

    let duration = outage + MARGIN * 2;
    let sent = (rate * duration.as_secs()).next_multiple_of(6);
    let load = load::start(
        "outage",
        &cluster,
        &pki,
        Amount {
            alerts: sent,
            rate,
            duration: duration + TIME_LIMIT,
        },
    )?;
    wait_for("the first archived alert", TIME_LIMIT, || {
        servers.kafka.messages().ok().filter(|count| *count > 0)
    })?;
    sleep(MARGIN.saturating_sub(load.started_at().elapsed()));
    servers.begin_outage()?;
    let down_at = Instant::now();
    sleep(outage / 4);
    let before = memory(&cluster)?;
    sleep((outage / 2).saturating_sub(down_at.elapsed()));
    let leader = cluster.wait_for_leader(TIME_LIMIT)?;
    cluster.node_mut(leader).kill()?;
    cluster.node_mut(leader).restart()?;
    sleep(outage.saturating_sub(down_at.elapsed()));
    let after = memory(&cluster)?;
    servers.end_outage()?;
    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == sent, "{acked} of {sent} alerts were acked");
    // Without an error: the table shows what is missing.
    let lag = || {
        Some(metric_sum(
            &cluster.metrics(leader).ok()?,
            "tiercel_aggregator_archive_lag_alerts",
        ))
    };
    wait_for("all alerts in the archives", 3 * TIME_LIMIT, || {
        lag().filter(|lag| *lag == 0)
    })
    .ok();
    let what = format!(
        "archive down for {} s at {rate} alerts/s, leader killed",
        outage.as_secs()
    );
    report.result(
        &format!("{what}: accepted"),
        acked as f64,
        "alerts",
        Goal::None,
    );
    for (
        server,
        Stored {
            alerts,
            distinct_ids,
        },
    ) in servers.stored()?
    {
        report.result(
            &format!("{server}: lost"),
            acked as f64 - distinct_ids as f64,
            "alerts",
            Goal::Exactly(0.0),
        );
        report.result(
            &format!("{server}: twice"),
            (alerts - distinct_ids) as f64,
            "alerts",
            Goal::Exactly(0.0),
        );
    }
    let what = "growth of the largest node in the last 3/4 of the outage";
    report.result(what, after - before, "MiB", Goal::AtMost(64.0));

    throughput(&cluster, receivers, &servers.postgresql, directory, report)
}

/// Measures how fast new archives get all stored alerts, beside one request per alert.
fn throughput(
    cluster: &Cluster,
    mut receivers: Vec<Value>,
    database: &Postgresql,
    directory: &Path,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let count = |table: &str| {
        database
            .query(&format!("SELECT count(*) FROM {table}"))
            .ok()?
            .parse()
            .ok()
    };
    let alerts: f64 = count("falco_alerts").context("the database has no alerts")?;
    let mut fill = |kind: &str, options: Value, stored: &dyn Fn() -> Option<f64>| {
        receivers.push(json!({ "name": kind, (kind): options }));
        cluster.apply_config(&json!({ "receivers": receivers }))?;
        let first = wait_for("the first alerts", TIME_LIMIT, || {
            stored().filter(|stored| *stored > 0.0)
        })?;
        let started_at = Instant::now();
        wait_for("all alerts", TIME_LIMIT, || {
            stored().filter(|stored| *stored >= alerts)
        })?;
        let rate = (alerts - first) / started_at.elapsed().as_secs_f64();
        report.result(&format!("{kind} in batches"), rate, "alerts/s", Goal::None);
        anyhow::Ok(())
    };
    let options = json!({
        "address": database.address(), "user": "tiercel", "database": "postgres", "table": "batches",
    });
    fill("postgresql", options, &|| count("batches"))?;
    let what = format!("with one request per alert, {CONNECTIONS} connections");
    report.result(
        &format!("postgresql {what}"),
        insert_singly(database, directory)?,
        "alerts/s",
        Goal::None,
    );
    let Some(kafka) = Kafka::start(directory)? else {
        report.skip(
            "throughput of Kafka",
            "confluent-kafka is not installed; `dev/setup.sh bench` installs it",
        );
        return Ok(());
    };
    fill("kafka", json!({ "brokers": [kafka.address()] }), &|| {
        Some(kafka.messages().ok()? as f64)
    })?;
    report.result(
        &format!("kafka {what}"),
        kafka.produce(SINGLE, CONNECTIONS)?,
        "alerts/s",
        Goal::None,
    );
    Ok(())
}

/// Inserts archived alerts into another table, each in a transaction of its own, and returns how many per second.
fn insert_singly(database: &Postgresql, directory: &Path) -> anyhow::Result<f64> {
    database.query("CREATE TABLE single (LIKE falco_alerts INCLUDING ALL)")?;
    let mut files = Vec::new();
    for connection in 0..CONNECTIONS {
        let count = SINGLE / CONNECTIONS;
        let offset = connection * SINGLE / CONNECTIONS;
        let file = directory.join(format!("single-{connection}.sql"));
        let statements = format!(
            "SELECT 'INSERT INTO single SELECT (' || quote_literal(archived::text) || '::falco_alerts).*;'
             FROM falco_alerts archived ORDER BY time, alert_id LIMIT {count} OFFSET {offset}"
        );
        database.export(&statements, &file)?;
        files.push(file);
    }
    let started_at = Instant::now();
    std::thread::scope(|scope| {
        let running: Vec<_> = files
            .iter()
            .map(|file| scope.spawn(|| database.execute(file)))
            .collect();
        running.into_iter().try_for_each(|it| {
            it.join()
                .map_err(|_| anyhow::anyhow!("a client panicked"))?
        })
    })?;
    let elapsed = started_at.elapsed().as_secs_f64();
    Ok(database
        .query("SELECT count(*) FROM single")?
        .parse::<f64>()?
        / elapsed)
}

/// Returns the memory of the largest node.
fn memory(cluster: &Cluster) -> anyhow::Result<f64> {
    let nodes =
        (0..cluster.len()).map(|position| resident_mib(cluster.node(position).daemon().pid()));
    nodes
        .collect::<anyhow::Result<Vec<_>>>()
        .map(|nodes| nodes.into_iter().fold(0.0, f64::max))
}
