//! Benchmarks that run sequentially on a shared cluster.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;
use tiercel_proto::Lane;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, WebhookReceiver, cpu_time_ns, metric_sum, peak_resident_mib,
    resident_mib, watch_for,
};

use super::arguments::{BenchArguments, Benchmark};
use super::fleet::Fleet;
use super::load::{self, Content, Load, LoadLimits, LoadStats, STEADY_SENDERS, Senders};
use super::report::{Report, Target, milliseconds, quantile};
use super::uplink::Workload;
use crate::recorded::Mix;
use crate::storm::AckWait;

const MEMBERS: u64 = 3;

const IDLE_DURATION: Duration = Duration::from_secs(10);

/// An alert count high enough that the load runs until it is stopped.
const UNLIMITED_ALERTS: u64 = 3_000_000;

const STEADY_LOAD_DURATION: Duration = Duration::from_secs(10);

/// Alerts per second during failovers and rolling restarts.
const BACKGROUND_RATE: u64 = 120;

const LEADER_KILLS: usize = 3;

/// How long to let the load or the cluster settle: before a fault (so that all agents are
/// connected), after a rolling restart, and after a flood.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// How long the load continues after the leader fails. This caps the reported failover time.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(6);

/// Per-step timeout, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum time to spend adding findings. A slow machine ends up with fewer findings than
/// requested.
const FILL_TIMEOUT: Duration = Duration::from_secs(90);

/// Each Raft log write ends with an fsync, so this metric counts the writes.
const LOG_WRITES_METRIC: &str = "tiercel_aggregator_raft_log_fsync_duration_seconds_count";

const TERM_METRIC: &str = "tiercel_aggregator_raft_term";
const HISTORY_QUEUED_METRIC: &str = "tiercel_aggregator_history_queued_alerts";
const HISTORY_DROPPED_METRIC: &str = "tiercel_aggregator_history_dropped_alerts_total";

/// A benchmark that runs on the shared cluster.
type BenchmarkFn<'a> = dyn Fn(&mut Testbed<'_>) -> anyhow::Result<()> + 'a;

/// A cluster and its receiver, used by the benchmarks in this module and in `accept`.
pub(super) struct Testbed<'a> {
    directory: &'a Path,
    pki: Pki,
    pub(super) cluster: Cluster,
    _receiver: WebhookReceiver,
    report: &'a Report<'a>,
}

/// A member's cumulative resource usage since startup.
struct Usage {
    cpu_ns: f64,
    log_writes: f64,
}

