//! Reads and changes the claims on notifications in the replicated state.
//!
//! A claim permits one leader to make one attempt to send a notification within a limited time.

use std::time::Duration;

use tiercel_alert::Text;
use tiercel_raft::Cluster;
use tiercel_state::{
    Command, Completion, DecodeAlertError, Notification, NotificationId, Owner, Reply, UnixMillis,
};
use tracing::warn;

use super::advice::{self, Advice};

/// The access of the dispatcher and its workers to claims and their results.
#[derive(Debug, Clone)]
pub(super) struct ClaimStore {
    pub(super) cluster: Cluster,
    /// A random number that distinguishes this process from earlier runs of the same node.
    run: u64,
    advice: Advice,
}

impl ClaimStore {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            run: rand::random(),
            advice: Advice::default(),
        }
    }

    /// Returns this node as the owner of claims; `None` if it is not the leader or has no quorum.
    pub(super) fn owner(&self) -> Option<Owner> {
        let term = self.cluster.leads().ok()?;
        Some(Owner {
            term,
            node: self.cluster.node(),
            run: self.run,
        })
    }

    /// Returns the current time of the log.
    pub(super) fn now(&self) -> UnixMillis {
        self.cluster.now()
    }

    pub(super) fn due(&self, receiver: &Text, count_max: usize) -> Vec<NotificationId> {
        let now = self.now();
        self.cluster
            .read(|state| state.due(receiver, now, count_max))
    }

    /// Returns when a user last asked for a retry without a pause.
    pub(super) fn retry_requested_at(&self, receiver: &str) -> Option<UnixMillis> {
        self.cluster.read(|state| {
            state
                .last_errors()
                .get(receiver)
                .and_then(|error| error.retry_requested_at)
        })
    }

    pub(super) fn claims_of(&self, owner: Owner, receiver: &Text) -> Vec<(NotificationId, u32)> {
        self.cluster.read(|state| state.claims_of(owner, receiver))
    }

    /// Returns the notification if the owner still has the claim for this attempt.
    pub(super) fn notification(
        &self,
        owner: Owner,
        id: NotificationId,
        attempt: u32,
    ) -> Option<Result<Notification, DecodeAlertError>> {
        let notification = self.cluster.read(|state| {
            state
                .is_claimed(id, attempt, owner)
                .then(|| state.notification(id))
        })??;
        Some(notification.map(|notification| self.with_advice(notification)))
    }

    /// Adds the advice from the description of the rule, if the cluster knows the agent's rules.
    fn with_advice(&self, notification: Notification) -> Notification {
        let content = &notification.content;
        let rules = self.cluster.read(|state| advice::rules_of(state, content));
        Notification {
            advice: rules.and_then(|rules| self.advice.get(&rules, content.rule())),
            ..notification
        }
    }

    /// Claims notifications for the time `valid`. Returns each granted claim as the notification
    /// and the number of its attempt.
    pub(super) async fn claim(
        self,
        owner: Owner,
        valid: Duration,
        ids: Vec<NotificationId>,
    ) -> Vec<(NotificationId, u32)> {
        let command = Command::Claim {
            at: self.now(),
            owner,
            valid_ms: u64::try_from(valid.as_millis()).unwrap_or(u64::MAX),
            ids,
        };

        // The state always answers a claim with `Claimed`. Any other reply grants nothing.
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

    /// Commits the results of attempts. Returns them if it is unknown whether they were committed.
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
