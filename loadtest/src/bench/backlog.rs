//! Benchmarks for a large fleet in which every agent has a full batch of alerts to send.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use prost::bytes::Bytes;
use serde_json::json;
use tiercel_proto::{Lane, v1};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, WebhookReceiver, metric_sum, peak_resident_mib, resident_mib,
    watch_for,
};

use super::arguments::BenchArguments;
use super::fleet::Fleet;
use super::report::{Report, Target, milliseconds, quantile};
use super::uplink::Workload;
use crate::recorded::{AlertStream, Mix};
use crate::storm::encode_item;

/// The number of alerts in a real agent's full batch.
const BACKLOG_ALERTS: usize = 256;

const MEMORY_LIMIT: Target = Target::Limit(1024.0);

/// The maximum number of agents in the `buffers` benchmark.
const SEQUENTIAL_AGENTS_MAX: u64 = 2_000;

/// The node that has no backlog and raises the critical alerts.
const QUIET_NODE: &str = "quiet";
const CRITICAL_INTERVAL: Duration = Duration::from_secs(2);

/// Enough for half an hour. The benchmark fails if the backlog outlasts them.
const CRITICAL_ALERTS_MAX: usize = 900;

/// Per-step timeout, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster that sends the quiet node's alerts to a separate receiver.
struct Testbed<'a> {
    cluster: Cluster,
    pager: WebhookReceiver,
    _chat: WebhookReceiver,
    report: &'a Report<'a>,
}

/// Connects agents to one member, and lets one after another send its backlog as a single batch.
/// The streams stay open, so any buffers that they keep add up.
pub(super) fn measure_buffers(
    directory: &Path,
    arguments: &BenchArguments,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let testbed = Testbed::start(directory, 1, report)?;
    let agents = arguments.agents.min(SEQUENTIAL_AGENTS_MAX);
    let workload = Workload {
        ignores_window: true,
        ..testbed.backlog()
    };
    testbed.print_memory("memory without agents")?;

    let fleet = Fleet::start(directory, "fleet", agents, workload, 0)?;
    watch_for("all agents to connect", TIMEOUT, || {
        let metrics = testbed.cluster.metrics(0).ok()?;
        (metric_sum(&metrics, "tiercel_aggregator_ingest_streams") >= agents).then_some(())
    })?;
    testbed.print_memory(&format!("memory with {agents} idle agents"))?;

    for (agent, done) in (1..=agents).enumerate() {
        fleet.raise(agent, BACKLOG_ALERTS);
        watch_for("an ack", TIMEOUT, || {
            (fleet.totals().acked() == done * BACKLOG_ALERTS as u64).then_some(())
        })?;
        if done.is_multiple_of(agents.div_ceil(4)) {
            testbed.print_memory(&format!(
                "memory after {done} agents have sent a full batch"
            ))?;
        }
    }

    testbed.check_peak_memory(0, "the member")?;
    testbed.check_history(0, agents * BACKLOG_ALERTS as u64)
}

/// Connects all agents to three members at once, and kills the leader when a third of the alerts
/// are acked. Meanwhile, another agent raises critical alerts.
pub(super) fn measure_reconnect(
    directory: &Path,
    arguments: &BenchArguments,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let mut testbed = Testbed::start(directory, 3, report)?;
    let agents = arguments.agents;
    let alerts = agents * BACKLOG_ALERTS as u64;
    let workload = Workload {
        ignores_window: arguments.ignore_windows,
        ..testbed.backlog()
    };
    let quiet = Fleet::start(directory, QUIET_NODE, 1, testbed.critical_alerts(), 0)?;
    let fleet = Fleet::start(directory, "fleet", agents, workload, BACKLOG_ALERTS)?;

    let mut delays = Vec::new();
    testbed.page_until_acked(&fleet, alerts / 3, &quiet, &mut delays)?;
    let leader = testbed.cluster.wait_for_leader(TIMEOUT)?;
    testbed.check_peak_memory(leader, "the leader before it is killed")?;
    testbed.cluster.member_mut(leader).kill()?;
    testbed.page_until_acked(&fleet, alerts, &quiet, &mut delays)?;

    let label = format!("{agents} agents reconnect with {alerts} alerts: drain time");
    report.print_result(&label, fleet.elapsed().as_secs_f64(), "s", Target::None);
    for (name, fraction) in [
        ("p50", 0.5),
        ("p90", 0.9),
        ("longest, including failover", 1.0),
    ] {
        let delay = milliseconds(quantile(&mut delays, fraction));
        report.print_result(
            &format!("critical alert delay, {name}"),
            delay,
            "ms",
            Target::None,
        );
    }
    let totals = fleet.totals();
    report.print_result(
        "failed connections, including those to the killed leader",
        totals.failed_connections() as f64,
        "",
        Target::None,
    );
    report.print_result(
        "ack timeouts",
        totals.ack_timeouts() as f64,
        "",
        Target::AtMost(0.0),
    );
    report.print_result(
        "deferred batches",
        totals.deferrals() as f64,
        "",
        Target::None,
    );

    for survivor in (0..testbed.cluster.len()).filter(|index| *index != leader) {
        testbed.check_history(survivor, alerts + delays.len() as u64)?;
        testbed.check_peak_memory(survivor, "a surviving member")?;
    }
    Ok(())
}

