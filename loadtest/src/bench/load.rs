//! Load from several agents on all nodes, each with findings of its own.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use tiercel_proto::envelope::SpoolId;
use tiercel_tests::harness::{Cluster, Pki};
use tiercel_tls::Role;
use tokio::sync::watch;

use crate::recorded::Mix;
use crate::storm::{Counters, Storm, Traffic, Wait};

/// How many agents send a load, and which alerts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Senders {
    /// Number of agents.
    pub(super) agents: usize,
    pub(super) content: Content,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// Small alerts of this many rules, each of which is a new finding. Benchmarks that count
    /// notifications need them.
    Numbered { rules: u64 },
    /// The alerts that were recorded in the lab.
    Recorded(Mix),
}

/// Number of agents in the default load. Each agent sends the same number of alerts.
pub(super) const AGENTS: u64 = SENDERS.agents as u64;

const SENDERS: Senders = Senders {
    agents: 6,
    content: Content::Numbered { rules: 100 },
};

/// The senders of a load at a limited rate, whose latency is measured.
pub(super) const STEADY_SENDERS: Senders = Senders {
    agents: 6,
    content: Content::Recorded(Mix::NewFindings),
};

/// Number of agents in a load without a rate limit. With 600,000 findings, each of these agents stays
/// within its share of the state.
pub(super) const FLOOD_AGENTS: usize = 12;

/// Alerts per batch, as sent by real agents.
const BATCH: u64 = 100;

/// How many batches per second an agent sends if its rate is limited.
const BATCHES_PER_SECOND: u64 = 50;

/// Limit for alerts in flight per agent.
const WINDOW: u64 = 1_000;

/// The [`Amount::rate`] of a load that is sent as fast as the cluster accepts it.
pub(super) const UNLIMITED_RATE: u64 = 0;

/// The size of a load. It ends when its alerts are acked or its time is over.
#[derive(Debug, Clone, Copy)]
pub(super) struct Amount {
    /// Limit for alerts, all agents together.
    pub(super) alerts: u64,
    /// Alerts per second, all agents together; 0 for no limit.
    pub(super) rate: u64,
    /// Time limit.
    pub(super) duration: Duration,
}

/// A load that is being sent, with one thread for each agent.
#[derive(Debug)]
pub(super) struct Load {
    agents: Vec<JoinHandle<(Counters, Vec<Wait>)>>,
    started_at: Instant,
    stop: watch::Sender<()>,
}

/// What the cluster has accepted of a load, and how long the acks took.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) acked: u64,
    /// Time until the last ack.
    pub(super) duration: Duration,
    pub(super) waits: Vec<Wait>,
    /// Longest time without an ack.
    pub(super) longest_gap: Duration,
}

/// Starts the load. Loads with different names have different findings.
pub(super) fn start(
    name: &str,
    cluster: &Cluster,
    pki: &Pki,
    amount: Amount,
) -> anyhow::Result<Load> {
    start_from(SENDERS, name, cluster, pki, amount)
}

/// Starts a load like [`start`], with the agents and the alerts in `senders`. Each simulated
/// agent (a `Storm`) runs on its own thread.
pub(super) fn start_from(
    senders: Senders,
    name: &str,
    cluster: &Cluster,
    pki: &Pki,
    amount: Amount,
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
        let traffic = traffic_of_agent(senders, amount);

        // Findings ignore the digits in a path. If the same finding came from several hosts, the
        // cluster would combine their notifications, and a benchmark would count them as lost.
        let own_name = match senders.content {
            Content::Numbered { .. } => format!("{name}/{}", "x".repeat(number + 1)),
            Content::Recorded(_) => name.clone(),
        };

        // `number` selects the member to which the agent connects first.
        let mut storm =
            Storm::against(cluster, number, tls, SpoolId::random(), traffic)?.below(&own_name);
        if amount.rate == UNLIMITED_RATE {
            storm = storm.patient();
        }

        let mut stopped = stop.subscribe();
        let end = async move { tokio::time::timeout(amount.duration, stopped.changed()).await };
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || runtime.block_on(storm.run_until(end, |_| {})))
            .context("failed to start an agent")?;
        agents.push(thread);
    }
    Ok(Load {
        agents,
        started_at,
        stop,
    })
}

/// Returns the share of one agent in a load.
fn traffic_of_agent(senders: Senders, amount: Amount) -> Traffic {
    let alerts = amount.alerts / senders.agents as u64;
    let rate = amount.rate / senders.agents as u64;
    let batch = if rate == 0 {
        BATCH
    } else {
        (rate / BATCHES_PER_SECOND).clamp(1, BATCH)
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
    /// Returns the start time.
    pub(super) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Ends the load. The time since the last ack of each agent counts as a gap.
    pub(super) fn stop(self) -> anyhow::Result<Taken> {
        let stopped_at = self.started_at.elapsed();
        self.stop.send_replace(());
        self.collect(stopped_at)
    }

    /// Waits until all agents have finished.
    pub(super) fn finish(self) -> anyhow::Result<Taken> {
        self.collect(Duration::ZERO)
    }

    /// Waits for the agents and adds up their results. The time from the last ack of an agent to
    /// `acks_expected_until` counts as a gap.
    fn collect(self, acks_expected_until: Duration) -> anyhow::Result<Taken> {
        let mut taken = Taken {
            acked: 0,
            duration: Duration::ZERO,
            waits: Vec::new(),
            longest_gap: Duration::ZERO,
        };
        for agent in self.agents {
            let (sums, waits) = agent
                .join()
                .map_err(|_| anyhow::anyhow!("an agent panicked"))?;
            taken.acked += sums.acked;
            let last_ack = Duration::from_millis(sums.elapsed_ms);
            let gap = Duration::from_millis(sums.longest_gap_ms)
                .max(acks_expected_until.saturating_sub(last_ack));
            taken.duration = taken.duration.max(last_ack);
            taken.longest_gap = taken.longest_gap.max(gap);
            taken.waits.extend(waits);
        }
        Ok(taken)
    }
}

impl Taken {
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
