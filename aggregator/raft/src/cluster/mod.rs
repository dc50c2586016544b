//! The handle that other modules use to submit proposals, read the state and watch the cluster.

pub(crate) mod config;
mod elections;
pub(crate) mod follower;
pub(crate) mod leadership;
mod progress;
pub(crate) mod read_index;
mod snapshots;
pub(crate) mod status;
mod time;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use metrics::{Counter, counter};
use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use tiercel_health::Components;
use tiercel_state::codec::FORMAT;
use tiercel_state::{
    Author, Batch, Command, Counters, HeartbeatReport, Reply, State, UserAction, UserActionError,
};
use tiercel_tls::Credentials;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use uuid::Uuid;

use crate::clock::{Clock, wall_clock};
use crate::cluster::config::ClusterConfig;
use crate::cluster::leadership::LeadershipWatcher;
use crate::cluster::snapshots::SnapshotScheduler;
use crate::cluster::status::{ClusterStatus, Leadership};
use crate::disk::DiskTrend;
use crate::failure::Failure;
use crate::lag::LagTracker;
use crate::log::LogStore;
use crate::protocol::peer_info::{
    BackupRecord, ExporterClaim, FsyncTimes, MembershipStatus, PeerInfo, PeerInfoRequest,
};
use crate::protocol::proposal::{AdmitResult, ProposeError};
use crate::protocol::types::{Member, MemberId, Raft, RaftMetrics};
use crate::protocol::wire::UserActionRequest;
use crate::state_machine::SharedState;
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, PeerStatuses};

/// Proposal timeout. After a timeout the result is unknown, because the entry may still commit.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for this member to apply a user action before responding to the user.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// This member's handle to the cluster. Clones share the same state.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) member_id: MemberId,
    pub(crate) name: String,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) state: SharedState,
    clock: Mutex<Clock>,
    pub(crate) peers: Peers,
    pub(crate) credentials: Credentials,
    pub(crate) data_dir: PathBuf,
    pub(crate) disk_trend: Arc<DiskTrend>,
    proposals_failed: Counter,
    connected_agents: AtomicU64,
    /// The members listed in the `cluster.members` setting.
    pub(crate) initial_members: BTreeMap<MemberId, Member>,
    /// Whether this member may bootstrap a cluster.
    pub(crate) may_bootstrap: bool,
    pub(crate) peer_statuses: PeerStatuses,
    /// Whether this member has verified its membership with its peers. It rejects Raft messages
    /// until it has.
    pub(crate) membership_verified: watch::Receiver<bool>,
    leadership: watch::Receiver<Leadership>,
    membership_index: watch::Receiver<Option<u64>>,
    failure: watch::Receiver<Option<Failure>>,
    /// The duration of the leader lease. The leader rejects proposals after this long without
    /// quorum contact.
    pub(crate) lease: Duration,
    /// The heartbeat interval, which is also the append timeout.
    pub(crate) heartbeat: Duration,
    /// The applied index and the time when it last changed. `None` if no entries are waiting to be
    /// applied.
    pub(crate) apply_progress: Mutex<Option<(Option<u64>, Instant)>>,
    lag_tracker: Mutex<LagTracker>,
    /// When openraft last published its metrics.
    metrics_updated_at: Arc<Mutex<Instant>>,
    /// The highest applied index that this process has observed for each peer.
    pub(crate) applied_by_peers: Mutex<BTreeMap<MemberId, u64>>,
    /// The index of an entry that this member has applied but a leader lacks, once one is found.
    lost_commit: watch::Sender<Option<u64>>,
    /// The `lost_commit` of each peer that stopped because of one.
    pub(crate) lost_commits_by_peer: Mutex<BTreeMap<MemberId, u64>>,
    append_permits: Arc<Semaphore>,
    /// When the last message from a leader arrived.
    last_leader_contact: Mutex<Option<Instant>>,
    /// The results of this member's scheduled backups. `None` if no schedule is configured.
    pub(crate) backup_record: Mutex<Option<BackupRecord>>,
    components: Components,
    pub(crate) exporter_claim: Mutex<Option<ExporterClaim>>,
    /// Serializes membership changes.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    /// Whether a leadership transfer is in progress, during which the leader rejects proposals.
    pub(crate) transferring_leadership: AtomicBool,
    pub(crate) stop: CancellationToken,
}

