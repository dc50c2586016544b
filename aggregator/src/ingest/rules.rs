//! Requests the rules of agents that the cluster does not know yet.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tiercel_alert::Text;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, RuleSet, UserAction};

/// Minimum time between two requests of this node for the rules of an agent. Thousands of agents
/// can report the same new digest at once, but the rules are needed from only one of them.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// When this node last requested the rules of an agent.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleRequests(Arc<Mutex<Option<Instant>>>);

impl RuleRequests {
    /// Returns whether an agent with this digest should send its rules now.
    pub(super) fn is_due(&self, cluster: &Cluster, sha256: &str, now: Instant) -> bool {
        if sha256.is_empty() || cluster.read(|state| state.rule_sets().get(sha256).is_some()) {
            return false;
        }

        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due =
            last.is_none_or(|last| now.saturating_duration_since(last) >= REQUEST_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

/// Stores the rules of an agent in the cluster. If that fails, they are requested again after a
/// later heartbeat.
pub(super) async fn store(cluster: Cluster, agent: Text, sha256: Text, description: Bytes) {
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
