//! Generates load from several agents spread across all members. Each agent has distinct findings.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use tiercel_proto::envelope::SpoolId;
use tiercel_tests::harness::{Cluster, Pki};
use tiercel_tls::Role;
use tokio::sync::watch;

use crate::recorded::Mix;
use crate::storm::{AckWait, Counters, Storm, Traffic};

/// The number of agents in a load and the kind of alerts they send.
#[derive(Debug, Clone, Copy)]
pub(super) struct Senders {
    pub(super) agents: usize,
    pub(super) content: Content,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// Small alerts spread over `rules` rules. Every alert is a new finding, as required by
    /// benchmarks that count notifications.
    Numbered { rules: u64 },
    /// Real alerts from [`crate::recorded`].
    Recorded(Mix),
}

/// Number of agents in the default load. Each agent sends the same number of alerts.
pub(super) const AGENTS: u64 = SENDERS.agents as u64;

const SENDERS: Senders = Senders {
    agents: 6,
    content: Content::Numbered { rules: 100 },
};

/// Senders for fixed-rate latency measurements.
pub(super) const STEADY_SENDERS: Senders = Senders {
    agents: 6,
    content: Content::Recorded(Mix::NewFindings),
};

/// Number of agents in an unthrottled load. With this many agents, the cluster can store 450,000
/// findings without any agent exceeding its quota.
pub(super) const FLOOD_AGENTS: usize = 12;

/// Alerts per batch, as sent by real agents.
const BATCH_SIZE: u64 = 100;

/// Batches per second from each rate-limited agent.
const BATCHES_PER_SECOND: u64 = 50;

/// Maximum number of unacked alerts per agent.
const WINDOW: u64 = 1_000;

/// A [`LoadLimits::rate`] that sends alerts as fast as the cluster accepts them.
pub(super) const UNLIMITED_RATE: u64 = 0;

/// Limits for a load. The load finishes when all alerts are acked or `duration` elapses.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoadLimits {
    /// Total number of alerts across all agents.
    pub(super) alerts: u64,
    /// Alerts per second across all agents, or [`UNLIMITED_RATE`].
    pub(super) rate: u64,
    /// Maximum run time.
    pub(super) duration: Duration,
}

/// A running load, with one thread per agent.
#[derive(Debug)]
pub(super) struct Load {
    agents: Vec<JoinHandle<(Counters, Vec<AckWait>)>>,
    started_at: Instant,
    stop: watch::Sender<()>,
}

/// Ack counts and latencies for a finished load.
#[derive(Debug)]
pub(super) struct LoadStats {
    pub(super) acked: u64,
    /// Time until the last ack.
    pub(super) duration: Duration,
    pub(super) waits: Vec<AckWait>,
    /// Longest time without an ack.
    pub(super) longest_gap: Duration,
}

/// Starts the load. Loads with different names have different findings.
pub(super) fn start(
    name: &str,
    cluster: &Cluster,
    pki: &Pki,
    limits: LoadLimits,
) -> anyhow::Result<Load> {
    start_with_senders(SENDERS, name, cluster, pki, limits)
}

