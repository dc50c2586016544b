//! Verifies the alerts that an agent has left over from an earlier run, if the cluster has more
//! alerts of that run than the agent's disk.
//!
//! Usually a power failure or a reverted disk has removed the last alerts, and the others are
//! retransmissions. But the run may also have been a twin from a snapshot with memory, whose alerts
//! only have the IDs of stored ones. The state keeps too little to tell these cases apart, so the
//! history is asked.

use std::time::Duration;

use tiercel_alert::Timestamp;
use tiercel_history::{Lookup, Members, Replica};
use tiercel_proto::{AlertId, Sequence};
use tiercel_raft::{Admitted, Cluster};
use tiercel_state::{Batch, BatchReply, Item, Numbering};

/// The history must answer before the agent gives up the connection, after 20 s without an ack.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A batch with alerts of a run that has ended.
#[derive(Debug, Clone, Copy)]
pub struct EarlierBatch {
    /// The last sequence that the agent has of this run and lane.
    last_of_run: Sequence,
    /// The sequence of the last item of the batch.
    through: Sequence,
    /// If the last alert is stored, then so are the earlier ones, because twins never meet again.
    last_alert: Option<(AlertId, Timestamp)>,
}

impl EarlierBatch {
    /// Returns `None` unless the agent has said where the run of the batch has ended.
    pub fn new(batch: &Batch, last_of_run: Option<u64>) -> Option<Self> {
        let last_of_run = Sequence(last_of_run?);
        let Numbering::Spool {
            spool,
            generation,
            lane,
            first,
            ..
        } = batch.numbering
        else {
            return None;
        };

        let mut next = first;
        let mut last_alert = None;
        for item in &batch.items {
            if let Item::Alert(alert) = item {
                let id = AlertId {
                    spool,
                    generation,
                    lane,
                    sequence: next,
                };
                last_alert = Some((id, Timestamp(alert.time_nanos)));
            }
            next = next.plus(item.sequences());
        }

        Some(Self {
            last_of_run,
            through: Sequence(next.0 - 1),
            last_alert,
        })
    }

    /// Replaces a reply that reaches beyond the agent's disk: by an ack of this batch alone if the
    /// history has its alerts, and otherwise by a conflict. So in doubt, alerts are stored twice
    /// rather than lost. Returns the answer of the history, if it was asked.
    pub async fn verify(
        self,
        admitted: &mut Admitted,
        cluster: &Cluster,
        history: Replica<impl Members>,
    ) -> Option<Lookup> {
        let reply = admitted.replies.first_mut()?;
        let (BatchReply::Accepted { through } | BatchReply::Unverified { through, .. }) = *reply
        else {
            return None;
        };
        if through <= self.last_of_run {
            return None;
        }

        *reply = BatchReply::Accepted {
            through: self.through,
        };
        let (id, time) = self.last_alert?;

        let log_index = admitted.log_index;
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, async move {
            // A follower gets the reply from the leader before it has applied the batch itself.
            while cluster.status().applied_index < Some(log_index) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            history.look_up(id, time).await
        });
        let lookup = lookup.await.unwrap_or(Lookup::Unknown);

        if lookup != Lookup::Found {
            *reply = BatchReply::Conflict;
        }
        Some(lookup)
    }
}
