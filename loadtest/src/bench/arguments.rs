//! Command-line arguments for `tiercel-loadtest bench`.

use std::time::Duration;

use clap::ValueEnum;

/// Arguments for `tiercel-loadtest bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct BenchArguments {
    /// Run only this benchmark; can be repeated.
    #[arg(long = "only", value_enum)]
    pub only: Vec<Benchmark>,
    /// Group notifications into one thread per incident, as for a chat or paging service.
    #[arg(long)]
    pub incidents: bool,
    /// How long each run of the `accept` and `alertmanager` benchmarks floods the cluster with
    /// alerts, in seconds.
    #[arg(long, default_value_t = 15)]
    pub seconds: u64,
    /// Number of agents in the `agents` and `reconnect` benchmarks. The `buffers` benchmark uses at
    /// most 2,000.
    #[arg(long, default_value_t = 10_000)]
    pub agents: u64,
    /// Make the agents in the `reconnect` benchmark ignore their send windows, as compromised
    /// agents could.
    #[arg(long)]
    pub ignore_windows: bool,
    /// Number of findings in the `findings` benchmark. The agents' quotas allow about 525,000 in
    /// total.
    #[arg(long, default_value_t = 450_000)]
    pub findings: u64,
    /// Duration of the outage in the `archive` benchmark, in seconds.
    #[arg(long, default_value_t = 120)]
    pub outage: u64,
    /// Alerts per second in the `archive` benchmark. The `routes` benchmark uses half this rate. A
    /// debug build accepts about 100 per second.
    #[arg(long, default_value_t = 1_000)]
    pub rate: u64,
    /// Number of alerts in the `storm` benchmark.
    #[arg(long, default_value_t = 100_000)]
    pub alerts: u64,
}

impl BenchArguments {
    /// Returns `--seconds` as a duration.
    pub(super) fn flood_duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// A benchmark that `--only` can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Benchmark {
    /// CPU time and log writes on idle members.
    Idle,
    /// Ingest throughput for recorded alerts, with and without silences, and ack latency.
    Accept,
    /// Time until the next ack after the leader is killed or frozen.
    Failover,
    /// Longest wait for an ack during a rolling restart.
    Restart,
    /// Memory usage of a member with many connected agents.
    Agents,
    /// Memory usage, snapshot time and restart time with many findings.
    Findings,
    /// Delivery rate after a receiver outage.
    Outage,
    /// Alertmanager's ingest throughput for the same recorded alerts.
    Alertmanager,
    /// Lost and duplicate notifications in Tiercel and Alertmanager after a member failure and a
    /// network partition.
    Faults,
    /// Lost and duplicate alerts in four archives after an outage during which the leader is
    /// killed. Also compares batched and unbatched writes to PostgreSQL and Kafka.
    Archive,
    /// Notification count for an alert storm, and latency of a critical alert sent during the
    /// storm.
    Storm,
    /// Lost and duplicate notifications when a route is changed under load.
    Routes,
    /// Memory usage of one member as its agents each send a full batch and then go idle.
    Buffers,
    /// Peak memory usage, drain time and critical alert delay when all agents reconnect with a
    /// backlog and the leader is killed.
    Reconnect,
}
