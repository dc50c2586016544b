//! Benchmarks the delivery of alerts to archives, such as PostgreSQL and Kafka, using real servers.
//!
//! The first benchmark takes the archive servers down under load, kills the cluster's leader, and
//! checks that no alerts are lost or duplicated. The second compares batched PostgreSQL and Kafka
//! throughput with falcosidekick's approach of one request per alert.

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
use super::load::{self, Load, LoadLimits};
use super::report::{Report, Target};

/// How long the load runs before and after the outage.
const MARGIN: Duration = Duration::from_secs(10);

/// The number of alerts sent individually for the falcosidekick comparison.
const UNBATCHED_ALERTS: u64 = 4_000;
/// The number of connections that falcosidekick would use to send the unbatched alerts.
const CONNECTIONS: u64 = 4;

/// Generous enough for a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks that the archives receive each alert exactly once after an outage, then measures their
/// throughput. `rate` is in alerts per second.
pub(super) fn measure(
    directory: &Path,
    outage: Duration,
    rate: u64,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let Some(mut servers) = ArchiveServers::start(directory)? else {
        report.skip(
            "archive",
            "an archive server is not installed; run `dev/setup.sh bench`",
        );
        return Ok(());
    };

    let webhook = WebhookReceiver::start()?;
    let pki = Pki::create(&directory.join("pki"))?;
    let setup = ClusterSetup {
        members: 3,
        webhook_url: webhook.url(),
        rate_per_minute: 60,
    };
    let mut receivers = servers.receivers();
    receivers.push(json!({ "name": "hook", "webhook": { "url": webhook.url() } }));
    let settings = json!({ "agents": { "offline_after": "1h" }, "receivers": receivers });
    let hosts: Vec<Host> = (0..setup.members).map(|_| Host::loopback()).collect();
    let mut cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

    // The load spans the entire outage. Round up so that every agent sends the same number of
    // alerts.
    let duration = outage + MARGIN * 2;
    let sent = (rate * duration.as_secs()).next_multiple_of(load::AGENTS);
    let limits = LoadLimits {
        alerts: sent,
        rate,
        duration: duration + STEP_TIMEOUT,
    };
    let load = load::start("outage", &cluster, &pki, limits)?;
    let outcome = run_outage(&mut cluster, &mut servers, &load, outage)?;
    let acked = load.finish()?.acked;
    anyhow::ensure!(acked == sent, "{acked} of {sent} alerts were acked");

    // Ignore a timeout, because the results will show how many alerts are missing.
    watch_for("all alerts in the archives", 3 * STEP_TIMEOUT, || {
        let metrics = cluster.metrics(outcome.former_leader).ok()?;
        let lag = metric_sum(&metrics, "tiercel_aggregator_archive_lag_alerts");
        (lag == 0).then_some(())
    })
    .ok();

    let scenario = format!(
        "archive down for {}s at {rate} alerts/s, leader killed",
        outage.as_secs()
    );
    report.print_result(
        &format!("{scenario}: accepted"),
        acked as f64,
        "alerts",
        Target::None,
    );
    report_stored(&servers, acked, report)?;
    let label = "max member RSS growth in the last 3/4 of the outage";
    report.print_result(label, outcome.rss_growth_mib, "MiB", Target::AtMost(64.0));

    measure_throughput(&cluster, receivers, &servers.postgresql, directory, report)
}

struct OutageResult {
    /// The index of the member that was killed and restarted.
    former_leader: usize,
    /// How much the highest RSS among the members grew over the last three quarters of the outage.
    rss_growth_mib: f64,
}

/// Takes the servers down for `outage`, and kills and restarts the leader halfway through.
fn run_outage(
    cluster: &mut Cluster,
    servers: &mut ArchiveServers<'_>,
    load: &Load,
    outage: Duration,
) -> anyhow::Result<OutageResult> {
    watch_for("the first archived alert", STEP_TIMEOUT, || {
        servers
            .kafka
            .message_count()
            .ok()
            .filter(|count| *count > 0)
    })?;

    // Let the load run for `MARGIN` before starting the outage.
    sleep(MARGIN.saturating_sub(load.started_at().elapsed()));

    servers.begin_outage()?;
    let down_at = Instant::now();

    // Measure memory growth over the last three quarters of the outage.
    sleep(outage / 4);
    let mib_before = max_resident_mib(cluster)?;

    sleep((outage / 2).saturating_sub(down_at.elapsed()));
    let leader = cluster.wait_for_leader(STEP_TIMEOUT)?;
    cluster.member_mut(leader).kill()?;
    cluster.member_mut(leader).restart()?;

    sleep(outage.saturating_sub(down_at.elapsed()));
    let mib_after = max_resident_mib(cluster)?;
    servers.end_outage()?;
    Ok(OutageResult {
        former_leader: leader,
        rss_growth_mib: mib_after - mib_before,
    })
}

