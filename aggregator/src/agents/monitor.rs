//! The periodic task: followers forward heartbeats to the leader, the leader commits changes of
//! agents.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_api::AgentCa;
use tiercel_raft::{Cluster, Member, NodeId, ProposeError};
use tiercel_state::{AgentChange, AgentState, AgentUpdate, AgentUpdates, Command};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::alerts::{AgentAlerts, Event};
use super::liveness::{LivenessTracker, Now};
use super::removed_nodes;
use crate::ingest::AlertSubmitter;

/// How often heartbeats are forwarded to the leader, or checked by it.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// How often Kubernetes is asked about the nodes of offline agents. It can take minutes to delete the
/// node of a machine that is gone.
const NODES_INTERVAL: Duration = Duration::from_secs(30);

/// Limit for heartbeats in one request to the leader. At their maximum size they fit into one
/// message.
const HEARTBEATS_MAX: usize = 600;

/// Limit for changes of agents in one log entry, so that the entry fits into one message.
const UPDATES_MAX: usize = 300;

/// Monitors agents until `stop` is cancelled. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    submitter: AlertSubmitter,
    agent_ca: Option<Arc<AgentCa>>,
    stop: CancellationToken,
) {
    let monitor = AgentMonitor {
        liveness: LivenessTracker::new(Instant::now()),
        alerts: AgentAlerts::new(submitter.parser().clone()),
        cluster,
        submitter,
        agent_ca,
        nodes_checked_at: Instant::now(),
    };
    tokio::spawn(monitor.run(stop));
}

struct AgentMonitor {
    cluster: Cluster,
    submitter: AlertSubmitter,
    liveness: LivenessTracker,
    alerts: AgentAlerts,
    /// The CA for agents. It has the client for the Kubernetes API, if nodes join through
    /// Kubernetes.
    agent_ca: Option<Arc<AgentCa>>,
    nodes_checked_at: Instant,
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

        self.add_removed_nodes(&mut updates).await;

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

    /// Removes the missing agents whose nodes Kubernetes has removed, instead of reporting them.
    async fn add_removed_nodes(&mut self, updates: &mut Vec<AgentUpdate>) {
        let Some(kubernetes) = self.agent_ca.as_deref().and_then(AgentCa::kubernetes) else {
            return;
        };

        let missed = updates
            .iter()
            .filter(|update| matches!(update.change, AgentChange::Missed { .. }));
        let mut missing = Vec::from_iter(missed.map(|update| update.agent.clone()));
        self.cluster.read(|state| {
            let agents = state.agents();
            if self.nodes_checked_at.elapsed() >= NODES_INTERVAL {
                self.nodes_checked_at = Instant::now();
                let offline = agents.iter().filter(|(_, it)| {
                    [AgentState::Offline, AgentState::Rejected].contains(&it.state)
                });
                missing.extend(offline.map(|(name, _)| name.clone()));
            }
            missing.retain(|name| {
                agents
                    .get(name)
                    .is_some_and(|it| it.report.is_kubernetes_node)
            });
        });

        let removed = removed_nodes::find(kubernetes, missing).await;
        updates.retain(|update| !removed.contains(&update.agent));

        let now = self.cluster.now();
        for name in removed {
            let Some(known) = self
                .cluster
                .read(|state| state.agents().get(&name).cloned())
            else {
                continue;
            };
            let last_heartbeat_at = known.last_heartbeat_at;
            let event = Event::NodeRemoved;
            updates.push(AgentUpdate {
                alert: self
                    .alerts
                    .alert_for(&name, &known, event, last_heartbeat_at, now),
                agent: name,
                last_heartbeat_at,
                change: AgentChange::NodeRemoved,
            });
        }
    }
}
