//! The arguments of `tiercel-loadtest bench`.

use std::time::Duration;

use clap::ValueEnum;

/// Arguments of `tiercel-loadtest bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct BenchArguments {
    /// Run only this benchmark; can be repeated.
    #[arg(long = "only", value_enum)]
    pub only: Vec<Part>,
    /// The receiver of the cluster gets one thread for each incident, like a chat or a pager.
    #[arg(long)]
    pub incidents: bool,
    /// Duration of each full load in the benchmarks accept and alertmanager, in seconds.
    #[arg(long, default_value_t = 15)]
    pub seconds: u64,
    /// Number of connected agents in the memory benchmark.
    #[arg(long, default_value_t = 10_000)]
    pub agents: u64,
    /// Number of findings in the snapshot and restart benchmarks. The shares of all agents together
    /// hold about 700,000.
    #[arg(long, default_value_t = 600_000)]
    pub findings: u64,
    /// Duration of the outage in the archive benchmark, in seconds.
    #[arg(long, default_value_t = 120)]
    pub outage: u64,
    /// Alerts per second in the archive benchmark, and twice as many as in that of routes. A debug
    /// build accepts about 100.
    #[arg(long, default_value_t = 1_000)]
    pub rate: u64,
    /// Number of alerts in the storm benchmark.
    #[arg(long, default_value_t = 100_000)]
    pub alerts: u64,
}

impl BenchArguments {
    /// Returns the duration of a full load.
    pub(super) fn flood(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// A benchmark that `--only` can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// CPU time and log writes of idle nodes.
    Idle,
    /// Recorded alerts accepted per second, without and with silences, and the latency of acks.
    Accept,
    /// Time until the next ack after the leader is killed or frozen.
    Failover,
    /// Longest wait for an ack while all members are restarted, one after the other.
    Restart,
    /// Memory of a node with many connected agents.
    Agents,
    /// Memory, snapshot and restart times with many findings.
    Findings,
    /// Delivery rate after an outage of a receiver.
    Outage,
    /// The same recorded alerts accepted per second by Alertmanager.
    Alertmanager,
    /// Lost and repeated notifications of both systems after a node failure and a network
    /// partition.
    Faults,
    /// Alerts in four archives after an outage in which the leader was killed, and throughput of
    /// PostgreSQL and Kafka beside one request per alert.
    Archive,
    /// Notifications about a storm of alerts, and the latency of a critical one in its middle.
    Storm,
    /// Notifications while a route is changed under load.
    Routes,
}
