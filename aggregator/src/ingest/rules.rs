//! Requests an agent's rule set if the cluster doesn't have it yet.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_proto::description_sha256;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, RuleSet, UserAction};

/// The minimum interval between rule requests from this member. Thousands of agents can report the
/// same new rule set hash simultaneously, but we only need the rules from one of them.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum interval between requests to the same agent, so that an agent whose rules keep
/// changing can't starve the others.
const PER_AGENT_REQUEST_INTERVAL: Duration = Duration::from_secs(30);

/// This member's recent rule requests, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleRequests(Arc<Mutex<Vec<(Text, Instant)>>>);

impl RuleRequests {
    /// Returns whether this member may request the agent's rules now, and if so, records the
    /// request.
    pub(super) fn try_acquire(&self, agent: &Text, now: Instant) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|(_, at)| now.saturating_duration_since(*at) < PER_AGENT_REQUEST_INTERVAL);

        let is_throttled = recent.iter().any(|(name, at)| {
            name == agent || now.saturating_duration_since(*at) < REQUEST_INTERVAL
        });
        if !is_throttled {
            recent.push((agent.clone(), now));
        }
        !is_throttled
    }
}

/// Stores an agent's rules in the cluster. On failure, a later heartbeat triggers another request.
pub(super) async fn store(cluster: Cluster, agent: Text, description: Bytes) {
    let sha256 = Text::from(description_sha256(&description));
    let author = Author::new(AuthorKind::Agent, agent.clone());
    let action = UserAction::StoreRules(RuleSet {
        sha256: sha256.clone(),
        description,
    });
    match cluster.apply_user_action(author, action).await {
        Ok(Ok(())) => tracing::info!(agent = &*agent, sha256 = &*sha256, "stored agent rules"),
        Ok(Err(error)) => {
            tracing::debug!(agent = &*agent, %error, "failed to store agent rules")
        }
        Err(error) => tracing::debug!(agent = &*agent, %error, "failed to store agent rules"),
    }
}
