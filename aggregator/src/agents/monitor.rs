//! The periodic heartbeat task. Followers forward heartbeats to the leader, which commits agent
//! updates.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_api::AgentCa;
use tiercel_raft::{Cluster, Member, MemberId, ProposeError};
use tiercel_state::{AgentChange, AgentState, AgentUpdate, AgentUpdates, Command};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::alerts::{AgentAlerts, Event};
use super::liveness::{LivenessTracker, Now};
use super::removed_nodes;
use crate::ingest::AlertSubmitter;

/// How often followers forward heartbeats and the leader checks them.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether Kubernetes has removed the nodes of offline agents. Kubernetes can
/// take minutes to delete a node after its machine is gone.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Chosen so that a request to the leader always fits in one message. The largest report takes
/// about 21 KB.
const HEARTBEATS_PER_REQUEST_MAX: usize = 300;

/// Chosen so that a log entry always fits in one message.
const UPDATES_PER_ENTRY_MAX: usize = 150;

/// Monitors agents until `stop` is canceled. Must be called inside a tokio runtime.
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
    /// The agent CA, which holds the Kubernetes API client if agents enroll through Kubernetes.
    agent_ca: Option<Arc<AgentCa>>,
    nodes_checked_at: Instant,
}

impl AgentMonitor {
    async fn run(mut self, stop: CancellationToken) {
        let mut interval = tokio::time::interval(TICK_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = interval.tick() => {}
                () = stop.cancelled() => break,
            }
            if let Err(error) = self.tick().await {
                // The next tick reports the same changes again.
                debug!(%error, "failed to report heartbeats, retrying");
            }
        }
    }

    async fn tick(&mut self) -> Result<(), ProposeError> {
        match self.cluster.ensure_leader() {
            Ok(_) => self.commit_updates().await,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => {
                self.liveness.reset();
                self.forward(&leader).await
            }
            Err(error) => Err(error),
        }
    }

    /// Forwards heartbeats to the leader, requeuing any that can't be sent.
    async fn forward(&self, leader: &(MemberId, Member)) -> Result<(), ProposeError> {
        let buffer = self.submitter.heartbeats();
        let taken_at = Instant::now();
        // Leave later heartbeats for the next tick. With a large fleet, they never stop arriving.
        let mut heartbeats = buffer.take(taken_at);

        while !heartbeats.is_empty() {
            let start = heartbeats.len().saturating_sub(HEARTBEATS_PER_REQUEST_MAX);
            let request = &heartbeats[start..];
            if let Err(error) = self
                .cluster
                .forward_heartbeats(leader.clone(), request)
                .await
            {
                buffer.record(heartbeats, taken_at);
                return Err(error);
            }
            heartbeats.truncate(start);
        }

        buffer.record_leader_contact(Instant::now());
        Ok(())
    }

    /// Evaluates the collected heartbeats and commits agent updates. Runs on the leader.
    async fn commit_updates(&mut self) -> Result<(), ProposeError> {
        let now = Now {
            local: Instant::now(),
            cluster: self.cluster.now(),
        };
        let buffer = self.submitter.heartbeats();

        // The buffer tracks how long this member has been without a leader. Being the leader counts
        // as contact.
        buffer.record_leader_contact(now.local);
        let heartbeats = buffer.take(now.local);
        self.liveness.record(heartbeats, now.local);

        let config = self.submitter.parser().config().get();
        let offline_after = config.agents_offline_after;
        let mut updates = self.cluster.read(|state| {
            self.liveness
                .check(state.agents(), offline_after, now, &self.alerts)
        });

        self.mark_removed_nodes(&mut updates).await;

        while !updates.is_empty() {
            let rest = updates.split_off(updates.len().min(UPDATES_PER_ENTRY_MAX));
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

    /// Marks missing agents as removed instead of offline if Kubernetes has removed or is removing
    /// their nodes.
    async fn mark_removed_nodes(&mut self, updates: &mut Vec<AgentUpdate>) {
        let Some(kubernetes) = self.agent_ca.as_deref().and_then(AgentCa::kubernetes) else {
            return;
        };

        let missed = updates
            .iter()
            .filter(|update| matches!(update.change, AgentChange::Missed { .. }));
        let mut missing = Vec::from_iter(missed.map(|update| update.agent.clone()));
        self.cluster.read(|state| {
            let agents = state.agents();
            if self.nodes_checked_at.elapsed() >= NODE_CHECK_INTERVAL {
                self.nodes_checked_at = Instant::now();
                let offline = agents.iter().filter(|(_, agent)| {
                    [AgentState::Offline, AgentState::Rejected].contains(&agent.state)
                });
                missing.extend(offline.map(|(name, _)| name.clone()));
            }
            missing.retain(|name| {
                agents
                    .get(name)
                    .is_some_and(|agent| agent.report.is_kubernetes_node)
            });
        });

        let removed = removed_nodes::find(kubernetes, missing).await;
        updates.retain(|update| !removed.contains(&update.agent));

        let now = self.cluster.now();
        for name in removed {
            let Some(previous) = self
                .cluster
                .read(|state| state.agents().get(&name).cloned())
            else {
                continue;
            };
            let last_heartbeat_at = previous.last_heartbeat_at;
            let event = Event::NodeRemoved;
            updates.push(AgentUpdate {
                alert: self
                    .alerts
                    .alert_for(&name, &previous, event, last_heartbeat_at, now),
                agent: name,
                last_heartbeat_at,
                change: AgentChange::NodeRemoved,
            });
        }
    }
}