impl Cluster {
    /// Creates the handle for a running Raft instance and starts watching it. Background tasks
    /// report failures through the returned sender.
    pub fn new(
        config: &ClusterConfig,
        credentials: &Credentials,
        raft: Raft,
        log: LogStore,
        peers: Peers,
        membership_verified: watch::Receiver<bool>,
    ) -> (Self, Arc<watch::Sender<Option<Failure>>>) {
        let stop = CancellationToken::new();
        let (failure, failure_rx) = watch::channel(None);
        let failure = Arc::new(failure);
        let (membership_index, membership_rx) = watch::channel(None);
        let state = peers.local_member.state.clone();
        let metrics_updated_at = Arc::new(Mutex::new(Instant::now()));

        let watcher = LeadershipWatcher {
            raft: raft.clone(),
            state: state.clone(),
            failure: failure.clone(),
            leader_changes: counter!(
                description: "Leader changes seen by this member.",
                "tiercel_aggregator_raft_leader_changes_total",
            ),
            membership_index,
            metrics_updated_at: metrics_updated_at.clone(),
            stop: stop.clone(),
        };
        let leadership = watcher.start();

        let scheduler = SnapshotScheduler {
            raft: raft.clone(),
            log: log.clone(),
            triggers: config.snapshot,
        };
        scheduler.start(stop.clone());

        let inner = Inner {
            member_id: config.member_id,
            name: credentials.identity().name().to_owned(),
            raft,
            log,
            state,
            clock: Mutex::new(Clock::new(Instant::now())),
            peers,
            credentials: credentials.clone(),
            data_dir: config.data_dir.clone(),
            disk_trend: Arc::default(),
            proposals_failed: counter!(
                description: "Proposals that failed while this member was the leader.",
                "tiercel_aggregator_raft_proposals_failed_total",
            ),
            connected_agents: AtomicU64::new(0),
            initial_members: config.members.clone(),
            may_bootstrap: config.bootstrap,
            peer_statuses: PeerStatuses::default(),
            membership_verified,
            leadership,
            membership_index: membership_rx,
            failure: failure_rx,
            lease: config.lease(),
            heartbeat: config.heartbeat,
            apply_progress: Mutex::default(),
            lag_tracker: Mutex::new(LagTracker::new(Instant::now())),
            metrics_updated_at,
            applied_by_peers: Mutex::default(),
            lost_commit: watch::Sender::default(),
            lost_commits_by_peer: Mutex::default(),
            append_permits: Arc::new(Semaphore::new(follower::QUEUED_APPENDS_MAX)),
            last_leader_contact: Mutex::default(),
            backup_record: Mutex::default(),
            components: Components::default(),
            exporter_claim: Mutex::default(),
            membership_lock: tokio::sync::Mutex::new(()),
            transferring_leadership: AtomicBool::new(false),
            stop,
        };
        let cluster = Self {
            inner: Arc::new(inner),
        };
        (cluster, failure)
    }

    pub fn member_id(&self) -> MemberId {
        self.inner.member_id
    }

    /// Returns the name in this member's certificate.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Returns this member's current view of the cluster.
    pub fn status(&self) -> ClusterStatus {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let lag = self.lag();
        let mut status = self.read(|state| ClusterStatus::new(&metrics, state, lag));
        if self.is_raft_stuck() {
            status.last_quorum_contact_ms = None;
        }

        // openraft keeps reporting a leader after losing contact, even across restarts. After the
        // maximum election timeout, another member may have been elected, so report the leader as
        // unknown.
        let since_contact = if status.leader == Some(status.member_id) {
            status.last_quorum_contact_ms.map(Duration::from_millis)
        } else {
            self.since_leader_contact()
        };
        if since_contact.is_none_or(|elapsed| elapsed > 2 * self.inner.lease) {
            status.leader = None;
        }

        status
    }

    /// Returns the latest probe result for each peer.
    pub fn peer_statuses(&self) -> BTreeMap<MemberId, PeerStatus> {
        self.inner.peer_statuses.lock().clone()
    }

    /// Returns the number of agents connected to this member. The ingest service updates it, and
    /// peers read it through probes.
    pub fn connected_agents(&self) -> &AtomicU64 {
        &self.inner.connected_agents
    }

