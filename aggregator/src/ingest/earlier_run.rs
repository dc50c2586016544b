//! Verifies alerts left over from an earlier agent run. A run lasts from the agent's startup until
//! it exits.
//!
//! The cluster can have more alerts from a run than the agent has on disk. Usually, the agent lost
//! its newest alerts to a power failure or disk rollback, and the alerts that it still has are
//! retransmissions. However, a machine restored from a memory snapshot is a clone that continues
//! the original's run, so its new alerts reuse the IDs of stored ones. The replicated state doesn't
//! have enough detail to distinguish these cases, so we query the history.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tiercel_alert::{Text, Timestamp};
use tiercel_history::{Lookup, Members, Replica};
use tiercel_proto::{AlertId, Sequence};
use tiercel_raft::{AdmitResult, Cluster, ProposeError};
use tiercel_state::{Batch, BatchReply, Item, Numbering};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};

/// If the history lookup can't start within this time, the agent must retry the batch.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The lookup must finish before the agent disconnects, which it does after 20 seconds without an
/// ack.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A batch of alerts from a finished run.
#[derive(Debug, Clone, Copy)]
pub struct EarlierBatch {
    /// The agent's last sequence number for this run and lane.
    final_sequence: Sequence,
    /// The sequence number of the batch's last item.
    through: Sequence,
    /// The ID and timestamp of the last alert up to `through`. If this alert is stored, so are the
    /// earlier ones, because two copies of a run never match again once they diverge.
    last_alert: Option<(AlertId, Timestamp)>,
}

impl EarlierBatch {
    /// Returns `None` unless the agent reported the run's final sequence number.
    pub fn new(batch: &Batch, final_sequence: Option<u64>) -> Option<Self> {
        let final_sequence = Sequence(final_sequence?);
        let Numbering::Spool {
            spool,
            generation,
            lane,
            first,
            previous_time_nanos,
            ..
        } = batch.numbering
        else {
            return None;
        };

        let id = |sequence| AlertId {
            spool,
            generation,
            lane,
            sequence,
        };
        let previous = id(Sequence(first.0 - 1));

        let mut next = first;
        let mut last_alert = previous_time_nanos.map(|time| (previous, Timestamp(time)));
        for item in &batch.items {
            if let Item::Alert(alert) = item {
                last_alert = Some((id(next), Timestamp(alert.time_nanos)));
            }
            next = next.plus(item.sequence_count());
        }

        Some(Self {
            final_sequence,
            through: Sequence(next.0 - 1),
            last_alert,
        })
    }

    /// Verifies the batch if the cluster has more alerts from its run than the agent has on disk,
    /// and updates the reply in `result`. If the history has the batch's alerts, the reply acks
    /// only this batch. If it doesn't, or the lookup is inconclusive, the reply is a conflict,
    /// which makes the agent resend the alerts under new IDs. Storing alerts twice is better than
    /// losing them. Returns the result of the history lookup, if there was one.
    ///
    /// `acquire_lock` is awaited only if a lookup is needed, and its guard is held until the lookup
    /// finishes.
    pub async fn verify(
        self,
        result: &mut Result<AdmitResult, ProposeError>,
        cluster: &Cluster,
        history: Replica<impl Members>,
        acquire_lock: impl Future,
    ) -> Option<Lookup> {
        let admitted = result.as_mut().ok()?;
        let reply = admitted.replies.first_mut()?;
        let (BatchReply::Accepted { through } | BatchReply::Unverified { through, .. }) = *reply
        else {
            return None;
        };
        if through <= self.final_sequence {
            return None;
        }

        *reply = BatchReply::Accepted {
            through: self.through,
        };
        let (id, time) = self.last_alert?;

        // A follower can receive the leader's reply before applying the batch locally.
        let log_index = admitted.log_index;
        let start = async {
            wait_until_applied(cluster, log_index).await;
            acquire_lock.await
        };
        let Ok(_guard) = timeout(START_TIMEOUT, start).await else {
            *result = Err(ProposeError::Unknown);
            return None;
        };

        let lookup = timeout(LOOKUP_TIMEOUT, history.look_up(id, time)).await;
        let lookup = lookup.unwrap_or(Lookup::Unknown);
        if lookup != Lookup::Found {
            *reply = BatchReply::Conflict;
        }
        Some(lookup)
    }
}

async fn wait_until_applied(cluster: &Cluster, log_index: u64) {
    while cluster.status().applied_index < Some(log_index) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Per-agent locks that serialize batch verification and activity uploads. The history runs one
/// lookup at a time, so an agent that queued thousands of lookups would cause other agents' lookups
/// to time out.
#[derive(Debug, Default)]
pub(super) struct AgentLocks(Mutex<HashMap<Text, Weak<tokio::sync::Mutex<()>>>>);

impl AgentLocks {
    /// Waits for the agent's lock.
    pub(super) async fn acquire(&self, agent: &Text) -> OwnedMutexGuard<()> {
        self.mutex_for(agent).lock_owned().await
    }

    fn mutex_for(&self, agent: &Text) -> Arc<tokio::sync::Mutex<()>> {
        let mut mutexes = self.0.lock();
        if let Some(mutex) = mutexes.get(agent).and_then(Weak::upgrade) {
            return mutex;
        }

        let mutex = Arc::default();
        mutexes.retain(|_, mutex| mutex.strong_count() > 0);
        mutexes.insert(agent.clone(), Arc::downgrade(&mutex));
        mutex
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn agents_do_not_block_each_other() {
        let locks = AgentLocks::default();
        let try_acquire = |agent: &str| locks.acquire(&agent.into()).now_or_never();

        let first = try_acquire("attacker").unwrap();
        assert!(try_acquire("attacker").is_none());
        assert!(try_acquire("web-1").is_some());

        drop(first);
        assert!(try_acquire("attacker").is_some());
        assert_eq!(locks.0.lock().len(), 1);
    }
}
