//! Benchmarks that run one after the other on the same cluster.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, WebhookReceiver, metric_sum, peak_resident_mib, processor_ns,
    resident_mib, watch_for,
};

use super::arguments::{BenchArguments, Part};
use super::fleet;
use super::load::{self, Amount, Content, Load, STEADY_SENDERS, Senders, Taken};
use super::report::{Goal, Report, milliseconds, quantile};
use crate::recorded::Mix;
use crate::storm::Wait;

/// Number of members.
const MEMBERS: u64 = 3;

/// Duration of the idle measurement.
const IDLE: Duration = Duration::from_secs(10);

/// More alerts than a load sends before it is stopped.
const ENDLESS: u64 = 3_000_000;

/// Duration of a constant load.
const STEADY: Duration = Duration::from_secs(10);

/// Alerts per second during failovers.
const FAILOVER_RATE: u64 = 120;

/// Number of killed leaders.
const KILLS: usize = 3;

/// How long the load runs before a fault, so that all agents connect, and after a rolling restart.
const CALM: Duration = Duration::from_secs(2);

/// Duration of the load after a fault of the leader. Longer failovers are reported as this time.
const FAILOVER: Duration = Duration::from_secs(6);

/// Time limit of each step on a busy machine.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Time limit for adding findings; a slow machine adds fewer.
const FILLING: Duration = Duration::from_secs(90);

/// Metric that counts log writes.
const LOG_WRITES: &str = "tiercel_aggregator_raft_log_fsync_duration_seconds_count";

/// Metrics of the Raft term, and of alerts that are not in the history.
const TERM: &str = "tiercel_aggregator_raft_term";
const HISTORY_QUEUED: &str = "tiercel_aggregator_history_queued_alerts";
const HISTORY_DROPPED: &str = "tiercel_aggregator_history_dropped_alerts_total";

/// A benchmark that runs on the shared cluster.
type Measure<'a> = dyn Fn(&mut Stage<'_>) -> anyhow::Result<()> + 'a;

/// A cluster with its receiver. The benchmarks of this file share one.
pub(super) struct Stage<'a> {
    directory: &'a Path,
    pki: Pki,
    pub(super) cluster: Cluster,
    _receiver: WebhookReceiver,
    report: &'a Report<'a>,
}

/// What a member has used since it started.
struct Usage {
    processor_ns: f64,
    log_writes: f64,
}