    /// Builds the response to a probe: this member's details and the requester's membership status.
    pub(crate) fn peer_info(&self, request: &PeerInfoRequest) -> PeerInfo {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let members = metrics.membership_config.membership();
        let (cluster, membership_status) = self.requester_membership(request, members);
        let divergence = &self.inner.state.divergence;
        self.update_raft_components();

        if let (Some(index), MembershipStatus::Member) = (request.lost_commit, membership_status) {
            let mut lost_commits = self.inner.lost_commits_by_peer.lock();
            lost_commits.insert(request.member_id, index);
        }

        PeerInfo {
            member_id: self.inner.member_id,
            name: self.inner.name.clone(),
            disk: self.inner.log.disk_id(),
            cluster,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: FORMAT,
            membership_status,
            requester: members.get_node(&request.member_id).cloned(),
            has_members: members.nodes().next().is_some(),
            initial_members: self
                .inner
                .initial_members
                .iter()
                .map(|(id, member)| (*id, member.raft.clone()))
                .collect(),
            time: wall_clock(),
            certificate_expires_at: self.inner.credentials.not_after().into(),
            applied_index: metrics.last_applied.map(|id| id.index),
            last_log_index: metrics.last_log_index,
            lag: self.lag(),
            requester_stored_index: self.index_stored_by(request.member_id, &metrics),
            since_leader_contact: self.since_leader_contact(),
            fsync: FsyncTimes::from(&self.inner.log.write_stats()),
            disk_trend: self.inner.disk_trend.hours(),
            agents: Some(self.connected_agents().load(Ordering::Relaxed)),
            checksums: divergence.checksums(),
            quarantine: divergence.quarantine_reason().map(str::to_owned),
            backups: self.local_backup_record(),
            checks: self.components().checks(),
            missing_alerts: request
                .with_history
                .then(|| self.inner.state.sink.missing()),
            exporter: self.exporter_claim(),
        }
    }

    /// Returns the highest committed index that a peer is known to have stored.
    fn index_stored_by(&self, peer_id: MemberId, metrics: &RaftMetrics) -> Option<u64> {
        let applied = self.inner.applied_by_peers.lock();

        // Only the leader tracks replication. Uncommitted entries don't count, since they may be
        // truncated.
        let replication = metrics.replication.as_ref();
        let replicated = replication.and_then(|members| *members.get(&peer_id)?);
        let committed = replicated.min(metrics.last_applied).map(|id| id.index);

        // A leader stores an entry before replicating it. This evidence survives a restart, after
        // which a reverted leader would resume its term and reuse the IDs of committed entries.
        let created = metrics
            .last_applied
            .filter(|id| id.leader_id.node_id == peer_id)
            .map(|id| id.index);
        applied.get(&peer_id).copied().max(committed).max(created)
    }

    /// Returns the cluster ID and the requester's membership status.
    fn requester_membership(
        &self,
        request: &PeerInfoRequest,
        members: &openraft::Membership<MemberId, Member>,
    ) -> (Option<Uuid>, MembershipStatus) {
        self.read(|state| {
            let cluster = state.cluster_id();
            // A quarantined member's state may be wrong, so it must not report that the requester
            // is no longer a member. `Unknown` is safe because it doesn't cause the requester to
            // shut down.
            if self.quarantine_reason().is_some() {
                return (cluster, MembershipStatus::Unknown);
            }

            let membership = state.membership();
            let status = match (
                members.get_node(&request.member_id),
                request.cluster,
                cluster,
            ) {
                // Our cluster was restored or recovered from the requester's, and has replaced it.
                (_, Some(theirs), _) if membership.descends_from(theirs) && !state.is_on_hold() => {
                    MembershipStatus::Superseded
                }
                (_, Some(theirs), Some(ours)) if theirs != ours => MembershipStatus::OtherCluster,
                (Some(member), _, _) if member.disk_id == request.disk => MembershipStatus::Member,
                (Some(_), _, _) => MembershipStatus::DiskMismatch,
                (None, _, _) if membership.was_removed(request.member_id) => {
                    MembershipStatus::Removed
                }
                (None, _, _) => MembershipStatus::Unknown,
            };
            (cluster, status)
        })
    }

    /// Returns the replicated counters as of the last entry applied on this member.
    pub fn counters(&self) -> Counters {
        self.read(|state| state.counters().clone())
    }

    /// Returns whether the cluster is [on hold](State::is_on_hold).
    pub fn is_on_hold(&self) -> bool {
        self.read(State::is_on_hold)
    }

    /// Reads the state. No entries can be applied in the meantime, so `read_state` must be quick.
    pub fn read<T>(&self, read_state: impl FnOnce(&State) -> T) -> T {
        read_state(&self.inner.state.read().state)
    }

    /// Returns a watch channel for the current leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns a watch channel for the log index of the last membership change.
    pub fn membership(&self) -> watch::Receiver<Option<u64>> {
        self.inner.membership_index.clone()
    }

