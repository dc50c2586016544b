//! Watches openraft to publish the current leader and report fatal failures.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::cluster::status::Leadership;
use crate::failure::{Failure, fail};
use crate::protocol::types::{MemberId, Raft, RaftMetrics};
use crate::state_machine::SharedState;
use metrics::Counter;
use openraft::error::Fatal;
use openraft::{AnyError, ChangeMembers};
use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};
use tiercel_state::codec::FORMAT;
use tiercel_state::{Command, LinkKey};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

/// Delay between attempts to complete an interrupted membership change.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Watches openraft's metrics.
pub(crate) struct LeadershipWatcher {
    pub(crate) raft: Raft,
    pub(crate) state: SharedState,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
    pub(crate) leader_changes: Counter,
    /// Publishes the log index of the last membership change.
    pub(crate) membership_index: watch::Sender<Option<u64>>,
    pub(crate) metrics_updated_at: Arc<Mutex<Instant>>,
    pub(crate) stop: CancellationToken,
}

impl LeadershipWatcher {
    /// Starts the watcher, which runs until shutdown.
    pub(crate) fn start(self) -> watch::Receiver<Leadership> {
        let (leadership, leadership_rx) = watch::channel(Leadership::Unknown);
        tokio::spawn(self.run(leadership));
        leadership_rx
    }

    async fn run(self, leadership: watch::Sender<Leadership>) {
        let mut metrics = self.raft.metrics();
        let mut last_leader = None;
        loop {
            let latest = metrics.borrow_and_update().clone();
            *self.metrics_updated_at.lock() = Instant::now();
            if latest.current_leader.is_some() && latest.current_leader != last_leader {
                last_leader = latest.current_leader;
                self.leader_changes.increment(1);
            }
            self.publish(&latest, &leadership);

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

    /// Publishes any fatal error, the latest membership change and the current leader.
    fn publish(&self, metrics: &RaftMetrics, leadership: &watch::Sender<Leadership>) {
        if let Err(fatal) = &metrics.running_state
            && !self.stop.is_cancelled()
        {
            fail(&self.failure, &Failure::Broken(root_cause(fatal)));
        }

        let log_index = metrics.membership_config.log_id().map(|id| id.index);
        self.membership_index
            .send_if_modified(|previous| std::mem::replace(previous, log_index) != log_index);

        let current = match self.state.divergence.quarantine_reason() {
            Some(_) => Leadership::Unknown,
            None => Leadership::new(metrics),
        };
        let changed = leadership.send_if_modified(|previous| {
            let changed = *previous != current;
            *previous = current.clone();
            changed
        });
        if changed {
            self.on_leader_change(metrics, current);
        }
    }

    /// Logs a leader change. If this member is the new leader, also initializes a new cluster and
    /// completes any interrupted membership change.
    fn on_leader_change(&self, metrics: &RaftMetrics, leadership: Leadership) {
        let local_id = metrics.id;
        match leadership {
            Leadership::Local { term } => {
                info!(member = local_id, term, "became leader");
                self.init_cluster();
                tokio::spawn(finish_membership_change(self.raft.clone()));
            }
            Leadership::Remote {
                member_id: leader,
                member,
            } => {
                info!(
                    member = local_id,
                    leader,
                    term = metrics.current_term,
                    address = %member.raft,
                    "following leader"
                );
            }
            Leadership::Unknown if self.stop.is_cancelled() => {}
            Leadership::Unknown => {
                warn!(member = local_id, term = metrics.current_term, "no leader")
            }
        }
    }

    /// Assigns an ID to a new cluster. `InitCluster` is idempotent, so retries are harmless.
    fn init_cluster(&self) {
        if self.state.read().state.cluster_id().is_some() {
            return;
        }

        let raft = self.raft.clone();
        tokio::spawn(async move {
            let mut key = [0; 32];
            SystemRandom::new()
                .fill(&mut key)
                .expect("system RNG should be available");
            let link_key = LinkKey(key);
            let command = Command::InitCluster {
                cluster_id: Uuid::new_v4(),
                format: FORMAT,
                link_key,
            };
            let encoded = command
                .encode(FORMAT)
                .expect("InitCluster should always encode");
            if let Err(error) = raft.client_write(encoded).await {
                warn!(%error, "failed to commit the cluster ID; the next leader will retry");
            }
        });
    }
}

/// Returns the log or state machine error that stopped openraft, with type names stripped.
fn root_cause(fatal: &Fatal<MemberId>) -> String {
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
pub(crate) async fn finish_membership_change(raft: Raft) {
    loop {
        let metrics = raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership().clone();
        let voter_sets = membership.get_joint_config();
        let target_voters = voter_sets.last().cloned().unwrap_or_default();
        if voter_sets.len() < 2 || metrics.current_leader != Some(metrics.id) {
            return;
        }

        info!(voters = ?target_voters, "completing the interrupted membership change");
        if let Err(error) = raft
            .change_membership(ChangeMembers::ReplaceAllVoters(target_voters), false)
            .await
        {
            warn!(%error, "failed to complete the membership change; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageIOError;
    use tiercel_disk::DiskError;

    use super::*;
    use crate::LogError;

    #[test]
    fn root_cause_is_underlying_io_error() {
        let disk_full = DiskError::from(redb::Error::Io(std::io::ErrorKind::StorageFull.into()));
        let text = format!("failed to write log: {disk_full}");
        for error in [
            StorageIOError::write_logs(&std::io::Error::other(text.clone())),
            StorageIOError::write_vote(&LogError::Failed(text.clone())),
            StorageIOError::write_snapshot(None, AnyError::error(&text)),
        ] {
            let reason = root_cause(&Fatal::StorageError(error.into()));
            assert_eq!(reason, "failed to write log: disk is full; free disk space");
        }
        assert_eq!(root_cause(&Fatal::Panicked), "panicked");
    }
}
