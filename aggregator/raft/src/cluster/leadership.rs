//! Watches openraft: publishes the current leader, triggers snapshots and reports fatal failures.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::config::SnapshotTriggers;
use crate::cluster::status::Leadership;
use crate::failure::{Failure, fail};
use crate::log::LogStore;
use crate::protocol::types::{NodeId, Raft, RaftMetrics};
use crate::state_machine::SharedState;
use metrics::Counter;
use openraft::error::Fatal;
use openraft::{AnyError, ChangeMembers};
use ring::rand::{SecureRandom as _, SystemRandom};
use tiercel_state::codec::{Encoded, FORMAT};
use tiercel_state::{Command, LinkKey};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

/// Interval between checks whether a snapshot is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Pause before the completion of an interrupted membership change is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Pause between two purges, in which openraft can process other requests.
const PURGE_PAUSE: Duration = Duration::from_millis(20);

/// Watches the metrics of openraft.
pub(crate) struct LeadershipWatcher {
    pub(crate) raft: Raft,
    pub(crate) state: SharedState,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
    pub(crate) leader_changes: Counter,
    /// Receives the log index of the last membership change.
    pub(crate) membership: watch::Sender<Option<u64>>,
    pub(crate) stop: CancellationToken,
}

impl LeadershipWatcher {
    /// Starts the watcher and the snapshot scheduler. Both run until the node stops.
    pub(crate) fn start(
        self,
        log: LogStore,
        triggers: SnapshotTriggers,
    ) -> watch::Receiver<Leadership> {
        let (leadership, leadership_seen) = watch::channel(Leadership::Nowhere);
        let scheduler = SnapshotScheduler {
            raft: self.raft.clone(),
            log,
            triggers,
            appended_at_request: 0,
            requested_index: None,
        };
        tokio::spawn(scheduler.run(self.stop.clone()));
        tokio::spawn(self.run(leadership));
        leadership_seen
    }

    async fn run(self, leadership: watch::Sender<Leadership>) {
        let mut metrics = self.raft.metrics();
        let mut last_leader = None;
        loop {
            let seen = metrics.borrow_and_update().clone();
            if seen.current_leader.is_some() && seen.current_leader != last_leader {
                last_leader = seen.current_leader;
                self.leader_changes.increment(1);
            }
            self.poll(&seen, &leadership);

            let changed = tokio::select! {
                changed = metrics.changed() => changed.is_ok(),
                () = self.stop.cancelled() => break,
            };
            if !changed {
                fail(&self.failure, &Failure::stopped());
                break;
            }
        }
    }

    /// Publishes a fatal error, the last change of membership and the current leader.
    fn poll(&self, metrics: &RaftMetrics, leadership: &watch::Sender<Leadership>) {
        if let Err(fatal) = &metrics.running_state
            && !self.stop.is_cancelled()
        {
            fail(&self.failure, &Failure::Broken(cause_of(fatal)));
        }

        let changed_at = metrics.membership_config.log_id().map(|id| id.index);
        self.membership
            .send_if_modified(|known| std::mem::replace(known, changed_at) != changed_at);

        let current = match self.state.divergence.quarantine_reason() {
            Some(_) => Leadership::Nowhere,
            None => Leadership::new(metrics),
        };
        let changed = leadership.send_if_modified(|before| {
            let changed = *before != current;
            *before = current.clone();
            changed
        });
        if changed {
            self.announce(metrics, current);
        }
    }

    /// Logs a change of the leader. If this node is the new leader, it also initializes a new
    /// cluster and completes an interrupted change of membership.
    fn announce(&self, metrics: &RaftMetrics, leadership: Leadership) {
        let node = metrics.id;
        match leadership {
            Leadership::Here { term } => {
                info!(node, term, "became leader");
                self.init_cluster();
                tokio::spawn(finish_change(self.raft.clone()));
            }
            Leadership::Elsewhere {
                node: leader,
                member,
            } => {
                info!(node, leader, term = metrics.current_term, address = %member.raft, "following leader");
            }
            Leadership::Nowhere if self.stop.is_cancelled() => {}
            Leadership::Nowhere => warn!(node, term = metrics.current_term, "no leader"),
        }
    }

