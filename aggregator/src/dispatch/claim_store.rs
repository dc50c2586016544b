//! Reads and updates notification claims in the replicated state.
//!
//! A claim gives one leader a limited time to make one delivery attempt.

use std::time::Duration;

use tiercel_alert::Text;
use tiercel_panic::contain;
use tiercel_raft::Cluster;
use tiercel_state::{
    Command, Completion, Notification, NotificationId, Owner, Reply, State, UnixMillis,
};
use tracing::warn;

use super::advice::{self, AdviceCache};

/// The handle that the dispatcher and its workers use to claim notifications and commit results.
#[derive(Debug, Clone)]
pub(super) struct ClaimStore {
    pub(super) cluster: Cluster,
    /// A random number that distinguishes this process from earlier runs of the same member.
    run_id: u64,
    advice: AdviceCache,
}

impl ClaimStore {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            run_id: rand::random(),
            advice: AdviceCache::default(),
        }
    }

    /// Returns this member's identity as a claim owner, or `None` if it isn't the leader or has no
    /// quorum.
    pub(super) fn owner(&self) -> Option<Owner> {
        let term = self.cluster.ensure_leader().ok()?;
        Some(Owner {
            term,
            member_id: self.cluster.member_id(),
            run_id: self.run_id,
        })
    }

    /// Returns the current cluster time.
    pub(super) fn now(&self) -> UnixMillis {
        self.cluster.now()
    }

    pub(super) fn due(&self, receiver: &Text, count_max: usize) -> Vec<NotificationId> {
        let now = self.now();
        self.cluster
            .read(|state| state.due(receiver, now, count_max))
    }

    /// Returns when a user last requested an immediate retry.
    pub(super) fn retry_requested_at(&self, receiver: &str) -> Option<UnixMillis> {
        self.cluster.read(|state| {
            state
                .last_errors()
                .get(receiver)
                .and_then(|error| error.retry_requested_at)
        })
    }

    pub(super) fn claims_held_by(
        &self,
        owner: Owner,
        receiver: &Text,
    ) -> Vec<(NotificationId, u32)> {
        self.cluster
            .read(|state| state.claims_held_by(owner, receiver))
    }

    /// Returns the notification if `owner` still holds the claim for this attempt.
    pub(super) fn notification(
        &self,
        owner: Owner,
        id: NotificationId,
        attempt: u32,
    ) -> Option<anyhow::Result<Notification>> {
        let build = |state: &State| {
            let is_claimed = state.is_claimed(id, attempt, owner);
            let notification = is_claimed.then(|| state.notification(id))??;
            Some(notification.map_err(anyhow::Error::new))
        };
        let notification = contain(format_args!("notification {id}"), || {
            self.cluster.read(build)
        })
        .unwrap_or_else(|panicked| Some(Err(panicked.into())))?;
        Some(notification.map(|notification| self.with_advice(notification)))
    }

    /// Adds the "What to do" advice from the rule's description, if the cluster has a copy of the
    /// sending agent's rules.
    fn with_advice(&self, notification: Notification) -> Notification {
        let content = &notification.content;
        let rules = self
            .cluster
            .read(|state| advice::sender_rules(state, content));
        let look_up = || self.advice.get(&rules?, content.rule());
        Notification {
            advice: contain("rule description", look_up).unwrap_or_default(),
            ..notification
        }
    }

    /// Claims notifications for `ttl`. Returns the notification ID and attempt number for each
    /// granted claim.
    pub(super) async fn claim(
        self,
        owner: Owner,
        ttl: Duration,
        ids: Vec<NotificationId>,
    ) -> Vec<(NotificationId, u32)> {
        let command = Command::Claim {
            at: self.now(),
            owner,
            timeout_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            ids,
        };

        // The reply is always `Claimed`. Treat anything else as granting nothing.
        match self.cluster.propose(command).await {
            Ok((_, Reply::Claimed(granted))) => granted,
            Ok((
                _,
                Reply::Admitted(_)
                | Reply::Done
                | Reply::MembershipChanged(_)
                | Reply::UserAction(_),
            )) => Vec::new(),
            Err(error) => {
                warn!(%error, "failed to claim notifications");
                Vec::new()
            }
        }
    }

    /// Commits the results of delivery attempts. If the proposal fails, returns the results so that
    /// the caller can retry.
    pub(super) async fn complete(
        self,
        owner: Owner,
        completions: Vec<Completion>,
    ) -> Vec<Completion> {
        let command = Command::Complete {
            at: self.now(),
            owner,
            completions: completions.clone(),
        };
        match self.cluster.propose(command).await {
            Ok(_) => Vec::new(),
            Err(error) => {
                warn!(%error, "failed to commit delivery results");
                completions
            }
        }
    }
}