/// Reports how many acked alerts are missing or duplicated on each server.
fn report_stored(
    servers: &ArchiveServers<'_>,
    acked: u64,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    for (server, stored) in servers.alert_counts()? {
        let lost = acked as f64 - stored.distinct_ids as f64;
        let duplicates = (stored.alerts - stored.distinct_ids) as f64;
        report.print_result(
            &format!("{server}: lost"),
            lost,
            "alerts",
            Target::Exactly(0.0),
        );
        report.print_result(
            &format!("{server}: duplicated"),
            duplicates,
            "alerts",
            Target::Exactly(0.0),
        );
    }
    Ok(())
}

/// Measures how fast a new archive is backfilled, compared with one request per alert.
fn measure_throughput(
    cluster: &Cluster,
    mut receivers: Vec<Value>,
    database: &Postgresql,
    directory: &Path,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    // The outage benchmark already archived every alert in `falco_alerts`. A new archive is
    // backfilled with the same alerts from the history.
    let alerts = count_rows(database, "falco_alerts").context("the database has no alerts")?;
    let mut add_archive = |kind: &str, options: Value| {
        receivers.push(json!({ "name": kind, (kind): options }));
        cluster.apply_config(&json!({ "receivers": receivers }))
    };

    let options = json!({
        "address": database.address(), "user": "tiercel", "database": "postgres", "table": "batches",
    });
    add_archive("postgresql", options)?;
    let rate = backfill_rate(alerts, || count_rows(database, "batches"))?;
    report.print_result("postgresql in batches", rate, "alerts/s", Target::None);

    // For comparison, send alerts one at a time, as falcosidekick does.
    let label = format!("with one request per alert, {CONNECTIONS} connections");
    report.print_result(
        &format!("postgresql {label}"),
        insert_unbatched(database, directory)?,
        "alerts/s",
        Target::None,
    );

    let Some(kafka) = Kafka::start(directory)? else {
        report.skip(
            "Kafka throughput",
            "confluent-kafka is not installed; run `dev/setup.sh bench`",
        );
        return Ok(());
    };
    add_archive("kafka", json!({ "brokers": [kafka.address()] }))?;
    let rate = backfill_rate(alerts, || Some(kafka.message_count().ok()? as f64))?;
    report.print_result("kafka in batches", rate, "alerts/s", Target::None);
    report.print_result(
        &format!("kafka {label}"),
        kafka.produce(UNBATCHED_ALERTS, CONNECTIONS)?,
        "alerts/s",
        Target::None,
    );
    Ok(())
}

fn count_rows(database: &Postgresql, table: &str) -> Option<f64> {
    let count = database
        .query(&format!("SELECT count(*) FROM {table}"))
        .ok()?;
    count.parse().ok()
}

/// Waits for `stored` to reach `alerts`. Returns alerts per second, timed from the first arrival.
fn backfill_rate(alerts: f64, stored: impl Fn() -> Option<f64>) -> anyhow::Result<f64> {
    let first = watch_for("the first alerts", STEP_TIMEOUT, || {
        stored().filter(|stored| *stored > 0.0)
    })?;
    let started_at = Instant::now();
    watch_for("all alerts", STEP_TIMEOUT, || {
        stored().filter(|stored| *stored >= alerts)
    })?;
    Ok((alerts - first) / started_at.elapsed().as_secs_f64())
}

/// Copies archived alerts to another table with one transaction each. Returns alerts per second.
fn insert_unbatched(database: &Postgresql, directory: &Path) -> anyhow::Result<f64> {
    database.query("CREATE TABLE single (LIKE falco_alerts INCLUDING ALL)")?;

    // Have the database generate a file of INSERT statements for each connection. Each row is
    // quoted as a string, which the statement casts back to a row and expands with `.*`.
    let mut files = Vec::new();
    for connection in 0..CONNECTIONS {
        let count = UNBATCHED_ALERTS / CONNECTIONS;
        let offset = connection * UNBATCHED_ALERTS / CONNECTIONS;
        let file = directory.join(format!("single-{connection}.sql"));
        let query = format!(
            "SELECT 'INSERT INTO single SELECT (' || quote_literal(archived::text) || '::falco_alerts).*;'
             FROM falco_alerts archived ORDER BY time, alert_id LIMIT {count} OFFSET {offset}"
        );
        database.export(&query, &file)?;
        files.push(file);
    }

    let started_at = Instant::now();
    std::thread::scope(|scope| {
        let clients: Vec<_> = files
            .iter()
            .map(|file| scope.spawn(|| database.execute_file(file)))
            .collect();
        clients.into_iter().try_for_each(|client| {
            client
                .join()
                .map_err(|_| anyhow::anyhow!("a client panicked"))?
        })
    })?;
    let elapsed = started_at.elapsed().as_secs_f64();

    let inserted: f64 = database.query("SELECT count(*) FROM single")?.parse()?;
    Ok(inserted / elapsed)
}

/// Returns the largest RSS of any member, in MiB.
fn max_resident_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut largest: f64 = 0.0;
    for index in 0..cluster.len() {
        largest = largest.max(resident_mib(cluster.member(index).daemon().pid())?);
    }
    Ok(largest)
}
