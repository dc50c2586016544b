//! Keeps the expected hosts in line with the Node objects of the aggregators' Kubernetes cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tiercel_alert::Text;
use tiercel_api::{AgentCa, Kubernetes, NodeStatus};
use tiercel_health::{Check, State};
use tiercel_raft::Cluster;
use tiercel_state::{Agent, AgentChange, AgentUpdate};
use tracing::warn;

use super::updates::propose;
use crate::ingest::Parser;

/// Total timeout for looking up nodes. Alerts about offline agents are delayed by up to this long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent requests to the API server.
const REQUESTS_MAX: usize = 16;

/// Total timeout for listing all pages of nodes.
const LIST_TIMEOUT: Duration = Duration::from_mins(2);

const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How many times in a row listing may fail before it's reported. Upgrading a control plane can
/// take a few minutes.
const FAILURES_MAX: u32 = 5;

/// Lists the nodes once per `agents.offline_after` while this member is the leader, and registers
/// those that need an agent. Returns at once if Kubernetes isn't configured.
pub(super) async fn register(cluster: Cluster, parser: Parser, agent_ca: Arc<AgentCa>) {
    let Some(kubernetes) = agent_ca.kubernetes() else {
        return;
    };

    cluster.components().add(Check::NodeList);
    let mut failures = 0;
    loop {
        let config = parser.config().get();
        let is_leader = cluster.ensure_leader().is_ok() && !cluster.is_on_hold();
        // A former leader keeps trying, so that a leader change doesn't look like a recovery.
        if !is_leader && failures == 0 {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            continue;
        }

        let result = async {
            let listing = tokio::time::timeout(LIST_TIMEOUT, kubernetes.nodes_that_need_agents());
            let names = listing.await??;
            if is_leader {
                propose(&cluster, config.policy, new_nodes(&cluster, names)).await?;
            }
            anyhow::Ok(())
        };
        match result.await {
            Ok(()) => {
                failures = 0;
                cluster.components().set(Check::NodeList, State::Ok, "");
            }
            Err(error) => {
                let reason = format!(
                    "failed to list the Kubernetes nodes, so nodes without an agent go \
                     unnoticed: {error:#}"
                );
                warn!("{reason}");
                failures += 1;
                if failures >= FAILURES_MAX {
                    let components = cluster.components();
                    components.set(Check::NodeList, State::Degraded, &reason);
                }
            }
        }
        tokio::time::sleep(config.agents_offline_after).await;
    }
}

fn new_nodes(cluster: &Cluster, mut names: Vec<String>) -> Vec<AgentUpdate> {
    cluster.read(|state| {
        names.retain(|name| {
            let known = state.agents().get(name);
            !known.is_some_and(|agent| agent.is_kubernetes_node && agent.is_expected)
        });
    });

    let update = |name: String| AgentUpdate {
        agent: name.into(),
        last_heartbeat_at: cluster.now(),
        change: AgentChange::NodeListed,
        alert: None,
    };
    names.into_iter().map(update).collect()
}

/// Returns the agents whose nodes no longer need them. If a query fails or times out, the node is
/// assumed to need its agent.
pub(super) async fn find_removed(
    kubernetes: &Kubernetes,
    agents: Vec<(Text, Agent)>,
) -> Vec<(Text, Agent)> {
    futures::stream::iter(agents)
        .map(|(name, agent)| async move {
            let is_removed = match kubernetes.node_status(&name).await {
                Ok(NodeStatus::Removed) => true,
                // A kubelet can change its node's labels, so they can't excuse a monitored node.
                Ok(NodeStatus::Exempt) => !agent.was_monitored,
                Ok(NodeStatus::NeedsAgent) => false,
                Err(error) => {
                    let error = format!("{error:#}");
                    warn!(error, node = &*name, "failed to query Kubernetes node");
                    false
                }
            };
            is_removed.then_some((name, agent))
        })
        .buffer_unordered(REQUESTS_MAX)
        .take_until(tokio::time::sleep(TIMEOUT))
        .filter_map(std::future::ready)
        .collect()
        .await
}
