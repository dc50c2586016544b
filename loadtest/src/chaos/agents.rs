//! Synthetic agents of a run: two that send continuously, one that lost its disk and starts with a
//! new spool, and one with a copied spool.

use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tiercel_proto::envelope::SpoolId;
use tiercel_tests::harness::{Cluster, Pki};
use tiercel_tls::{Role, TlsFiles};

use crate::storm::{Counters, Storm, Traffic};

/// Alerts per second from each continuous agent.
pub(super) const RATE: u64 = 150;

/// Alerts per second from the other agents.
const RATE_OF_OTHERS: u64 = 20;

/// Number of rule names.
const RULES: u64 = 10;

/// The settings of one synthetic agent.
struct Sender {
    tls: TlsFiles,
    spool: SpoolId,
    rate: u64,
    /// Delay before the first alert.
    after: Duration,
    /// Time limit.
    timeout: Duration,
}

/// Running agents.
pub(super) struct Agents {
    senders: Vec<JoinHandle<Counters>>,
    /// The agent with the copied spool, whose alerts the cluster must reject.
    copy: JoinHandle<Counters>,
}

/// Configuration of all agents.
pub(super) struct Fleet<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) pki: &'a Pki,
    /// Duration of the fault injection.
    pub(super) duration: Duration,
    /// Additional time to deliver all alerts.
    pub(super) grace_period: Duration,
}

impl Fleet<'_> {
    /// Starts all agents. The agent with the copied spool starts last, after `wait_for_original`
    /// has confirmed that the cluster knows the original spool.
    pub(super) fn start(
        &self,
        seed: u64,
        wait_for_original: impl FnOnce(SpoolId) -> anyhow::Result<()>,
    ) -> anyhow::Result<Agents> {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut new_spool = || SpoolId(random.random());
        let timeout = self.duration + self.grace_period;

        // `original` is the spool ID of the first agent, which the last agent copies. A `steady`
        // agent sends at the full rate from the start.
        let original = new_spool();
        let steady = |tls, spool| Sender {
            tls,
            spool,
            rate: RATE,
            after: Duration::ZERO,
            timeout,
        };

        let [first, second, third] =
            ["storm-0", "storm-1", "storm-copy"].map(|name| self.pki.issue(Role::Agent, name));
        let second = second?;
        // This agent starts in the middle of the run, with the name of the second agent and a new
        // spool, as after the loss of its disk.
        let wiped = Sender {
            rate: RATE_OF_OTHERS,
            after: self.duration / 2,
            ..steady(second.clone(), new_spool())
        };
        let senders = [steady(first?, original), steady(second, new_spool()), wiped];
        let senders = senders
            .into_iter()
            .map(|sender| self.send(sender))
            .collect::<anyhow::Result<_>>()?;

        wait_for_original(original)?;
        // This agent has the spool ID of the first agent, so it reuses that agent's alert IDs for
        // different alerts. The cluster must reject them.
        let copy = Sender {
            rate: RATE_OF_OTHERS,
            timeout: self.duration,
            ..steady(third?, original)
        };
        Ok(Agents {
            senders,
            copy: self.send(copy)?,
        })
    }

    /// Starts a thread that sends the alerts of one agent, and returns its counters at the end.
    fn send(&self, sender: Sender) -> anyhow::Result<JoinHandle<Counters>> {
        let Sender {
            tls,
            spool,
            rate,
            after,
            timeout,
        } = sender;
        let traffic = Traffic {
            alerts: rate * self.duration.as_secs().max(1),
            // Large enough to sustain the rate on a busy machine, where acks take longer.
            batch: 50,
            window: 200,
            recorded: None,
            rules: RULES,
            // With this many files, each alert of an agent is a finding of its own.
            files: RATE * self.duration.as_secs().max(1) / RULES,
            rate,
        };

        // Each agent reports files in its own directory, whose name is the start of the spool ID
        // written in letters. If agents had the same findings, only the first would cause a
        // notification, and the others would be collected in a group.
        let directory: String = spool.0[..8]
            .iter()
            .map(|byte| char::from(b'a' + byte % 26))
            .collect();

        // The first byte of the random spool ID chooses the member that the agent connects to
        // first.
        let storm = Storm::against(self.cluster, usize::from(spool.0[0]), tls, spool, traffic)?
            .below(&directory);

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("failed to create a runtime")?;
        let run = move || {
            runtime.block_on(async {
                tokio::time::sleep(after).await;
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
    /// Waits until all agents have finished. Returns the counters of the regular agents, and the
    /// counters of the agent with the copied spool.
    pub(super) fn finish(self) -> anyhow::Result<(Vec<Counters>, Counters)> {
        let end = |storm: JoinHandle<Counters>| {
            storm
                .join()
                .map_err(|_| anyhow::anyhow!("an agent panicked"))
        };
        let senders = self
            .senders
            .into_iter()
            .map(end)
            .collect::<anyhow::Result<_>>()?;
        Ok((senders, end(self.copy)?))
    }
}