    /// Returns a watch channel that fires whenever new notifications may be pending.
    pub fn notifications_pending(&self) -> watch::Receiver<u64> {
        self.inner.state.notifications_pending()
    }

    /// Returns a watch channel that fires whenever the shared configuration or a secret changes.
    pub fn config_version(&self) -> watch::Receiver<u64> {
        self.inner.state.config_version()
    }

    /// Returns a watch channel that fires whenever certificates are revoked.
    pub fn revocations_version(&self) -> watch::Receiver<u64> {
        self.inner.state.revocations_version()
    }

    /// Returns the reason if this member is quarantined, meaning that its state has diverged from
    /// the majority's.
    pub fn quarantine_reason(&self) -> Option<&str> {
        self.inner.state.divergence.quarantine_reason()
    }

    /// Returns the current term if this member is the leader, has had recent quorum contact and is
    /// accepting proposals.
    pub fn ensure_leader(&self) -> Result<u64, ProposeError> {
        if self.quarantine_reason().is_some() {
            return Err(ProposeError::NotLeader { leader: None });
        }

        // If the openraft task panicked or was canceled, its stale metrics may still show a healthy
        // leader. Proposals would then fail immediately and be retried in a busy loop.
        let metrics = self.inner.raft.metrics();
        let is_task_gone = metrics.has_changed().is_err();
        if is_task_gone {
            return Err(ProposeError::Stopping);
        }

        let metrics = metrics.borrow().clone();
        if let Err(fatal) = &metrics.running_state {
            tracing::debug!(%fatal, "rejected a proposal: openraft has stopped");
            return Err(ProposeError::Stopping);
        }

        match Leadership::new(&metrics) {
            Leadership::Local { .. }
                if self.inner.transferring_leadership.load(Ordering::Relaxed)
                    || self.is_raft_stuck() =>
            {
                Err(ProposeError::NotLeader { leader: None })
            }
            // A cluster without an ID hasn't applied `InitCluster` yet. That command sets the log
            // format, so it must come first. Otherwise, different releases could apply the earlier
            // commands differently.
            Leadership::Local { .. } if self.read(|state| state.cluster_id().is_none()) => {
                Err(ProposeError::NotLeader { leader: None })
            }
            Leadership::Local { term } => match metrics.millis_since_quorum_ack {
                Some(last_contact_ms)
                    if u128::from(last_contact_ms) <= self.inner.lease.as_millis() =>
                {
                    Ok(term)
                }
                elapsed_ms => Err(ProposeError::NoQuorum {
                    last_contact_ms: elapsed_ms.unwrap_or_default(),
                }),
            },
            Leadership::Remote { member_id, member } => Err(ProposeError::NotLeader {
                leader: Some((member_id, member)),
            }),
            Leadership::Unknown => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Proposes a command as the leader. Returns its log index and reply once this member has
    /// applied it.
    pub async fn propose(&self, command: Command) -> Result<(u64, Reply), ProposeError> {
        self.ensure_leader()?;
        let local_member = &self.inner.peers.local_member;
        let encoded = local_member.encode_command(&command).map_err(|error| {
            error!(%error, %command, "failed to encode command; dropping proposal");
            ProposeError::Busy
        })?;

        let write = self.inner.raft.client_write(encoded);
        let result = match tokio::time::timeout(PROPOSE_TIMEOUT, write).await {
            Ok(Ok(response)) => Ok((response.log_id.index, response.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(ProposeError::NotLeader {
                    leader: forward.leader_id.zip(forward.leader_node),
                })
            }
            // Shouldn't happen: openraft returns this error only for membership changes.
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_)))) => {
                Err(ProposeError::Unknown)
            }
            // After a fatal error or timeout, the command may still have been committed.
            Ok(Err(RaftError::Fatal(_))) | Err(_) => Err(ProposeError::Unknown),
        };

