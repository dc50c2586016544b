//! Writes agent updates to the Raft log.

use tiercel_raft::{Cluster, ProposeError};
use tiercel_state::{AgentUpdate, AgentUpdates, Command, Policy};

/// Chosen so that a log entry always fits in one message.
const UPDATES_PER_ENTRY_MAX: usize = 150;

/// Commits the updates in order, and stops at the first entry that fails.
pub(super) async fn propose(
    cluster: &Cluster,
    policy: Policy,
    mut updates: Vec<AgentUpdate>,
) -> Result<(), ProposeError> {
    while !updates.is_empty() {
        let rest = updates.split_off(updates.len().min(UPDATES_PER_ENTRY_MAX));
        let agent_updates = AgentUpdates {
            at: cluster.now(),
            policy,
            updates,
        };
        cluster
            .propose(Command::UpdateAgents(agent_updates))
            .await?;
        updates = rest;
    }
    Ok(())
}
