//! The periodic heartbeat task. Followers forward heartbeats to the leader, which commits agent
//! updates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_alert::Text;
use tiercel_api::AgentCa;
use tiercel_raft::{Cluster, Member, MemberId, ProposeError};
use tiercel_state::{Agent, AgentChange, AgentState, AgentUpdate, State};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::alerts::AgentAlerts;
use super::liveness::{LivenessTracker, Now};
use super::nodes;
use super::updates::propose;
use crate::ingest::AlertSubmitter;

/// How often followers forward heartbeats and the leader checks them.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether someone has yet to hear of an overdue agent.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often to check whether Kubernetes has removed the nodes of missing agents. Kubernetes can
/// take minutes to delete a node after its machine is gone.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Chosen so that a request to the leader always fits in one message. The largest report takes
/// about 21 KB.
const HEARTBEATS_PER_REQUEST_MAX: usize = 300;

/// Monitors agents until `stop` is canceled. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    submitter: AlertSubmitter,
    agent_ca: Option<Arc<AgentCa>>,
    stop: CancellationToken,
) {
    if let Some(agent_ca) = agent_ca.clone() {
        let listing = nodes::register(cluster.clone(), submitter.parser().clone(), agent_ca);
        tokio::spawn(stop.clone().run_until_cancelled_owned(listing));
    }

    let monitor = AgentMonitor {
        liveness: LivenessTracker::new(Instant::now()),
        alerts: AgentAlerts::new(submitter.parser().clone()),
        cluster,
        submitter,
        agent_ca,
        nodes_checked_at: Instant::now(),
        overdue_checked_at: Instant::now(),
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
    overdue_checked_at: Instant,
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
        // Agents can't connect, so they would all be reported as offline when the hold ends.
        if self.cluster.is_on_hold() {
            return Ok(());
        }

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
        propose(&self.cluster, config.policy, updates).await?;

        if self.overdue_checked_at.elapsed() >= OVERDUE_CHECK_INTERVAL {
            self.overdue_checked_at = Instant::now();
            let updates = self.cluster.read(|state| self.unreported_absences(state));
            propose(&self.cluster, config.policy, updates).await?;
        }
        Ok(())
    }

    /// Returns an update for each overdue agent that someone hasn't heard of, for example because
    /// it was silenced.
    fn unreported_absences(&self, state: &State) -> Vec<AgentUpdate> {
        let now = self.cluster.now();
        let agents = state.agents().iter();
        agents
            .filter(|(_, agent)| agent.is_overdue())
            .filter_map(|(name, agent)| {
                let change = AgentChange::StillOverdue;
                let mut update =
                    self.alerts
                        .update(name, agent, change, agent.last_heartbeat_at, now);
                update.alert = Some(state.unreported(update.alert?, now)?);
                Some(update)
            })
            .collect()
    }

    /// Removes missing agents instead of reporting them if their nodes no longer need them.
    async fn mark_removed_nodes(&mut self, updates: &mut Vec<AgentUpdate>) {
        let Some(kubernetes) = self.agent_ca.as_deref().and_then(AgentCa::kubernetes) else {
            return;
        };

        let is_recheck_due = self.nodes_checked_at.elapsed() >= NODE_CHECK_INTERVAL;
        if is_recheck_due {
            self.nodes_checked_at = Instant::now();
        }
        let missed: BTreeSet<&Text> = updates
            .iter()
            .filter(|update| matches!(update.change, AgentChange::Missed { .. }))
            .map(|update| &update.agent)
            .collect();

        // The agents that are about to be reported go first, in case the queries time out.
        let mut missing: Vec<(Text, Agent)> = self.cluster.read(|state| {
            let nodes = state.agents().iter();
            nodes
                .filter(|(name, agent)| {
                    let needs_recheck = is_recheck_due && agent.state != AgentState::Connected;
                    agent.is_kubernetes_node && (needs_recheck || missed.contains(name))
                })
                .map(|(name, agent)| (name.clone(), agent.clone()))
                .collect()
        });
        missing.sort_by_key(|(name, _)| !missed.contains(name));

        let now = self.cluster.now();
        for (name, agent) in nodes::find_removed(kubernetes, missing).await {
            updates.retain(|update| update.agent != name);
            let change = AgentChange::NodeRemoved;
            updates.push(
                self.alerts
                    .update(&name, &agent, change, agent.last_heartbeat_at, now),
            );
        }
    }
}