/// Runs the selected benchmarks.
pub(super) fn measure(
    directory: &Path,
    arguments: &BenchArguments,
    wants: &impl Fn(Part) -> bool,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let parts: [(Part, &Measure<'_>); 5] = [
        (Part::Idle, &|stage| stage.idle()),
        (Part::Findings, &|stage| {
            stage.store_findings(arguments.findings)
        }),
        (Part::Failover, &|stage| {
            stage.kill_leaders().and_then(|()| stage.freeze_leader())
        }),
        (Part::Restart, &|stage| stage.restart_all()),
        (Part::Agents, &|stage| stage.connect(arguments.agents)),
    ];
    if !parts.iter().any(|(part, _)| wants(*part)) {
        return Ok(());
    }

    let mut stage = Stage::start(directory, arguments, report)?;
    for (part, measure) in parts.into_iter().filter(|(part, _)| wants(*part)) {
        let measured = measure(&mut stage);
        report.outcome(part, measured);
    }
    Ok(())
}

impl<'a> Stage<'a> {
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
            webhook: receiver.url(),
            rate_per_minute: 60,
        };
        let mut settings = json!({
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

    /// Measures the CPU time and the log writes of the members without any load.
    fn idle(&self) -> anyhow::Result<()> {
        self.wait_ready()?;
        let before = self.usage()?;
        let started_at = Instant::now();
        sleep(IDLE);
        let seconds = started_at.elapsed().as_secs_f64();
        let after = self.usage()?;

        let mut processor_ns: f64 = 0.0;
        let mut log_writes: f64 = 0.0;
        for (before, after) in before.iter().zip(&after) {
            processor_ns = processor_ns.max(after.processor_ns - before.processor_ns);
            log_writes = log_writes.max(after.log_writes - before.log_writes);
        }

        // One percent of a second is 1e7 ns.
        let percent = processor_ns / seconds / 1e7;
        self.report.result(
            "idle: CPU of the busiest node",
            percent,
            "%",
            Goal::AtMost(1.0),
        );
        self.report.result(
            "idle: log writes",
            log_writes / seconds,
            "/s",
            Goal::AtMost(5.0),
        );
        Ok(())
    }

    fn usage(&self) -> anyhow::Result<Vec<Usage>> {
        let mut all = Vec::new();
        for position in self.positions() {
            all.push(Usage {
                log_writes: metric_sum(&self.cluster.metrics(position)?, LOG_WRITES) as f64,
                processor_ns: processor_ns(self.pid(position))?,
            });
        }
        Ok(all)
    }

    /// Sends alerts as fast as possible, and waits until the members have processed them. The load
    /// ends after `alerts` alerts or after `duration`. Returns what the cluster has acked.
    pub(super) fn flood(&self, mix: Mix, alerts: u64, duration: Duration) -> anyhow::Result<Taken> {
        self.wait_ready()?;

        // `highest` returns the largest value of a metric among the members.
        let term_before = self.highest(TERM)?;
        let dropped_before = self.highest(HISTORY_DROPPED)?;

        let amount = Amount {
            alerts,
            rate: load::UNLIMITED_RATE,
            duration,
        };
        let senders = Senders {
            agents: load::FLOOD_AGENTS,
            content: Content::Recorded(mix),
        };
        let taken =
            load::start_from(senders, "flood", &self.cluster, &self.pki, amount)?.finish()?;
        sleep(CALM);
        watch_for("the history to be written", TIME_LIMIT, || {
            (self.highest(HISTORY_QUEUED).ok()? == 0).then_some(())
        })?;

        // Neither metric may have grown. Each election increases the term.
        for (what, metric, before) in [
            ("elections", TERM, term_before),
            (
                "alerts dropped by the history",
                HISTORY_DROPPED,
                dropped_before,
            ),
        ] {
            let what = format!("full load for {} s: {what}", taken.duration.as_secs());
            self.report.result(
                &what,
                (self.highest(metric)? - before) as f64,
                "",
                Goal::AtMost(0.0),
            );
        }
        Ok(taken)
    }

    /// Measures the latency of acks and of log writes at a constant rate. `name` is the name of the
    /// load, and `what` describes its rate in the report.
    pub(super) fn steady(&self, name: &str, what: &str, rate: u64) -> anyhow::Result<()> {
        self.wait_ready()?;
        let amount = Amount {
            alerts: rate * STEADY.as_secs(),
            rate,
            duration: STEADY * 2,
        };
        let taken =
            load::start_from(STEADY_SENDERS, name, &self.cluster, &self.pki, amount)?.finish()?;
        for (label, fraction) in [("p50", 0.5), ("p99", 0.99)] {
            self.report.result(
                &format!("ack latency at {what}, {label}"),
                latency_ms(&taken.waits, fraction),
                "ms",
                Goal::None,
            );
        }

        // The latency of log writes is taken from the first member only.
        let health = self.cluster.get(0, "/api/v1/cluster/doctor")?;
        let write_us = health["members"][0]["log_write_p99_us"]
            .as_f64()
            .context("the node reports no log writes")?;
        self.report.result(
            "last 1024 log writes of a member, with fsync, p99",
            write_us / 1e3,
            "ms",
            Goal::None,
        );
        Ok(())
    }

    /// Starts a light load that runs until it is stopped. Also returns the position of the leader.
    fn before_fault(&self, name: &str) -> anyhow::Result<(Load, usize)> {
        self.wait_ready()?;
        let amount = Amount {
            alerts: ENDLESS,
            rate: FAILOVER_RATE,
            duration: Duration::MAX,
        };
        let load = load::start_from(STEADY_SENDERS, name, &self.cluster, &self.pki, amount)?;
        sleep(CALM);
        Ok((load, self.cluster.wait_for_leader(TIME_LIMIT)?))
    }

    fn kill_leaders(&mut self) -> anyhow::Result<()> {
        let mut longest = Duration::ZERO;
        for kill in ('a'..).take(KILLS) {
            let (load, leader) = self.before_fault(&format!("failover-{kill}"))?;
            self.cluster.node_mut(leader).kill()?;
            sleep(FAILOVER);
            longest = longest.max(load.stop()?.longest_wait());
            self.cluster.node_mut(leader).restart()?;
        }
        let what = format!("leader killed {KILLS} times: longest wait for an ack");
        self.report
            .result(&what, longest.as_secs_f64(), "s", Goal::AtMost(2.0));
        Ok(())
    }

    /// Measures the failover after the leader is frozen. Like a host without power, a frozen leader
    /// closes no connection, so its own agents have to wait for their timeout.
    fn freeze_leader(&self) -> anyhow::Result<()> {
        let (load, leader) = self.before_fault("frozen")?;
        let daemon = self.cluster.node(leader).daemon();
        daemon.pause()?;
        let frozen_at = load.started_at().elapsed();
        sleep(FAILOVER);
        let taken = load.stop();
        daemon.resume()?;

        let elapsed = taken?
            .first_ack_after(frozen_at)
            .map_or(FAILOVER, |acked_at| acked_at - frozen_at);
        self.report.result(
            "leader frozen: time until the first new ack",
            elapsed.as_secs_f64(),
            "s",
            Goal::AtMost(2.0),
        );
        Ok(())
    }

    /// Restarts each member as soon as the previous member is ready. It begins with the leader, so
    /// that the leader changes at least twice.
    fn restart_all(&mut self) -> anyhow::Result<()> {
        let (load, leader) = self.before_fault("restart")?;
        let leader_first = self.positions().cycle().skip(leader);
        for position in leader_first.take(self.cluster.len()) {
            self.cluster.node_mut(position).terminate()?;
            self.cluster.node_mut(position).restart()?;
            self.wait_ready()?;
        }

        sleep(CALM);
        let longest = load.stop()?.longest_wait().as_secs_f64();
        self.report.result(
            "rolling restart of all members: longest wait for an ack",
            longest,
            "s",
            Goal::AtMost(1.0),
        );
        Ok(())
    }

    /// Connects all agents to one node, and measures its memory. That is the worst case, which
    /// occurs while the other nodes are upgraded.
    fn connect(&self, agents: u64) -> anyhow::Result<()> {
        self.wait_ready()?;
        let before = resident_mib(self.pid(0))?;
        let fleet = fleet::connect(
            self.directory,
            agents,
            &self.cluster.ingest_addresses()[0].to_string(),
        )?;
        let connected = || {
            let page = self.cluster.metrics(0).ok()?;
            (metric_sum(&page, "tiercel_aggregator_ingest_streams") >= agents).then_some(())
        };
        watch_for("all agents to be connected", TIME_LIMIT, connected)?;

        let what = format!("memory with {agents} connected agents, {before:.0} MiB before");
        self.report.result(
            &what,
            resident_mib(self.pid(0))?,
            "MiB",
            Goal::AtMost(1536.0),
        );
        self.report.result(
            "agents connected, including TLS handshake",
            fleet.per_second(),
            "/s",
            Goal::None,
        );
        Ok(())
    }

    /// Fills the cluster with this many findings. Then it measures a snapshot, the memory, and the
    /// restart of a follower.
    fn store_findings(&mut self, findings: u64) -> anyhow::Result<()> {
        self.wait_ready()?;

        // Each alert of these benchmarks is a finding of its own, so the count of accepted alerts
        // is that of the findings so far.
        let known = self.counter("accepted")?;
        let missing = findings.saturating_sub(known);
        // Round up, so that each agent sends the same number of alerts, and at least one.
        let agents = load::FLOOD_AGENTS as u64;
        let alerts = missing.next_multiple_of(agents) + agents;
        let taken = self.flood(Mix::NewFindings, alerts, FILLING)?;
        let overflowed = metric_sum(
            &self.cluster.metrics(0)?,
            "tiercel_aggregator_alerts_overflowed_total",
        );
        let findings = known + taken.acked - overflowed;
        self.report.note(&format!(
            "{findings} findings stored, {overflowed} alerts above the shares"
        ));

        self.snapshot()?;

        let what = "memory of the largest member with these findings";
        self.report.result(
            what,
            self.largest(resident_mib)?,
            "MiB",
            Goal::AtMost(600.0),
        );
        let what = "highest memory of a member so far";
        self.report
            .result(what, self.largest(peak_resident_mib)?, "MiB", Goal::None);

        self.restart_follower()
    }

    /// Returns the highest value of `mib` among the processes of the members.
    fn largest(&self, mib: fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
        self.positions()
            .try_fold(0.0, |most, position| Ok(mib(self.pid(position))?.max(most)))
    }

    /// Kills a follower, and measures how long it takes to become ready again.
    fn restart_follower(&mut self) -> anyhow::Result<()> {
        let follower = self
            .positions()
            .find(|position| self.cluster.leader() != Some(*position))
            .unwrap_or(0);
        self.cluster.node_mut(follower).kill()?;
        let started_at = Instant::now();
        self.cluster.node_mut(follower).restart()?;
        self.cluster.wait_until_ready(follower, TIME_LIMIT)?;
        let elapsed = started_at.elapsed().as_secs_f64();
        self.report.result(
            "restart with these findings: time until ready",
            elapsed,
            "s",
            Goal::AtMost(10.0),
        );
        Ok(())
    }

    /// Takes a snapshot on the leader during a constant load.
    fn snapshot(&self) -> anyhow::Result<()> {
        let leader = self.cluster.wait_for_leader(TIME_LIMIT)?;
        let rate = 3_000;
        let amount = Amount {
            alerts: rate * STEADY.as_secs(),
            rate,
            duration: TIME_LIMIT,
        };
        let load = load::start_from(STEADY_SENDERS, "snapshot", &self.cluster, &self.pki, amount)?;
        sleep((STEADY / 2).saturating_sub(load.started_at().elapsed()));

        let from = load.started_at().elapsed();
        self.cluster
            .post(leader, "/api/v1/cluster/snapshot", &json!({}))?;
        let to = load.started_at().elapsed();
        let taken = load.finish()?;

        self.report.result(
            "snapshot of these findings on the leader",
            (to - from).as_secs_f64(),
            "s",
            Goal::None,
        );

        // A batch counts as during the snapshot if its wait overlaps the time from `from` to `to`.
        let (during, others): (Vec<Wait>, Vec<Wait>) = taken
            .waits
            .into_iter()
            .partition(|wait| wait.acked_at >= from && wait.acked_at - wait.latency <= to);
        for (what, waits) in [("during the snapshot", during), ("otherwise", others)] {
            let what = format!("ack latency at {rate} alerts/s {what}, p99");
            self.report
                .result(&what, latency_ms(&waits, 0.99), "ms", Goal::None);
        }
        Ok(())
    }

    /// Returns the highest value of a metric among the members.
    fn highest(&self, metric: &str) -> anyhow::Result<u64> {
        self.positions().try_fold(0, |most, position| {
            Ok(metric_sum(&self.cluster.metrics(position)?, metric).max(most))
        })
    }

    fn counter(&self, name: &str) -> anyhow::Result<u64> {
        Ok(self.cluster.get(0, "/api/v1/counters")?[name]
            .as_u64()
            .unwrap_or_default())
    }

    pub(super) fn wait_ready(&self) -> anyhow::Result<()> {
        for position in self.positions() {
            let readiness = || self.cluster.get(position, "/readyz").ok();
            watch_for("a member to be ready", TIME_LIMIT, readiness)
                .with_context(|| self.cluster.node(position).daemon().log_tail())?;
        }
        Ok(())
    }

    fn positions(&self) -> std::ops::Range<usize> {
        0..self.cluster.len()
    }

    fn pid(&self, position: usize) -> u32 {
        self.cluster.node(position).daemon().pid()
    }
}

fn latency_ms(waits: &[Wait], part: f64) -> f64 {
    let mut waits: Vec<Duration> = waits.iter().map(|wait| wait.latency).collect();
    milliseconds(quantile(&mut waits, part))
}