/// Runs the selected benchmarks.
pub(super) fn measure(
    directory: &Path,
    arguments: &BenchArguments,
    is_selected: &impl Fn(Benchmark) -> bool,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let benchmarks: [(Benchmark, &BenchmarkFn<'_>); 5] = [
        (Benchmark::Idle, &|testbed| testbed.measure_idle()),
        (Benchmark::Findings, &|testbed| {
            testbed.measure_stored_findings(arguments.findings)
        }),
        (Benchmark::Failover, &|testbed| {
            testbed
                .measure_killed_leader()
                .and_then(|()| testbed.measure_frozen_leader())
        }),
        (Benchmark::Restart, &|testbed| {
            testbed.measure_rolling_restart()
        }),
        (Benchmark::Agents, &|testbed| {
            testbed.measure_connected_agents(arguments.agents)
        }),
    ];
    if !benchmarks
        .iter()
        .any(|(benchmark, _)| is_selected(*benchmark))
    {
        return Ok(());
    }

    let mut testbed = Testbed::start(directory, arguments, report)?;
    for (benchmark, measure) in benchmarks
        .into_iter()
        .filter(|(benchmark, _)| is_selected(*benchmark))
    {
        let result = measure(&mut testbed);
        report.record_outcome(benchmark, result);
    }
    Ok(())
}

impl<'a> Testbed<'a> {
    /// Starts a new cluster in `directory`.
    pub(super) fn start(
        directory: &'a Path,
        arguments: &BenchArguments,
        report: &'a Report<'a>,
    ) -> anyhow::Result<Self> {
        let receiver = WebhookReceiver::start()?;
        let pki = Pki::create(&directory.join("pki"))?;
        let setup = ClusterSetup {
            members: MEMBERS,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };
        let mut settings = json!({
            // Lets one member accept all agents.
            "memory_limit": "2GiB",
            // Keeps all findings for the whole run.
            "dedup": { "window": "1h" },
            // Prevents alerts about agents that go offline.
            "agents": { "offline_after": "1h" },
        });
        if arguments.incidents {
            settings["route"] = json!({ "incidents": true });
        }

        let hosts: Vec<Host> = (0..MEMBERS).map(|_| Host::loopback()).collect();
        let cluster = Cluster::start_on(&hosts, directory, &pki, &setup, &settings)?;

        Ok(Self {
            directory,
            pki,
            cluster,
            _receiver: receiver,
            report,
        })
    }

    /// Measures CPU time and log writes on an idle cluster.
    fn measure_idle(&self) -> anyhow::Result<()> {
        self.wait_ready()?;
        let before = self.usage()?;
        let started_at = Instant::now();
        sleep(IDLE_DURATION);
        let seconds = started_at.elapsed().as_secs_f64();
        let after = self.usage()?;

        let mut cpu_ns: f64 = 0.0;
        let mut log_writes: f64 = 0.0;
        for (before, after) in before.iter().zip(&after) {
            cpu_ns = cpu_ns.max(after.cpu_ns - before.cpu_ns);
            log_writes = log_writes.max(after.log_writes - before.log_writes);
        }

        // One percent of a second is 1e7 ns.
        let percent = cpu_ns / seconds / 1e7;
        self.report.print_result(
            "idle: CPU usage of the busiest member",
            percent,
            "%",
            Target::AtMost(1.0),
        );
        self.report.print_result(
            "idle: log writes",
            log_writes / seconds,
            "/s",
            Target::AtMost(5.0),
        );
        Ok(())
    }

    fn usage(&self) -> anyhow::Result<Vec<Usage>> {
        let mut usages = Vec::new();
        for index in self.member_indexes() {
            usages.push(Usage {
                log_writes: metric_sum(&self.cluster.metrics(index)?, LOG_WRITES_METRIC) as f64,
                cpu_ns: cpu_time_ns(self.pid(index))?,
            });
        }
        Ok(usages)
    }

    /// Sends alerts as fast as possible and waits for the members to process them. Stops after
    /// `alerts` alerts or after `duration`, whichever comes first.
    pub(super) fn flood(
        &self,
        mix: Mix,
        alerts: u64,
        duration: Duration,
    ) -> anyhow::Result<LoadStats> {
        self.wait_ready()?;

        let term_before = self.max_metric(TERM_METRIC)?;
        let dropped_before = self.max_metric(HISTORY_DROPPED_METRIC)?;

        let limits = LoadLimits {
            alerts,
            rate: load::UNLIMITED_RATE,
            duration,
        };
        let senders = Senders {
            agents: load::FLOOD_AGENTS,
            content: Content::Recorded(mix),
        };
        let stats = load::start_with_senders(senders, "flood", &self.cluster, &self.pki, limits)?
            .finish()?;
        sleep(SETTLE_TIME);
        watch_for("the history to be written", TIMEOUT, || {
            (self.max_metric(HISTORY_QUEUED_METRIC).ok()? == 0).then_some(())
        })?;

        // Neither metric should increase. Every election increments the term.
        for (label, metric, before) in [
            ("elections", TERM_METRIC, term_before),
            (
                "alerts dropped by the history",
                HISTORY_DROPPED_METRIC,
                dropped_before,
            ),
        ] {
            let label = format!("full load for {}s: {label}", stats.duration.as_secs());
            self.report.print_result(
                &label,
                (self.max_metric(metric)? - before) as f64,
                "",
                Target::AtMost(0.0),
            );
        }
        Ok(stats)
    }

    /// Measures ack and log write latency at a constant rate.
    pub(super) fn measure_steady_latency(
        &self,
        load_name: &str,
        rate_label: &str,
        rate: u64,
    ) -> anyhow::Result<()> {
        self.wait_ready()?;
        let limits = LoadLimits {
            alerts: rate * STEADY_LOAD_DURATION.as_secs(),
            rate,
            duration: STEADY_LOAD_DURATION * 2,
        };
        let stats =
            load::start_with_senders(STEADY_SENDERS, load_name, &self.cluster, &self.pki, limits)?
                .finish()?;
        for (label, fraction) in [("p50", 0.5), ("p99", 0.99)] {
            self.report.print_result(
                &format!("ack latency at {rate_label}, {label}"),
                latency_quantile_ms(&stats.waits, fraction),
                "ms",
                Target::None,
            );
        }

        // Log write latency is sampled from the first member only.
        let health = self.cluster.get(0, "/api/v1/cluster/doctor")?;
        let write_us = health["members"][0]["log_write_p99_us"]
            .as_f64()
            .context("the member reported no log writes")?;
        self.report.print_result(
            "log write latency with fsync (last 1024 writes), p99",
            write_us / 1e3,
            "ms",
            Target::None,
        );
        Ok(())
    }

    /// Starts a light load that runs until it is stopped. Also returns the leader's index.
    fn start_background_load(&self, name: &str) -> anyhow::Result<(Load, usize)> {
        self.wait_ready()?;
        let limits = LoadLimits {
            alerts: UNLIMITED_ALERTS,
            rate: BACKGROUND_RATE,
            duration: Duration::MAX,
        };
        let load =
            load::start_with_senders(STEADY_SENDERS, name, &self.cluster, &self.pki, limits)?;
        sleep(SETTLE_TIME);
        Ok((load, self.cluster.wait_for_leader(TIMEOUT)?))
    }

    fn measure_killed_leader(&mut self) -> anyhow::Result<()> {
        let mut longest = Duration::ZERO;
        for suffix in ('a'..).take(LEADER_KILLS) {
            let (load, leader) = self.start_background_load(&format!("failover-{suffix}"))?;
            self.cluster.member_mut(leader).kill()?;
            sleep(FAILOVER_TIME_MAX);
            longest = longest.max(load.stop()?.longest_wait());
            self.cluster.member_mut(leader).restart()?;
        }
        let label = format!("leader killed {LEADER_KILLS} times: longest wait for an ack");
        self.report
            .print_result(&label, longest.as_secs_f64(), "s", Target::AtMost(2.0));
        Ok(())
    }

    /// Measures failover from a frozen leader. Like a host that loses power, a frozen leader
    /// doesn't close its connections, so its agents have to time out.
    fn measure_frozen_leader(&self) -> anyhow::Result<()> {
        let (load, leader) = self.start_background_load("frozen")?;
        let daemon = self.cluster.member(leader).daemon();
        daemon.pause()?;
        let frozen_at = load.started_at().elapsed();
        sleep(FAILOVER_TIME_MAX);
        let stats = load.stop();
        daemon.resume()?;

        let elapsed = stats?
            .first_ack_after(frozen_at)
            .map_or(FAILOVER_TIME_MAX, |acked_at| acked_at - frozen_at);
        self.report.print_result(
            "leader frozen: time until the first new ack",
            elapsed.as_secs_f64(),
            "s",
            Target::AtMost(2.0),
        );
        Ok(())
    }

    /// Restarts each member as soon as the previous one is ready. The leader goes first, so
    /// leadership changes at least twice.
    fn measure_rolling_restart(&mut self) -> anyhow::Result<()> {
        let (load, leader) = self.start_background_load("restart")?;
        let leader_first = self.member_indexes().cycle().skip(leader);
        for index in leader_first.take(self.cluster.len()) {
            self.cluster.member_mut(index).terminate()?;
            self.cluster.member_mut(index).restart()?;
            self.wait_ready()?;
        }

        sleep(SETTLE_TIME);
        let longest = load.stop()?.longest_wait().as_secs_f64();
        self.report.print_result(
            "rolling restart of all members: longest wait for an ack",
            longest,
            "s",
            Target::AtMost(1.0),
        );
        Ok(())
    }

    /// Connects all agents to one member and measures its memory usage. This worst case occurs
    /// while the other members are being upgraded.
    fn measure_connected_agents(&self, agents: u64) -> anyhow::Result<()> {
        self.wait_ready()?;
        let before = resident_mib(self.pid(0))?;
        let workload = Workload {
            members: vec![self.cluster.ingest_addresses()[0]],
            lane: Lane::Important,
            alerts: Vec::new(),
            ignores_window: false,
        };
        let fleet = Fleet::start(self.directory, "fleet", agents, workload, 0)?;
        let connected = || {
            let metrics = self.cluster.metrics(0).ok()?;
            (metric_sum(&metrics, "tiercel_aggregator_ingest_streams") >= agents).then_some(())
        };
        watch_for("all agents to connect", TIMEOUT, connected)?;

        let label = format!("memory with {agents} connected agents, {before:.0} MiB before");
        self.report.print_result(
            &label,
            resident_mib(self.pid(0))?,
            "MiB",
            Target::AtMost(1536.0),
        );
        self.report.print_result(
            "agents connected, including TLS handshake",
            agents as f64 / fleet.elapsed().as_secs_f64(),
            "/s",
            Target::None,
        );
        Ok(())
    }

    /// Adds findings until the cluster has about the requested number, then measures snapshot time,
    /// memory usage and follower restart time.
    fn measure_stored_findings(&mut self, findings: u64) -> anyhow::Result<()> {
        self.wait_ready()?;

        // Every alert in these benchmarks creates a new finding, so the accepted alert count equals
        // the finding count.
        let existing = self.counter("accepted")?;
        let missing = findings.saturating_sub(existing);
        // Round up so that all agents send the same, nonzero number of alerts.
        let agents = load::FLOOD_AGENTS as u64;
        let alerts = missing.next_multiple_of(agents) + agents;
        let stats = self.flood(Mix::NewFindings, alerts, FILL_TIMEOUT)?;
        let overflowed = metric_sum(
            &self.cluster.metrics(0)?,
            "tiercel_aggregator_alerts_overflowed_total",
        );
        let findings = existing + stats.acked - overflowed;
        self.report.print_note(&format!(
            "{findings} findings stored, {overflowed} alerts over quota"
        ));

        self.measure_snapshot()?;

        let label = "highest member memory usage with these findings";
        self.report.print_result(
            label,
            self.max_memory_mib(resident_mib)?,
            "MiB",
            Target::AtMost(600.0),
        );
        let label = "peak member memory usage so far";
        self.report.print_result(
            label,
            self.max_memory_mib(peak_resident_mib)?,
            "MiB",
            Target::None,
        );

        self.measure_follower_restart()
    }

    /// Returns the highest memory usage of any member. `read_mib` takes a PID.
    fn max_memory_mib(&self, read_mib: fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
        self.member_indexes().try_fold(0.0, |highest, index| {
            Ok(read_mib(self.pid(index))?.max(highest))
        })
    }

    /// Kills a follower, and measures how long it takes to become ready again.
    fn measure_follower_restart(&mut self) -> anyhow::Result<()> {
        let follower = self
            .member_indexes()
            .find(|index| self.cluster.leader() != Some(*index))
            .unwrap_or(0);
        self.cluster.member_mut(follower).kill()?;
        let started_at = Instant::now();
        self.cluster.member_mut(follower).restart()?;
        self.cluster.wait_until_ready(follower, TIMEOUT)?;
        let elapsed = started_at.elapsed().as_secs_f64();
        self.report.print_result(
            "restart with these findings: time until ready",
            elapsed,
            "s",
            Target::AtMost(10.0),
        );
        Ok(())
    }

    /// Takes a snapshot on the leader under constant load, and measures its duration and its effect
    /// on ack latency.
    fn measure_snapshot(&self) -> anyhow::Result<()> {
        let leader = self.cluster.wait_for_leader(TIMEOUT)?;
        let rate = 3_000;
        let limits = LoadLimits {
            alerts: rate * STEADY_LOAD_DURATION.as_secs(),
            rate,
            duration: TIMEOUT,
        };
        let load =
            load::start_with_senders(STEADY_SENDERS, "snapshot", &self.cluster, &self.pki, limits)?;
        sleep((STEADY_LOAD_DURATION / 2).saturating_sub(load.started_at().elapsed()));

        let from = load.started_at().elapsed();
        self.cluster
            .post(leader, "/api/v1/cluster/snapshot", &json!({}))?;
        let to = load.started_at().elapsed();
        let stats = load.finish()?;

        self.report.print_result(
            "snapshot of these findings on the leader",
            (to - from).as_secs_f64(),
            "s",
            Target::None,
        );

        // Split the ack waits by whether they overlapped with the snapshot.
        let (during, others): (Vec<AckWait>, Vec<AckWait>) = stats
            .waits
            .into_iter()
            .partition(|wait| wait.acked_at >= from && wait.acked_at - wait.latency <= to);
        for (phase, waits) in [("during the snapshot", during), ("otherwise", others)] {
            let label = format!("ack latency at {rate} alerts/s {phase}, p99");
            self.report.print_result(
                &label,
                latency_quantile_ms(&waits, 0.99),
                "ms",
                Target::None,
            );
        }
        Ok(())
    }

    /// Returns a metric's maximum across all members.
    fn max_metric(&self, metric: &str) -> anyhow::Result<u64> {
        self.member_indexes().try_fold(0, |highest, index| {
            Ok(metric_sum(&self.cluster.metrics(index)?, metric).max(highest))
        })
    }

    fn counter(&self, name: &str) -> anyhow::Result<u64> {
        Ok(self.cluster.get(0, "/api/v1/counters")?[name]
            .as_u64()
            .unwrap_or_default())
    }

    pub(super) fn wait_ready(&self) -> anyhow::Result<()> {
        for index in self.member_indexes() {
            let readiness = || self.cluster.get(index, "/readyz").ok();
            watch_for("a member to be ready", TIMEOUT, readiness)
                .with_context(|| self.cluster.member(index).daemon().log_tail())?;
        }
        Ok(())
    }

    fn member_indexes(&self) -> std::ops::Range<usize> {
        0..self.cluster.len()
    }

    fn pid(&self, index: usize) -> u32 {
        self.cluster.member(index).daemon().pid()
    }
}

fn latency_quantile_ms(waits: &[AckWait], fraction: f64) -> f64 {
    let mut waits: Vec<Duration> = waits.iter().map(|wait| wait.latency).collect();
    milliseconds(quantile(&mut waits, fraction))
}
