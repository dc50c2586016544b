//! Simulated agents for a chaos run:
//!
//! - Two steady agents send alerts for the whole run.
//! - A wiped agent starts with a new spool, as if it had lost its disk.
//! - A clone uses a copy of another agent's spool.

use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_proto::envelope::SpoolId;
use tiercel_tests::harness::{Cluster, Pki};
use tiercel_tls::{Role, TlsFiles};

use crate::storm::{Counters, Storm, Traffic};

/// Alerts per second from each steady agent.
pub(super) const RATE: u64 = 150;

/// Alerts per second from the wiped agent and the clone.
const LOW_RATE: u64 = 20;

/// Number of rule names.
const RULES: u64 = 10;

/// Settings for one simulated agent.
struct AgentConfig {
    tls: TlsFiles,
    spool: SpoolId,
    rate: u64,
    start_delay: Duration,
    timeout: Duration,
}

/// Running agents.
pub(super) struct Agents {
    regular_agents: Vec<JoinHandle<Counters>>,
    /// The agent with the copied spool, whose alerts the cluster must reject.
    cloned_agent: JoinHandle<Counters>,
}

/// Settings shared by all agents.
pub(super) struct Fleet<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) pki: &'a Pki,
    /// How long faults are injected.
    pub(super) duration: Duration,
    /// How long the agents may keep delivering alerts after the faults stop.
    pub(super) grace_period: Duration,
}

impl Fleet<'_> {
    /// Starts all agents. The clone starts last, once `wait_for_original` confirms that the cluster
    /// has seen the spool that the clone copies.
    pub(super) fn start(
        &self,
        seed: u64,
        wait_for_original: impl FnOnce(SpoolId) -> anyhow::Result<()>,
    ) -> anyhow::Result<Agents> {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut new_spool = || SpoolId(random.random());
        let timeout = self.duration + self.grace_period;

        let original_spool = new_spool();
        let steady = |tls, spool| AgentConfig {
            tls,
            spool,
            rate: RATE,
            start_delay: Duration::ZERO,
            timeout,
        };

        let [first, second, third] =
            ["storm-0", "storm-1", "storm-copy"].map(|name| self.pki.issue(Role::Agent, name));
        let second = second?;
        // Simulate disk loss: halfway through the run, an agent starts with the second agent's name
        // and a new spool.
        let wiped = AgentConfig {
            rate: LOW_RATE,
            start_delay: self.duration / 2,
            ..steady(second.clone(), new_spool())
        };
        let configs = [
            steady(first?, original_spool),
            steady(second, new_spool()),
            wiped,
        ];
        let regular_agents = configs
            .into_iter()
            .map(|config| self.spawn_agent(config))
            .collect::<anyhow::Result<_>>()?;

        wait_for_original(original_spool)?;
        // The clone shares the first agent's spool ID, so it reuses that agent's alert IDs for
        // different alerts. The cluster must reject them.
        let cloned_agent = AgentConfig {
            rate: LOW_RATE,
            timeout: self.duration,
            ..steady(third?, original_spool)
        };
        Ok(Agents {
            regular_agents,
            cloned_agent: self.spawn_agent(cloned_agent)?,
        })
    }

    /// Spawns a thread that sends one agent's alerts and returns its final counters.
    fn spawn_agent(&self, config: AgentConfig) -> anyhow::Result<JoinHandle<Counters>> {
        let AgentConfig {
            tls,
            spool,
            rate,
            start_delay,
            timeout,
        } = config;
        let traffic = Traffic {
            alerts: rate * self.duration.as_secs().max(1),
            // Large enough to sustain the rate on a busy machine, where acks take longer.
            batch: 50,
            window: 200,
            recorded: None,
            rules: RULES,
            // Enough files to make every alert a distinct finding.
            files: RATE * self.duration.as_secs().max(1) / RULES,
            rate,
        };

        // Give each agent's file paths a distinct directory, named by encoding a prefix of the
        // spool ID as letters. If agents shared a finding, only the first agent's alert would
        // trigger a notification, and the other alerts would be grouped.
        let directory: String = spool.0[..8]
            .iter()
            .map(|byte| char::from(b'a' + byte % 26))
            .collect();

        // Use a byte of the random spool ID to pick which member to connect to first.
        let storm = Storm::for_cluster(self.cluster, usize::from(spool.0[0]), tls, spool, traffic)?
            .with_name(&directory);

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("failed to create a runtime")?;
        let run = move || {
            runtime.block_on(async {
                tokio::time::sleep(start_delay).await;
                storm.run(timeout, |_| {}).await
            })
        };
        std::thread::Builder::new()
            .name("storm".to_owned())
            .spawn(run)
            .context("failed to start an agent")
    }
}

impl Agents {
    /// Waits for all agents to finish. Returns the regular agents' counters and the clone's
    /// counters.
    pub(super) fn finish(self) -> anyhow::Result<(Vec<Counters>, Counters)> {
        let join_agent = |handle: JoinHandle<Counters>| {
            handle
                .join()
                .map_err(|_| anyhow::anyhow!("an agent panicked"))
        };
        let regular_counters = self
            .regular_agents
            .into_iter()
            .map(join_agent)
            .collect::<anyhow::Result<_>>()?;
        Ok((regular_counters, join_agent(self.cloned_agent)?))
    }
}