impl<'a> Testbed<'a> {
    fn start(directory: &Path, members: u64, report: &'a Report<'a>) -> anyhow::Result<Self> {
        let chat = WebhookReceiver::start()?;
        let pager = WebhookReceiver::start()?;
        let pki = Pki::create(&directory.join("pki"))?;
        let setup = ClusterSetup {
            members,
            webhook_url: chat.url(),
            rate_per_minute: 60,
        };
        let settings = json!({
            "memory_limit": "1GiB",
            "history": { "retention_size": "16GiB" },
            "route": { "routes": [{ "matchers": [format!("hostname = {QUIET_NODE}-0")], "receiver": "pager" }] },
            "receivers": [
                { "name": "hook", "webhook": { "url": chat.url() } },
                { "name": "pager", "webhook": { "url": pager.url() } },
            ],
        });

        let hosts: Vec<Host> = (0..members).map(|_| Host::loopback()).collect();
        let cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;
        Ok(Self {
            cluster,
            pager,
            _chat: chat,
            report,
        })
    }

    /// Returns recorded alerts without a hostname, which the member takes from each certificate.
    fn backlog(&self) -> Workload {
        let recorded = AlertStream::new(Mix::Day, "", |alert| encode_item(alert.into()));
        let alerts = (0..BACKLOG_ALERTS as u64).map(|number| {
            let mut item = Vec::new();
            recorded.write(number, &mut item);
            item
        });
        self.workload(Lane::Important, alerts)
    }

    fn critical_alerts(&self) -> Workload {
        let critical = 2;
        let now_ns = jiff::Timestamp::now().as_second().cast_unsigned() * 1_000_000_000;
        let alerts = (0..CRITICAL_ALERTS_MAX).map(|number| {
            encode_item(v1::Alert {
                time_unix_nanos: now_ns + number as u64,
                rule: critical_rule(number),
                output: critical_rule(number),
                priority: critical,
                source: "syscall".to_owned(),
                ..v1::Alert::default()
            })
        });
        self.workload(Lane::Critical, alerts)
    }

    fn workload(&self, lane: Lane, alerts: impl Iterator<Item = Vec<u8>>) -> Workload {
        Workload {
            members: self.cluster.ingest_addresses(),
            lane,
            alerts: alerts.map(Bytes::from).collect(),
            ignores_window: false,
        }
    }

    /// Raises critical alerts on `quiet` until `fleet` has `alerts` acks, and records how long each
    /// takes to reach the pager.
    fn page_until_acked(
        &self,
        fleet: &Fleet,
        alerts: u64,
        quiet: &Fleet,
        delays: &mut Vec<Duration>,
    ) -> anyhow::Result<()> {
        while fleet.totals().acked() < alerts {
            let acked = fleet.totals().acked();
            anyhow::ensure!(
                delays.len() < CRITICAL_ALERTS_MAX,
                "timed out with {acked} of {alerts} alerts acked"
            );

            let rule = critical_rule(delays.len());
            let earlier = self.pager.delivery_count();
            let raised_at = Instant::now();
            quiet.raise(0, 1);
            watch_for("a critical alert", TIMEOUT, || {
                let deliveries =
                    (self.pager.delivery_count() > earlier).then(|| self.pager.deliveries())?;
                let mut new = deliveries.into_iter().skip(earlier);
                new.find(|delivery| delivery.body.to_string().contains(&rule))
            })?;

            delays.push(raised_at.elapsed());
            sleep(CRITICAL_INTERVAL.saturating_sub(raised_at.elapsed()));
        }
        Ok(())
    }

    /// Checks that a member has stored all alerts, and none about offline agents.
    fn check_history(&self, index: usize, expected: u64) -> anyhow::Result<()> {
        let count = |filter: &str| {
            let facets = self
                .cluster
                .get(index, &format!("/api/v1/facets?field=source&{filter}"))?;
            facets["alerts"]
                .as_u64()
                .context("the response has no alert count")
        };

        // Ignore a timeout, since the results report any missing alerts.
        watch_for("the history to be written", TIMEOUT, || {
            count("source=syscall")
                .ok()
                .filter(|stored| *stored >= expected)
        })
        .ok();

        let member = self.cluster.member(index).id();
        for (name, filter, expected) in [
            ("alerts from agents", "source=syscall", expected),
            (
                "false offline alerts",
                "rule=Tiercel+internal:+agent+offline",
                0,
            ),
        ] {
            let label = format!("{name} in the history of member {member}");
            self.report.print_result(
                &label,
                count(filter)? as f64,
                "alerts",
                Target::Exactly(expected as f64),
            );
        }
        Ok(())
    }

    fn check_peak_memory(&self, index: usize, name: &str) -> anyhow::Result<()> {
        let peak = peak_resident_mib(self.cluster.member(index).daemon().pid())?;
        self.report
            .print_result(&format!("peak memory of {name}"), peak, "MiB", MEMORY_LIMIT);
        Ok(())
    }

    fn print_memory(&self, label: &str) -> anyhow::Result<()> {
        let used = resident_mib(self.cluster.member(0).daemon().pid())?;
        self.report.print_result(label, used, "MiB", Target::None);
        Ok(())
    }
}

/// Each critical alert has its own rule, so that it is neither a duplicate nor rate limited.
fn critical_rule(number: usize) -> String {
    format!("Critical alert {number} during the backlog")
}
