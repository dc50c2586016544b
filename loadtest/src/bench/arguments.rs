//! Command-line arguments for `tiercel-loadtest bench`.

use std::time::Duration;

use clap::ValueEnum;

/// Arguments for `tiercel-loadtest bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct BenchArguments {
    /// Run only this benchmark; can be repeated.
    #[arg(long = "only", value_enum)]
    pub only: Vec<Benchmark>,
    /// Send one thread per incident to the receiver, as for a chat or paging service.
    #[arg(long)]
    pub incidents: bool,
    /// Duration of each full-load run in the `accept` and `alertmanager` benchmarks, in seconds.
    #[arg(long, default_value_t = 15)]
    pub seconds: u64,
    /// Number of connected agents in the `agents` benchmark.
    #[arg(long, default_value_t = 10_000)]
    pub agents: u64,
    /// Number of findings in the `findings` benchmark. The agents' quotas allow about 700,000 in
    /// total.
    #[arg(long, default_value_t = 600_000)]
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
    /// Returns the duration of a full-load run.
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
    /// Completeness of four archives after an outage during which the leader is killed, and
    /// PostgreSQL and Kafka throughput compared with one request per alert.
    Archive,
    /// Notification count for an alert storm, and latency of a critical alert sent during the
    /// storm.
    Storm,
    /// Notifications while a route is changed under load.
    Routes,
}
