//! Linearizable reads on any node: a read sees all entries that were committed before it started.

use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::operation::OperationError;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::LogId;
use openraft::error::{CheckIsLeaderError, RaftError};

/// Timeout for the confirmation by a quorum, and for this node to catch up.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for writing a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Pause before the next attempt if a quorum did not respond in time.
const QUORUM_PAUSE: Duration = Duration::from_millis(100);

impl Cluster {
    /// Waits until this node has applied all entries that were committed at the time of the call.
    pub async fn catch_up(&self) -> Result<(), OperationError> {
        let since = Instant::now();
        let index = match self.leads() {
            Ok(_) => self.read_index().await?,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => self.inner.peers.read_index(leader, READ_TIMEOUT).await?,
            Err(error) => return Err(error.into()),
        };

        while self.status().applied_index.unwrap_or_default() < index {
            if since.elapsed() > READ_TIMEOUT {
                return Err(OperationError::Unavailable {
                    reason: "this node is too far behind the leader; retry, or ask another member"
                        .to_owned(),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Writes a snapshot of the applied state on this node. Returns the log index of the last entry
    /// in it.
    pub async fn snapshot(&self) -> Result<u64, OperationError> {
        let since = Instant::now();
        let applied = self.status().applied_index.unwrap_or_default();
        let unavailable = |reason: &str| OperationError::Unavailable {
            reason: reason.to_owned(),
        };
        self.inner
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|_| unavailable("the node is stopping"))?;

        loop {
            match self.status().snapshot_index {
                Some(index) if index >= applied => return Ok(index),
                Some(_) | None if since.elapsed() > SNAPSHOT_TIMEOUT => {
                    return Err(unavailable(
                        "the snapshot is not finished yet; `tiercelctl cluster status` shows its index",
                    ));
                }
                Some(_) | None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the log index of the last committed entry, after a quorum has confirmed that this
    /// node is the leader.
    pub async fn read_index(&self) -> Result<u64, OperationError> {
        let unavailable = |reason: String| OperationError::Unavailable { reason };
        let confirmed = async {
            loop {
                self.leads()?;
                match self.inner.raft.ensure_linearizable().await {
                    Ok(log_id) => {
                        return Ok(log_id.map_or(0, |id| self.read_index_after_restart(id)));
                    }
                    // openraft waits for each peer for one heartbeat interval only, and a busy peer
                    // may need longer.
                    Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                        tokio::time::sleep(QUORUM_PAUSE).await;
                    }
                    Err(error) => return Err(unavailable(error.to_string())),
                }
            }
        };

        let in_time = tokio::time::timeout(READ_TIMEOUT, confirmed).await;
        in_time.unwrap_or_else(|_| Err(unavailable("no quorum responded in time".to_owned())))
    }

    /// Returns the index up to which a read must wait, given the committed entry that openraft
    /// reports.
    ///
    /// A leader that restarts within its term may load an outdated commit index from disk, lower
    /// than the one that it has already announced. To be safe, a read also waits for all entries of
    /// that term that the log had at startup.
    fn read_index_after_restart(&self, committed: LogId) -> u64 {
        let last = self
            .inner
            .log
            .last_at_start()
            .filter(|last| last.leader_id == committed.leader_id);
        last.map_or(committed.index, |last| last.index.max(committed.index))
    }
}