        if result.is_err() {
            self.inner.proposals_failed.increment(1);
        }
        result
    }

    /// Forwards alert batches to the leader and waits for its reply. Returns early if a new leader
    /// is elected: a leader that loses power doesn't close its connections, so the request would
    /// otherwise hang until it times out.
    pub async fn forward_batches(
        &self,
        leader: (MemberId, Member),
        batches: Vec<Batch>,
    ) -> Result<AdmitResult, ProposeError> {
        let leader_id = leader.0;
        let mut metrics = self.inner.raft.server_metrics();
        let leader_changed = metrics.wait_for(|metrics| {
            metrics
                .current_leader
                .is_some_and(|current| current != leader_id)
        });
        tokio::select! {
            biased;
            result = self.inner.peers.forward_batches(leader, batches, PROPOSE_TIMEOUT) => result,
            _ = leader_changed => Err(ProposeError::Unknown),
        }
    }

    /// Forwards agent heartbeats to the leader.
    pub async fn forward_heartbeats(
        &self,
        leader: (MemberId, Member),
        heartbeats: &[HeartbeatReport],
    ) -> Result<(), ProposeError> {
        self.inner
            .peers
            .forward_heartbeats(leader, heartbeats, PROPOSE_TIMEOUT)
            .await
    }

    /// Submits a user action, forwarding it to the leader if necessary. Waits briefly for this
    /// member to apply the change too.
    ///
    /// The outer error means that the action wasn't committed or its outcome is unknown. The inner
    /// error means that the state machine rejected it.
    pub async fn apply_user_action(
        &self,
        author: Author,
        action: UserAction,
    ) -> Result<Result<(), UserActionError>, ProposeError> {
        let leader = match self.ensure_leader() {
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => leader,
            // No other member is known to be the leader, so try locally. If this member can't
            // accept proposals, the call fails with the reason.
            Ok(_) | Err(_) => {
                return self
                    .apply_user_action_as_leader(author, action)
                    .await
                    .map(|(_, result)| result);
            }
        };

        let (log_index, result) = self
            .inner
            .peers
            .forward_user_action(
                leader,
                &UserActionRequest { author, action },
                PROPOSE_TIMEOUT,
            )
            .await?;

        let wait = self.inner.raft.wait(Some(CATCH_UP_TIMEOUT));
        if let Err(error) = wait
            .applied_index_at_least(Some(log_index), "apply user action")
            .await
        {
            tracing::debug!(%error, "responding before this member has applied the change");
        }
        Ok(result)
    }

    /// Like [`Self::apply_user_action`], but only on the leader. Also returns the log index.
    pub(crate) async fn apply_user_action_as_leader(
        &self,
        author: Author,
        action: UserAction,
    ) -> Result<(u64, Result<(), UserActionError>), ProposeError> {
        let command = Command::UserAction {
            at: self.now(),
            author,
            action,
        };
        match self.propose(command).await? {
            (log_index, Reply::UserAction(result)) => Ok((log_index, result)),
            // The reply to a user action is always `Reply::UserAction`; any other reply belongs to
            // another entry.
            (
                _,
                Reply::Admitted(_) | Reply::Claimed(_) | Reply::Done | Reply::MembershipChanged(_),
            ) => Err(ProposeError::Unknown),
        }
    }

    /// Returns this member's health components. Their status is included in probe responses.
    pub fn components(&self) -> &Components {
        &self.inner.components
    }

    /// Updates the record of this member's scheduled backups, which is included in probe responses.
    pub fn set_backup_record(&self, record: Option<BackupRecord>) {
        *self.inner.backup_record.lock() = record;
    }

    /// Returns the record of this member's scheduled backups, or `None` if no schedule is
    /// configured.
    pub(crate) fn local_backup_record(&self) -> Option<BackupRecord> {
        self.inner.backup_record.lock().clone()
    }

    /// Returns the backup record of every reachable member that has a backup schedule.
    pub fn backup_records(&self) -> BTreeMap<MemberId, BackupRecord> {
        let peer_records = self
            .peer_statuses()
            .into_iter()
            .filter_map(|(member_id, status)| Some((member_id, status.response.ok()?.backups?)));
        peer_records
            .chain(
                self.local_backup_record()
                    .map(|record| (self.member_id(), record)),
            )
            .collect()
    }

    /// Waits for a fatal failure, after which this member must stop participating in the cluster
    /// and the process must exit.
    pub async fn failed(&self) -> Failure {
        let mut failure = self.inner.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(failure) => failure.clone().unwrap_or(Failure::stopped()),
            Err(_) => Failure::stopped(),
        }
    }

    /// Stops openraft, then flushes and closes the log.
    pub async fn stop(&self) {
        self.inner.stop.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            error!(%error, "failed to stop openraft");
        }
        if let Err(error) = self.inner.log.close().await {
            error!(%error, "failed to close log");
        }
        info!(member = self.inner.member_id, "stopped");
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Cluster")
            .field("member", &self.inner.member_id)
            .finish_non_exhaustive()
    }
}
