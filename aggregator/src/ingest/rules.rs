//! Requests the rules of agents that the cluster does not know yet.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_proto::description_sha256;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, RuleSet, UserAction};

/// Minimum time between two requests of this node for the rules of an agent. Thousands of agents
/// can report the same new digest at once, but the rules are needed from only one of them.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// An agent is not asked again before this time, so that one with ever new digests leaves most turns
/// to the others.
const AGENT_INTERVAL: Duration = Duration::from_secs(30);

/// The agents whose rules this node has requested recently, and when; the oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleRequests(Arc<Mutex<Vec<(Text, Instant)>>>);

impl RuleRequests {
    /// Returns whether this agent should send its rules now.
    pub(super) fn take_turn(&self, agent: &Text, now: Instant) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|(_, at)| now.saturating_duration_since(*at) < AGENT_INTERVAL);

        let has_to_wait = recent.iter().any(|(asked, at)| {
            asked == agent || now.saturating_duration_since(*at) < REQUEST_INTERVAL
        });
        if !has_to_wait {
            recent.push((agent.clone(), now));
        }
        !has_to_wait
    }
}

/// Stores the rules of an agent in the cluster. If that fails, they are requested again after a
/// later heartbeat.
pub(super) async fn store(cluster: Cluster, agent: Text, description: Bytes) {
    let sha256 = Text::from(description_sha256(&description));
    let author = Author::new(AuthorKind::Agent, agent.clone());
    let action = UserAction::StoreRules(RuleSet {
        sha256: sha256.clone(),
        description,
    });
    match cluster.apply_user_action(author, action).await {
        Ok(Ok(())) => tracing::info!(agent = &*agent, sha256 = &*sha256, "stored rules of agent"),
        Ok(Err(error)) => {
            tracing::debug!(agent = &*agent, %error, "failed to store rules of agent")
        }
        Err(error) => tracing::debug!(agent = &*agent, %error, "failed to store rules of agent"),
    }
}
