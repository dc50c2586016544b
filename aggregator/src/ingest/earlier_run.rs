//! Verifies the alerts that an agent has left over from an earlier run, if the cluster has more
//! alerts of that run than the agent's disk.
//!
//! Usually a power failure or a reverted disk has removed the last alerts, and the others are
//! retransmissions. But a machine that is restored from a snapshot with its memory continues the
//! same run a second time, as a clone. The alerts of a clone have the IDs of stored alerts, but are
//! other alerts. The state keeps too little to tell these cases apart, so the history is asked.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tiercel_alert::{Text, Timestamp};
use tiercel_history::{Lookup, Members, Replica};
use tiercel_proto::{AlertId, Sequence};
use tiercel_raft::{Admitted, Cluster, ProposeError};
use tiercel_state::{Batch, BatchReply, Item, Numbering};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};

/// A member that cannot begin the lookup within this time asks the agent to try again.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The history must answer before the agent gives up the connection, after 20 s without an ack.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A batch with alerts of a run that has ended.
#[derive(Debug, Clone, Copy)]
pub struct EarlierBatch {
    /// The last sequence that the agent has of this run and lane.
    final_sequence: Sequence,
    /// The sequence of the last item of the batch.
    through: Sequence,
    /// The ID and the time of the last alert up to `through`. If that alert is stored, then so are
    /// the earlier ones: once two copies of a run differ, all their later alerts differ too.
    last_alert: Option<(AlertId, Timestamp)>,
}

impl EarlierBatch {
    /// Returns `None` unless the agent has said where the run of the batch has ended.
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
            next = next.plus(item.sequences());
        }

        Some(Self {
            final_sequence,
            through: Sequence(next.0 - 1),
            last_alert,
        })
    }

    /// Corrects the reply to the batch if the cluster has stored more sequences of the run than the
    /// agent's disk has. The reply becomes an ack of this batch alone if the history has its
    /// alerts, and otherwise a conflict. So in doubt, alerts are stored twice rather than lost.
    /// Returns the answer of the history, if it was asked.
    ///
    /// `turn` is awaited only if the history is asked, and its output is kept until the answer.
    pub async fn verify(
        self,
        result: &mut Result<Admitted, ProposeError>,
        cluster: &Cluster,
        history: Replica<impl Members>,
        turn: impl Future,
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

        // A follower gets the reply from the leader before it has applied the batch itself.
        let log_index = admitted.log_index;
        let start = async {
            wait_until_applied(cluster, log_index).await;
            turn.await
        };
        let Ok(_turn) = timeout(START_TIMEOUT, start).await else {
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

/// Lets the batches of each agent be verified one after the other. The history does one lookup at a
/// time, so an agent with thousands of waiting lookups would make those of others time out. Activity
/// takes turns in the same way.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<HashMap<Text, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Waits until the earlier turns of this agent have been dropped.
    pub(super) async fn take(&self, agent: &Text) -> OwnedMutexGuard<()> {
        self.queue_of(agent).lock_owned().await
    }

    fn queue_of(&self, agent: &Text) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(agent).and_then(Weak::upgrade) {
            return queue;
        }

        let queue = Arc::default();
        queues.retain(|_, queue| queue.strong_count() > 0);
        queues.insert(agent.clone(), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn agent_waits_only_for_its_own_turns() {
        let turns = Turns::default();
        let try_take = |agent: &str| turns.take(&agent.into()).now_or_never();

        let first = try_take("intruder").unwrap();
        assert!(try_take("intruder").is_none());
        assert!(try_take("web-1").is_some());

        drop(first);
        assert!(try_take("intruder").is_some());
        assert_eq!(turns.0.lock().len(), 1);
    }
}
