//! The periodic task: followers forward heartbeats to the leader, the leader commits changes of
//! agents.

use std::time::{Duration, Instant};

use tiercel_raft::{Cluster, Member, NodeId, ProposeError};
use tiercel_state::{AgentUpdates, Command};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::alerts::AgentAlerts;
use super::liveness::{LivenessTracker, Now};
use crate::ingest::AlertSubmitter;

/// How often heartbeats are forwarded to the leader, or checked by it.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Limit for heartbeats in one request to the leader. At their maximum size they fit into one
/// message.
const HEARTBEATS_MAX: usize = 600;

/// Limit for changes of agents in one log entry, so that the entry fits into one message.
const UPDATES_MAX: usize = 300;

/// Monitors agents until `stop` is cancelled. Must be called inside a tokio runtime.
pub fn start(cluster: Cluster, submitter: AlertSubmitter, stop: CancellationToken) {
    let monitor = AgentMonitor {
        liveness: LivenessTracker::new(Instant::now()),
        alerts: AgentAlerts::new(submitter.parser().clone()),
        cluster,
        submitter,
    };
    tokio::spawn(monitor.run(stop));
}

struct AgentMonitor {
    cluster: Cluster,
    submitter: AlertSubmitter,
    liveness: LivenessTracker,
    alerts: AgentAlerts,
}

impl AgentMonitor {
    async fn run(mut self, stop: CancellationToken) {
        let mut interval = tokio::time::interval(ROUND_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = interval.tick() => {}
                () = stop.cancelled() => break,
            }
            if let Err(error) = self.round().await {
                // The next round reports the same changes again.
                debug!(%error, "failed to report heartbeats, retrying");
            }
        }
    }

    async fn round(&mut self) -> Result<(), ProposeError> {
        match self.cluster.leads() {
            Ok(_) => self.lead().await,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => {
                self.liveness.reset();
                self.forward(&leader).await
            }
            Err(error) => Err(error),
        }
    }

    /// Forwards heartbeats to the leader. Heartbeats that could not be sent are kept.
    async fn forward(&self, leader: &(NodeId, Member)) -> Result<(), ProposeError> {
        let buffer = self.submitter.heartbeats();
        loop {
            let taken_at = Instant::now();
            let heartbeats = buffer.take(HEARTBEATS_MAX, taken_at);
            if heartbeats.is_empty() {
                buffer.reached_leader(taken_at);
                return Ok(());
            }

            if let Err(error) = self
                .cluster
                .forward_heartbeats(leader.clone(), &heartbeats)
                .await
            {
                buffer.record(heartbeats, taken_at);
                return Err(error);
            }
        }
    }

    /// As the leader, evaluates the collected heartbeats and commits the changes of agents.
    async fn lead(&mut self) -> Result<(), ProposeError> {
        let now = Now {
            here: Instant::now(),
            log: self.cluster.now(),
        };
        let buffer = self.submitter.heartbeats();

        // The buffer also tracks how long this node has been without a leader, so reset that time.
        buffer.reached_leader(now.here);
        let heartbeats = buffer.take(usize::MAX, now.here);
        self.liveness.record(heartbeats, now.here);

        let config = self.submitter.parser().config().get();
        let offline_after = config.agents_offline_after;
        let mut updates = self.cluster.read(|state| {
            self.liveness
                .check(state.agents(), offline_after, now, &self.alerts)
        });

        while !updates.is_empty() {
            let rest = updates.split_off(updates.len().min(UPDATES_MAX));
            let agent_updates = AgentUpdates {
                at: self.cluster.now(),
                policy: config.policy,
                updates,
            };
            self.cluster
                .propose(Command::UpdateAgents(agent_updates))
                .await?;
            updates = rest;
        }
        Ok(())
    }
}