/// Like [`start`], but with custom senders. Each simulated agent runs on its own thread.
pub(super) fn start_with_senders(
    senders: Senders,
    name: &str,
    cluster: &Cluster,
    pki: &Pki,
    limits: LoadLimits,
) -> anyhow::Result<Load> {
    let names: Vec<String> = (1..=senders.agents)
        .map(|number| format!("{name}-{number}"))
        .collect();
    let certificates = names
        .iter()
        .map(|name| pki.issue(Role::Agent, name))
        .collect::<anyhow::Result<Vec<_>>>()?;

    let started_at = Instant::now();
    let stop = watch::Sender::new(());
    let mut agents = Vec::new();
    for (number, (name, tls)) in names.into_iter().zip(certificates).enumerate() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let traffic = per_agent_traffic(senders, limits);

        // Put the file paths in each agent's alerts under a different directory, so that no two
        // agents report the same finding. Otherwise, the cluster would combine their notifications
        // and the benchmark would count some as lost. For numbered alerts, the number in the
        // agent's name isn't enough to tell the directories apart, because fingerprints ignore
        // digits in paths.
        let directory = match senders.content {
            Content::Numbered { .. } => format!("{name}/{}", "x".repeat(number + 1)),
            Content::Recorded(_) => name.clone(),
        };

        // Spread the initial connections across the members.
        let mut storm = Storm::for_cluster(cluster, number, tls, SpoolId::random(), traffic)?
            .with_name(&directory);
        if limits.rate == UNLIMITED_RATE {
            storm = storm.with_long_timeout();
        }

        let mut stopped = stop.subscribe();
        let shutdown =
            async move { tokio::time::timeout(limits.duration, stopped.changed()).await };
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || runtime.block_on(storm.run_until(shutdown, |_| {})))
            .context("failed to start an agent")?;
        agents.push(thread);
    }
    Ok(Load {
        agents,
        started_at,
        stop,
    })
}

/// Returns one agent's portion of the load.
fn per_agent_traffic(senders: Senders, limits: LoadLimits) -> Traffic {
    let alerts = limits.alerts / senders.agents as u64;
    let rate = limits.rate / senders.agents as u64;
    let batch = if rate == 0 {
        BATCH_SIZE
    } else {
        (rate / BATCHES_PER_SECOND).clamp(1, BATCH_SIZE)
    };
    let (recorded, rules) = match senders.content {
        Content::Numbered { rules } => (None, rules),
        Content::Recorded(mix) => (Some(mix), 0),
    };

    Traffic {
        alerts,
        batch,
        window: WINDOW,
        recorded,
        rules,
        files: alerts,
        rate,
    }
}

impl Load {
    pub(super) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Stops the load. The time since each agent's last ack counts toward
    /// [`LoadStats::longest_gap`].
    pub(super) fn stop(self) -> anyhow::Result<LoadStats> {
        let stopped_at = self.started_at.elapsed();
        self.stop.send_replace(());
        self.collect(stopped_at)
    }

    /// Waits until all agents have finished.
    pub(super) fn finish(self) -> anyhow::Result<LoadStats> {
        self.collect(Duration::ZERO)
    }

    /// Joins the agent threads and aggregates their results. The time between an agent's last ack
    /// and `acks_expected_until` counts toward [`LoadStats::longest_gap`].
    fn collect(self, acks_expected_until: Duration) -> anyhow::Result<LoadStats> {
        let mut stats = LoadStats {
            acked: 0,
            duration: Duration::ZERO,
            waits: Vec::new(),
            longest_gap: Duration::ZERO,
        };
        for agent in self.agents {
            let (counters, waits) = agent
                .join()
                .map_err(|_| anyhow::anyhow!("an agent panicked"))?;
            stats.acked += counters.acked;
            let last_ack = Duration::from_millis(counters.elapsed_ms);
            let gap = Duration::from_millis(counters.longest_gap_ms)
                .max(acks_expected_until.saturating_sub(last_ack));
            stats.duration = stats.duration.max(last_ack);
            stats.longest_gap = stats.longest_gap.max(gap);
            stats.waits.extend(waits);
        }
        Ok(stats)
    }
}

impl LoadStats {
    /// Returns the longest time that an agent waited for an ack.
    pub(super) fn longest_wait(&self) -> Duration {
        self.waits
            .iter()
            .map(|wait| wait.latency)
            .fold(self.longest_gap, Duration::max)
    }

    /// Returns the time of the first ack for a batch that became due after `time`.
    pub(super) fn first_ack_after(&self, time: Duration) -> Option<Duration> {
        self.waits
            .iter()
            .filter(|wait| wait.acked_at - wait.latency > time)
            .map(|wait| wait.acked_at)
            .min()
    }

    pub(super) fn per_second(&self) -> f64 {
        self.acked as f64 / self.duration.as_secs_f64()
    }
}