    /// Assigns an ID to a new cluster. A second `InitCluster` command has no effect, so a repeated
    /// attempt is harmless.
    fn init_cluster(&self) {
        if self.state.read().state.cluster_id().is_some() {
            return;
        }

        let raft = self.raft.clone();
        tokio::spawn(async move {
            let mut key = [0; 32];
            SystemRandom::new()
                .fill(&mut key)
                .expect("the system has randomness");
            let link_key = LinkKey(key);
            let command = Command::InitCluster {
                cluster_id: Uuid::new_v4(),
                format: FORMAT,
                link_key,
            };
            let encoded = Encoded::new(FORMAT, &command).expect("two numbers can be encoded");
            if let Err(error) = raft.client_write(encoded).await {
                warn!(%error, "failed to commit the cluster ID, the next leader retries");
            }
        });
    }
}

/// Returns the error of our log or state machine that made openraft stop, without the names of
/// types.
fn cause_of(fatal: &Fatal<NodeId>) -> String {
    let mut error: &(dyn Error + 'static) = fatal;
    loop {
        if let Some(cause) = error.downcast_ref::<AnyError>() {
            return cause.clone().with_type(None::<&str>).to_string();
        }
        match error.source() {
            Some(source) => error = source,
            None => return error.to_string(),
        }
    }
}

/// Completes a membership change that the previous leader left in a joint configuration.
pub(crate) async fn finish_change(raft: Raft) {
    loop {
        let metrics = raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership().clone();
        let voter_sets = membership.get_joint_config();
        let goal = voter_sets.last().cloned().unwrap_or_default();
        if voter_sets.len() < 2 || metrics.current_leader != Some(metrics.id) {
            return;
        }

        info!(voters = ?goal, "completing the interrupted membership change");
        if let Err(error) = raft
            .change_membership(ChangeMembers::ReplaceAllVoters(goal), false)
            .await
        {
            warn!(%error, "failed to complete the membership change, retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Triggers snapshots and purges the log.
struct SnapshotScheduler {
    raft: Raft,
    log: LogStore,
    triggers: SnapshotTriggers,
    /// Bytes appended to the log at the time of the last snapshot request.
    appended_at_request: u64,
    /// Applied index at the time of the last snapshot request; `None` once that snapshot is
    /// complete.
    requested_index: Option<u64>,
}

impl SnapshotScheduler {
    async fn run(mut self, stop: CancellationToken) {
        let mut interval = tokio::time::interval(POLL_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = interval.tick() => {}
                () = stop.cancelled() => break,
            }
            if self.round().await.is_err() {
                break;
            }
        }
    }

    /// Purges the log after a finished snapshot, and requests the next snapshot once enough entries
    /// or bytes have been added.
    async fn round(&mut self) -> Result<(), openraft::error::Fatal<u64>> {
        let metrics = self.raft.metrics().borrow().clone();
        let Some(applied) = metrics.last_applied.map(|id| id.index) else {
            return Ok(());
        };
        let snapshot_index = metrics.snapshot.map_or(0, |id| id.index);

        // Once the requested snapshot is complete, the log before it is purged in small steps.
        if self
            .requested_index
            .is_some_and(|index| snapshot_index >= index)
        {
            self.requested_index = None;
            let bytes_kept = self.triggers.bytes_kept;
            for point in self.log.purge_points(bytes_kept, snapshot_index) {
                self.raft.trigger().purge_log(point).await?;
                tokio::time::sleep(PURGE_PAUSE).await;
            }
        }

        let appended = self.log.appended_bytes();
        let due = applied.saturating_sub(snapshot_index) >= self.triggers.entries
            || appended - self.appended_at_request >= self.triggers.bytes;
        // Two requests at the same log index would build the same snapshot twice.
        if due && self.requested_index.is_none() && applied > snapshot_index {
            self.requested_index = Some(applied);
            self.appended_at_request = appended;
            self.raft.trigger().snapshot().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageIOError;
    use tiercel_disk::DiskError;

    use super::*;
    use crate::LogError;

    #[test]
    fn reason_of_a_stop_is_the_error_of_the_file() {
        let full = DiskError::from(redb::Error::Io(std::io::ErrorKind::StorageFull.into()));
        let text = format!("failed to write log: {full}");
        for error in [
            StorageIOError::write_logs(&std::io::Error::other(text.clone())),
            StorageIOError::write_vote(&LogError::Failed(text.clone())),
            StorageIOError::write_snapshot(None, AnyError::error(&text)),
        ] {
            let reason = cause_of(&Fatal::StorageError(error.into()));
            assert_eq!(reason, "failed to write log: disk is full; free disk space");
        }
        assert_eq!(cause_of(&Fatal::Panicked), "panicked");
    }
}
