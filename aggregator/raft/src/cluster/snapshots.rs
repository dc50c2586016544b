//! Takes snapshots, on a schedule or on request, and purges the log.

use std::time::Duration;

use openraft::error::Fatal;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::cluster::config::SnapshotTriggers;
use crate::log::LogStore;
use crate::protocol::operation::OperationError;
use crate::protocol::types::{MemberId, Raft, RaftMetrics};

/// How often to check whether a snapshot is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delay between log purges, so that openraft can process other requests.
const PURGE_DELAY: Duration = Duration::from_millis(20);

/// How long a user waits for a snapshot.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Snapshots this member's applied state. Returns the index of the last entry in the snapshot.
    pub async fn snapshot(&self) -> Result<u64, OperationError> {
        let unavailable = |reason: &str| OperationError::Unavailable {
            reason: reason.to_owned(),
        };
        let applied = self.status().applied_index.unwrap_or_default();

        tokio::time::timeout(REQUEST_TIMEOUT, snapshot_through(&self.inner.raft, applied))
            .await
            .map_err(|_| {
                unavailable(
                    "the snapshot is still in progress; run `tiercelctl cluster status` to check \
                     its index",
                )
            })?
            .map_err(|_| unavailable("this member is shutting down"))
    }
}

/// Takes a snapshot whenever enough entries or bytes have accumulated, and then purges the log.
pub(super) struct SnapshotScheduler {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) triggers: SnapshotTriggers,
}

impl SnapshotScheduler {
    /// Runs until `stop` is canceled or openraft stops.
    pub(super) fn start(self, stop: CancellationToken) {
        tokio::spawn(stop.run_until_cancelled_owned(self.run()));
    }

    async fn run(self) -> Result<(), Fatal<MemberId>> {
        let mut bytes_at_snapshot = 0;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let metrics = self.raft.metrics().borrow().clone();
            let Some(applied) = metrics.last_applied.map(|id| id.index) else {
                continue;
            };
            let new_entries = applied.saturating_sub(metrics.snapshot.map_or(0, |id| id.index));
            let appended_bytes = self.log.appended_bytes();

            let is_due = new_entries >= self.triggers.entries
                || appended_bytes - bytes_at_snapshot >= self.triggers.bytes;
            if is_due {
                bytes_at_snapshot = appended_bytes;
                let snapshot_index = snapshot_through(&self.raft, applied).await?;
                self.purge(snapshot_index).await?;
            }
        }
    }

    async fn purge(&self, index_max: u64) -> Result<(), Fatal<MemberId>> {
        for point in self.log.purge_points(self.triggers.bytes_kept, index_max) {
            self.raft.trigger().purge_log(point).await?;
            tokio::time::sleep(PURGE_DELAY).await;
        }
        Ok(())
    }
}

/// Makes sure that a snapshot includes the applied entry at `index`, and returns that snapshot's
/// last index.
async fn snapshot_through(raft: &Raft, index: u64) -> Result<u64, Fatal<MemberId>> {
    let completed = |metrics: &RaftMetrics| {
        let snapshot_index = metrics.snapshot?.index;
        (snapshot_index >= index).then_some(snapshot_index)
    };

    let mut metrics = raft.metrics();
    loop {
        if let Some(snapshot_index) = completed(&metrics.borrow()) {
            return Ok(snapshot_index);
        }

        // openraft ignores the request while it builds an older snapshot, so keep asking. If
        // openraft stops, the next request fails.
        raft.trigger().snapshot().await?;
        let wait = metrics.wait_for(|metrics| completed(metrics).is_some());
        drop(tokio::time::timeout(POLL_INTERVAL, wait).await);
    }
}
