//! Observes the leader's log and the local disk to measure this member's [lag](crate::lag).

use std::time::{Duration, Instant};

use tiercel_health::Check;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::lag::{LAG_MAX, Lag};
use crate::protocol::operation::OperationError;
use crate::protocol::proposal::ProposeError;
use crate::protocol::types::{Member, MemberId};
use crate::protocol::wire::IndexRequest;

/// How often to ask the leader for its last index, and how often to write to the disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// Short, because a member that has just started isn't ready until a leader has responded.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Leaves time to ask a new leader within [`LAG_MAX`] if the old one never responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Locks the state, so it must not be called inside [`Self::read`].
    pub(crate) fn lag(&self) -> Lag {
        let state = &self.inner.state;
        let applied_index = state.read().last_index();
        let history_lag = state.sink.since_progress();

        let mut tracker = self.inner.lag_tracker.lock();
        tracker.measure(applied_index, history_lag, Instant::now())
    }

    /// Whether this member has stopped applying the leader's entries. An overloaded member that
    /// still applies some isn't stuck, however far behind it is.
    pub fn is_stuck(&self) -> bool {
        self.inner.lag_tracker.lock().is_stuck(Instant::now())
    }

    /// Whether openraft is stuck, which leaves its metrics frozen. It waits for every log write.
    pub(super) fn is_raft_stuck(&self) -> bool {
        self.metrics_age() > LAG_MAX.max(2 * self.inner.lease)
    }

    fn metrics_age(&self) -> Duration {
        self.inner.metrics_updated_at.lock().elapsed()
    }

    /// Returns the index of the last log entry if this member is the leader. Unlike
    /// [`Self::read_index`], this relies on recent quorum contact and sends no messages.
    pub fn last_index_as_leader(&self) -> Result<u64, OperationError> {
        self.ensure_leader()?;
        if self.metrics_age() > 2 * self.inner.lease {
            return Err(ProposeError::NotLeader { leader: None }.into());
        }
        Ok(self.inner.log.last_index().unwrap_or_default())
    }

    /// Keeps asking the leader where its log ends. Never returns.
    pub(crate) async fn track_leader(self) {
        let peers = &self.inner.peers;
        let request = |leader| async move {
            let response = peers.read_index(leader, IndexRequest::LastEntry, REQUEST_TIMEOUT);
            response.await.ok()
        };
        self.track_leader_with(request).await;
    }

    /// Keeps asking the leader where its log ends, using `request` to call
    /// [`Self::last_index_as_leader`] on another member. Never returns.
    pub async fn track_leader_with<F>(&self, request: impl Fn((MemberId, Member)) -> F)
    where
        F: Future<Output = Option<u64>>,
    {
        let mut leadership = self.leadership();
        loop {
            let requested_at = Instant::now();
            let index = match self.ensure_leader() {
                Err(ProposeError::NotLeader {
                    leader: Some(leader),
                }) => {
                    let response = tokio::time::timeout(REQUEST_TIMEOUT, request(leader));
                    response.await.ok().flatten()
                }
                Ok(_) | Err(_) => self.last_index_as_leader().ok(),
            };
            if let Some(index) = index {
                let mut tracker = self.inner.lag_tracker.lock();
                tracker.record_checkpoint(index, requested_at);
            }

            // Measure even if nobody asks, because `is_stuck` relies on the last measurement.
            self.lag();

            let delay = index.map_or(RETRY_DELAY, |_| INTERVAL);
            tokio::select! {
                biased;
                () = tokio::time::sleep(delay) => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Keeps writing to the log file, so that a hung disk is noticed even if the cluster is idle.
    /// Returns if a write fails.
    pub async fn probe_disk(self) -> Failure {
        loop {
            self.components().record_progress(Check::Disk, LAG_MAX);
            tokio::time::sleep(INTERVAL).await;

            if let Err(error) = self.inner.log.probe().await {
                return Failure::Broken(error.to_string());
            }
            self.inner
                .lag_tracker
                .lock()
                .record_log_write(Instant::now());
        }
    }
}
