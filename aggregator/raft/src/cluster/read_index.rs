//! Linearizable reads. On any member, a read sees every entry that was committed before the read
//! started.

use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::protocol::operation::OperationError;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::LogId;
use crate::protocol::wire::IndexRequest;
use openraft::error::{CheckIsLeaderError, RaftError};

/// How long to wait for quorum confirmation and for this member to catch up.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(100);

impl Cluster {
    /// Waits until this member has applied every entry committed before the call.
    pub async fn catch_up(&self) -> Result<(), OperationError> {
        let started_at = Instant::now();
        let index = match self.ensure_leader() {
            Ok(_) => self.read_index().await?,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => {
                self.inner
                    .peers
                    .read_index(leader, IndexRequest::Committed, READ_TIMEOUT)
                    .await?
            }
            Err(error) => return Err(error.into()),
        };

        while self.status().applied_index.unwrap_or_default() < index {
            if started_at.elapsed() > READ_TIMEOUT {
                return Err(OperationError::Unavailable {
                    reason: "this member is too far behind the leader; retry or use another member"
                        .to_owned(),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the commit index once a quorum has confirmed that this member is the leader.
    pub async fn read_index(&self) -> Result<u64, OperationError> {
        let unavailable = |reason: String| OperationError::Unavailable { reason };
        let confirm = async {
            loop {
                self.ensure_leader()?;
                match self.inner.raft.ensure_linearizable().await {
                    Ok(log_id) => {
                        return Ok(log_id.map_or(0, |id| self.read_index_after_restart(id)));
                    }
                    // openraft waits only one heartbeat interval for each peer, and a busy peer may
                    // need longer.
                    Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                        tokio::time::sleep(QUORUM_RETRY_DELAY).await;
                    }
                    Err(error) => return Err(unavailable(error.to_string())),
                }
            }
        };

        let result = tokio::time::timeout(READ_TIMEOUT, confirm).await;
        result.unwrap_or_else(|_| Err(unavailable("timed out waiting for a quorum".to_owned())))
    }

    /// Returns the index that a read must wait for, given the committed entry that openraft
    /// reports.
    ///
    /// A leader that restarts within its term may load a stale commit index from disk, lower than
    /// one it already announced. To be safe, reads also wait for every entry from that term that
    /// was in the log at startup.
    fn read_index_after_restart(&self, committed: LogId) -> u64 {
        let last = self
            .inner
            .log
            .last_at_start()
            .filter(|last| last.leader_id == committed.leader_id);
        last.map_or(committed.index, |last| last.index.max(committed.index))
    }
}
