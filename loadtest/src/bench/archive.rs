//! Benchmarks of archives in real servers.
//!
//! First the servers are down while alerts arrive and the leader is killed, and no alert may be
//! lost or stored twice. Then the throughput of PostgreSQL and Kafka is compared with sending one
//! request per alert, as falcosidekick does.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Kafka, Pki, Postgresql, WebhookReceiver, metric_sum, resident_mib,
    watch_for,
};

use super::archive_servers::ArchiveServers;
use super::load::{self, Amount, Load};
use super::report::{Goal, Report};

/// How long the load runs before and after the outage.
const MARGIN: Duration = Duration::from_secs(10);

/// Number of alerts that are sent one by one, for the comparison with falcosidekick.
const SINGLE: u64 = 4_000;
/// Number of connections over which falcosidekick would send these alerts.
const CONNECTIONS: u64 = 4;

/// Time limit of each step on a busy machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Checks that the archives get each alert exactly once after they were down for the time `outage`,
/// and then measures their throughput. `rate` is in alerts per second.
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

    // The load begins before the outage and ends after it. The number of alerts is rounded up, so
    // that each agent sends the same number.
    let duration = outage + MARGIN * 2;
    let sent = (rate * duration.as_secs()).next_multiple_of(load::AGENTS);
    let amount = Amount {
        alerts: sent,
        rate,
        duration: duration + TIME_LIMIT,
    };
    let load = load::start("outage", &cluster, &pki, amount)?;
    let observed = run_outage(&mut cluster, &mut servers, &load, outage)?;
    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == sent, "{acked} of {sent} alerts were acked");

    // `restarted` is the former leader, which was killed during the outage. A timeout is ignored,
    // because the results show how many alerts are missing.
    watch_for("all alerts in the archives", 3 * TIME_LIMIT, || {
        let metrics = cluster.metrics(observed.restarted).ok()?;
        let lag = metric_sum(&metrics, "tiercel_aggregator_archive_lag_alerts");
        (lag == 0).then_some(())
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
    report_stored(&servers, acked, report)?;
    let what = "growth of the largest node in the last 3/4 of the outage";
    report.result(what, observed.growth_mib, "MiB", Goal::AtMost(64.0));

    throughput(&cluster, receivers, &servers.postgresql, directory, report)
}

/// What was observed during the outage of the servers.
struct Outage {
    /// The position of the leader that was killed and restarted.
    restarted: usize,
    /// How much the memory of the largest node grew in the last three quarters of the outage.
    growth_mib: f64,
}

/// Takes the servers down for the time `outage`, and kills the leader in the middle of it. Returns
/// which member was killed, and how much memory the largest member has gained.
fn run_outage(
    cluster: &mut Cluster,
    servers: &mut ArchiveServers<'_>,
    load: &Load,
    outage: Duration,
) -> anyhow::Result<Outage> {
    watch_for("the first archived alert", TIME_LIMIT, || {
        servers.kafka.messages().ok().filter(|count| *count > 0)
    })?;

    // The outage begins when the load has run for the time `MARGIN`.
    sleep(MARGIN.saturating_sub(load.started_at().elapsed()));

    servers.begin_outage()?;
    let down_at = Instant::now();

    // The growth of memory is measured over the last three quarters of the outage.
    sleep(outage / 4);
    let mib_before = memory(cluster)?;

    sleep((outage / 2).saturating_sub(down_at.elapsed()));
    let leader = cluster.wait_for_leader(TIME_LIMIT)?;
    cluster.node_mut(leader).kill()?;
    cluster.node_mut(leader).restart()?;

    sleep(outage.saturating_sub(down_at.elapsed()));
    let mib_after = memory(cluster)?;
    servers.end_outage()?;
    Ok(Outage {
        restarted: leader,
        growth_mib: mib_after - mib_before,
    })
}

/// Reports for each server how many of the acked alerts it lacks, and how many it has twice.
fn report_stored(
    servers: &ArchiveServers<'_>,
    acked: u64,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    for (server, stored) in servers.stored()? {
        let lost = acked as f64 - stored.distinct_ids as f64;
        let twice = (stored.alerts - stored.distinct_ids) as f64;
        report.result(
            &format!("{server}: lost"),
            lost,
            "alerts",
            Goal::Exactly(0.0),
        );
        report.result(
            &format!("{server}: twice"),
            twice,
            "alerts",
            Goal::Exactly(0.0),
        );
    }
    Ok(())
}

/// Measures how fast a new archive receives all stored alerts, and compares that with one request
/// per alert.
fn throughput(
    cluster: &Cluster,
    mut receivers: Vec<Value>,
    database: &Postgresql,
    directory: &Path,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    // An earlier archive has put all alerts of the cluster into `falco_alerts`. A new archive gets
    // the same alerts from the history, and `fill_rate` measures how fast its count rises.
    let alerts = count_rows(database, "falco_alerts").context("the database has no alerts")?;
    let mut add_archive = |kind: &str, options: Value| {
        receivers.push(json!({ "name": kind, (kind): options }));
        cluster.apply_config(&json!({ "receivers": receivers }))
    };

    let options = json!({
        "address": database.address(), "user": "tiercel", "database": "postgres", "table": "batches",
    });
    add_archive("postgresql", options)?;
    let rate = fill_rate(alerts, || count_rows(database, "batches"))?;
    report.result("postgresql in batches", rate, "alerts/s", Goal::None);

    // For the comparison, `SINGLE` alerts are sent one by one, as falcosidekick would do.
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
    add_archive("kafka", json!({ "brokers": [kafka.address()] }))?;
    let rate = fill_rate(alerts, || Some(kafka.messages().ok()? as f64))?;
    report.result("kafka in batches", rate, "alerts/s", Goal::None);
    report.result(
        &format!("kafka {what}"),
        kafka.produce(SINGLE, CONNECTIONS)?,
        "alerts/s",
        Goal::None,
    );
    Ok(())
}

fn count_rows(database: &Postgresql, table: &str) -> Option<f64> {
    let count = database
        .query(&format!("SELECT count(*) FROM {table}"))
        .ok()?;
    count.parse().ok()
}

/// Waits until `stored` has reached `alerts`, and returns the alerts per second since the first
/// alerts arrived.
fn fill_rate(alerts: f64, stored: impl Fn() -> Option<f64>) -> anyhow::Result<f64> {
    let first = watch_for("the first alerts", TIME_LIMIT, || {
        stored().filter(|stored| *stored > 0.0)
    })?;
    let started_at = Instant::now();
    watch_for("all alerts", TIME_LIMIT, || {
        stored().filter(|stored| *stored >= alerts)
    })?;
    Ok((alerts - first) / started_at.elapsed().as_secs_f64())
}

/// Inserts archived alerts into another table, each in a transaction of its own, and returns how
/// many per second.
fn insert_singly(database: &Postgresql, directory: &Path) -> anyhow::Result<f64> {
    database.query("CREATE TABLE single (LIKE falco_alerts INCLUDING ALL)")?;

    // Each connection gets a file with one INSERT statement for each of its alerts. The database
    // writes these itself: it quotes each row as a text, which the statement casts back to a row
    // and expands to its columns with `.*`.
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
        running.into_iter().try_for_each(|client| {
            client
                .join()
                .map_err(|_| anyhow::anyhow!("a client panicked"))?
        })
    })?;
    let elapsed = started_at.elapsed().as_secs_f64();

    let inserted: f64 = database.query("SELECT count(*) FROM single")?.parse()?;
    Ok(inserted / elapsed)
}

/// Returns the resident memory of the largest node, in MiB.
fn memory(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut largest: f64 = 0.0;
    for position in 0..cluster.len() {
        largest = largest.max(resident_mib(cluster.node(position).daemon().pid())?);
    }
    Ok(largest)
}
