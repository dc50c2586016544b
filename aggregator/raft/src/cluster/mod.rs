//! The handle through which other modules submit proposals, read the state and watch the cluster.

pub(crate) mod config;
mod elections;
pub(crate) mod leadership;
pub(crate) mod read_index;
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
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use uuid::Uuid;

use crate::clock::{Clock, wall_clock};
use crate::cluster::config::ClusterConfig;
use crate::cluster::leadership::LeadershipWatcher;
use crate::cluster::status::{ClusterStatus, Leadership};
use crate::disk::DiskTrend;
use crate::failure::Failure;
use crate::log::LogStore;
use crate::protocol::peer_info::{
    BackupRecord, ExporterClaim, FsyncTimes, MembershipStatus, PeerInfo, PeerInfoRequest,
};
use crate::protocol::proposal::{Admitted, ProposeError};
use crate::protocol::types::{Member, NodeId, Raft, RaftMetrics};
use crate::state_machine::SharedState;
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, PeerStatuses};

/// Timeout of a proposal. Its result is unknown afterwards, because the entry may still be
/// committed.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time that the response to a user action waits until this node has applied the change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle of this node to the cluster. Clones share the same state.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) state: SharedState,
    clock: Mutex<Clock>,
    pub(crate) peers: Peers,
    pub(crate) credentials: Credentials,
    pub(crate) data: PathBuf,
    pub(crate) disk_trend: Arc<DiskTrend>,
    proposals_failed: Counter,
    connected_agents: AtomicU64,
    /// Members from `cluster.members`.
    pub(crate) founders: BTreeMap<NodeId, Member>,
    /// Whether this node may bootstrap a cluster.
    pub(crate) may_bootstrap: bool,
    pub(crate) peer_statuses: PeerStatuses,
    /// Whether this node has verified its membership with the other members. Until then it rejects
    /// Raft messages.
    pub(crate) is_known: watch::Receiver<bool>,
    leadership: watch::Receiver<Leadership>,
    membership: watch::Receiver<Option<u64>>,
    failure: watch::Receiver<Option<Failure>>,
    /// Maximum time since the last quorum contact. After that, the leader rejects proposals.
    pub(crate) quorum_contact_max: Duration,
    /// The interval between heartbeats, which is also the time limit of an append.
    pub(crate) heartbeat: Duration,
    /// The applied index while entries wait to be applied, and since when it has not changed.
    pub(crate) waiting_since: Mutex<Option<(Option<u64>, Instant)>>,
    /// For each other member, the highest log index that this process has seen it apply.
    pub(crate) applied_by_peers: Mutex<BTreeMap<NodeId, u64>>,
    /// When the last message from a leader arrived.
    leader_contact: Mutex<Option<Instant>>,
    /// State of the scheduled backups on this node; `None` without a schedule.
    pub(crate) backups: Mutex<Option<BackupRecord>>,
    components: Components,
    pub(crate) exporter: Mutex<Option<ExporterClaim>>,
    /// Held during a membership change, because only one may be in progress.
    pub(crate) changes: tokio::sync::Mutex<()>,
    /// Whether a leadership transfer is in progress, during which the leader rejects proposals.
    pub(crate) resigning: AtomicBool,
    pub(crate) stop: CancellationToken,
}

impl Cluster {
    /// Creates the handle for a running Raft instance and starts to watch it. Background tasks
    /// report failures through the returned sender.
    ///
    /// `is_known` becomes true once this node has verified its membership with the other members.
    pub fn new(
        config: &ClusterConfig,
        credentials: &Credentials,
        raft: Raft,
        log: LogStore,
        peers: Peers,
        is_known: watch::Receiver<bool>,
    ) -> (Self, Arc<watch::Sender<Option<Failure>>>) {
        let stop = CancellationToken::new();
        let (failure, failure_seen) = watch::channel(None);
        let failure = Arc::new(failure);
        let (membership, membership_seen) = watch::channel(None);
        let state = peers.local_node.state.clone();

        let watcher = LeadershipWatcher {
            raft: raft.clone(),
            state: state.clone(),
            failure: failure.clone(),
            leader_changes: counter!(
                description: "Leader changes seen by this member.",
                "tiercel_aggregator_raft_leader_changes_total",
            ),
            membership,
            stop: stop.clone(),
        };
        let leadership = watcher.start(log.clone(), config.snapshot);

        let inner = Inner {
            node: config.node,
            name: credentials.identity().name().to_owned(),
            raft,
            log,
            state,
            clock: Mutex::new(Clock::new(Instant::now())),
            peers,
            credentials: credentials.clone(),
            data: config.data.clone(),
            disk_trend: Arc::default(),
            proposals_failed: counter!(
                description: "Failed proposals of this leader.",
                "tiercel_aggregator_raft_proposals_failed_total",
            ),
            connected_agents: AtomicU64::new(0),
            founders: config.members.clone(),
            may_bootstrap: config.bootstrap,
            peer_statuses: PeerStatuses::default(),
            is_known,
            leadership,
            membership: membership_seen,
            failure: failure_seen,
            quorum_contact_max: config.lease(),
            heartbeat: config.heartbeat,
            waiting_since: Mutex::default(),
            applied_by_peers: Mutex::default(),
            leader_contact: Mutex::default(),
            backups: Mutex::default(),
            components: Components::default(),
            exporter: Mutex::default(),
            changes: tokio::sync::Mutex::new(()),
            resigning: AtomicBool::new(false),
            stop,
        };
        let cluster = Self {
            inner: Arc::new(inner),
        };
        (cluster, failure)
    }

    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// Returns the name in the certificate of this node.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Returns the current status of the cluster from the view of this node.
    pub fn status(&self) -> ClusterStatus {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let mut status = self.read(|state| ClusterStatus::new(&metrics, state));

        // openraft remembers a leader even without contact, and across a restart. After the longest
        // election timeout, another leader may have been elected, so the leader counts as unknown.
        let since_contact = if status.leader == Some(status.node) {
            status.last_quorum_contact_ms.map(Duration::from_millis)
        } else {
            self.since_leader_contact()
        };
        if since_contact.is_none_or(|elapsed| elapsed > 2 * self.inner.quorum_contact_max) {
            status.leader = None;
        }

        status
    }

    /// Returns the result of the last probe of each other member.
    pub fn peer_statuses(&self) -> BTreeMap<NodeId, PeerStatus> {
        self.inner.peer_statuses.lock().clone()
    }

    /// Returns the number of agents that are connected to this node. Ingest updates it, and other
    /// members request it.
    pub fn connected_agents(&self) -> &AtomicU64 {
        &self.inner.connected_agents
    }

    /// Describes this node, and states whether the requesting node is a member.
    pub(crate) fn peer_info(&self, request: &PeerInfoRequest) -> PeerInfo {
        let metrics = self.inner.raft.metrics().borrow().clone();
        let members = metrics.membership_config.membership();
        let (cluster, membership_status) = self.membership_of(request, members);
        let divergence = &self.inner.state.divergence;
        self.update_raft_components();

        PeerInfo {
            node: self.inner.node,
            name: self.inner.name.clone(),
            disk: self.inner.log.disk(),
            cluster,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: FORMAT,
            membership_status,
            has_members: members.nodes().next().is_some(),
            founders: self
                .inner
                .founders
                .iter()
                .map(|(id, member)| (*id, member.raft.clone()))
                .collect(),
            time: wall_clock(),
            certificate_ends_at: self.inner.credentials.not_after().into(),
            applied_index: metrics.last_applied.map(|id| id.index),
            last_log_index: metrics.last_log_index,
            requester_had_index: self.index_stored_by(request.node, &metrics),
            since_leader_contact: self.since_leader_contact(),
            fsync: FsyncTimes::from(&self.inner.log.writes()),
            disk_trend: self.inner.disk_trend.hours(),
            agents: Some(self.connected_agents().load(Ordering::Relaxed)),
            checksums: divergence.checksums(),
            quarantine: divergence.quarantine_reason().map(str::to_owned),
            backups: self.own_backups(),
            components: self.components().all(),
            missing_alerts: request
                .with_history
                .then(|| self.inner.state.sink.missing()),
            exporter: self.exporter_claim(),
        }
    }

    /// Returns the highest index of a committed entry that another member is known to have stored.
    fn index_stored_by(&self, node: NodeId, metrics: &RaftMetrics) -> Option<u64> {
        let applied = self.inner.applied_by_peers.lock();

        // Only a leader knows what it has replicated. Entries that are not committed yet may be
        // removed again.
        let replication = metrics.replication.as_ref();
        let replicated = replication.and_then(|members| *members.get(&node)?);
        let committed = replicated.min(metrics.last_applied).map(|id| id.index);
        applied.get(&node).copied().max(committed)
    }

    /// Returns the ID of this cluster, and whether the requesting node is one of its `members`.
    fn membership_of(
        &self,
        request: &PeerInfoRequest,
        members: &openraft::Membership<NodeId, Member>,
    ) -> (Option<Uuid>, MembershipStatus) {
        self.read(|state| {
            let cluster = state.cluster_id();
            // The state of a quarantined node may be wrong, so it must not exclude other nodes.
            // `Stranger` is a status that does not make the requester stop.
            if self.quarantine_reason().is_some() {
                return (cluster, MembershipStatus::Stranger);
            }

            let membership = state.membership();
            let status = match (members.get_node(&request.node), request.cluster, cluster) {
                // Our cluster was restored or recovered from the cluster of the requester.
                (_, Some(theirs), _) if membership.continues(theirs) => {
                    MembershipStatus::Superseded
                }
                (_, Some(theirs), Some(ours)) if theirs != ours => MembershipStatus::Foreign,
                (Some(member), _, _) if member.disk == request.disk => MembershipStatus::Member,
                (Some(_), _, _) => MembershipStatus::OtherDisk,
                (None, _, _) if membership.has_left(request.node) => MembershipStatus::Departed,
                (None, _, _) => MembershipStatus::Stranger,
            };
            (cluster, status)
        })
    }

    /// Returns the replicated counters as of the last entry applied on this node.
    pub fn counters(&self) -> Counters {
        self.read(|state| state.counters().clone())
    }

    /// Reads the state. No entries are applied meanwhile, so `read_state` must be short.
    pub fn read<T>(&self, read_state: impl FnOnce(&State) -> T) -> T {
        read_state(&self.inner.state.read().state)
    }

    /// Returns a channel with the current leader, updated on each change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns a channel with the log index of the last membership change, updated on each change.
    pub fn membership(&self) -> watch::Receiver<Option<u64>> {
        self.inner.membership.clone()
    }

    /// Returns a channel that changes whenever new notifications may be pending.
    pub fn notifications_pending(&self) -> watch::Receiver<u64> {
        self.inner.state.notifications_pending()
    }

    /// Returns a channel with the number of the current version of the shared configuration.
    pub fn config_version(&self) -> watch::Receiver<u64> {
        self.inner.state.config_version()
    }

    /// Returns a channel that changes whenever certificates are revoked.
    pub fn revocations_version(&self) -> watch::Receiver<u64> {
        self.inner.state.revocations_version()
    }

    /// Returns why this node is quarantined: its state differs from that of a majority of the
    /// voters. `None` if it is not quarantined.
    pub fn quarantine_reason(&self) -> Option<&str> {
        self.inner.state.divergence.quarantine_reason()
    }

    /// Returns the current term if this node is the leader, has recent contact with a quorum and
    /// accepts proposals.
    pub fn leads(&self) -> Result<u64, ProposeError> {
        if self.quarantine_reason().is_some() {
            return Err(ProposeError::NotLeader { leader: None });
        }

        // If the task of openraft has panicked or was cancelled, its last metrics may still show a
        // healthy leader. Each proposal would then fail at once, and be repeated without a pause.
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
            Leadership::Here { .. } if self.inner.resigning.load(Ordering::Relaxed) => {
                Err(ProposeError::NotLeader { leader: None })
            }
            // A cluster without an ID has not applied `InitCluster` yet. That command sets the
            // format of the log, so it must come first: a newer release would apply earlier
            // commands differently.
            Leadership::Here { .. } if self.read(|state| state.cluster_id().is_none()) => {
                Err(ProposeError::NotLeader { leader: None })
            }
            Leadership::Here { term } => match metrics.millis_since_quorum_ack {
                Some(last_contact_ms)
                    if u128::from(last_contact_ms) <= self.inner.quorum_contact_max.as_millis() =>
                {
                    Ok(term)
                }
                elapsed_ms => Err(ProposeError::NoQuorum {
                    last_contact_ms: elapsed_ms.unwrap_or_default(),
                }),
            },
            Leadership::Elsewhere { node, member } => Err(ProposeError::NotLeader {
                leader: Some((node, member)),
            }),
            Leadership::Nowhere => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Proposes a command as the leader. Returns its log index and reply after this node has
    /// applied it.
    pub async fn propose(&self, command: Command) -> Result<(u64, Reply), ProposeError> {
        self.leads()?;
        let local_node = &self.inner.peers.local_node;
        let encoded = local_node.encode_command(&command).map_err(|error| {
            error!(%error, %command, "failed to encode command, proposal dropped");
            ProposeError::Busy
        })?;

        let write = self.inner.raft.client_write(encoded);
        let written = match tokio::time::timeout(PROPOSE_TIMEOUT, write).await {
            Ok(Ok(response)) => Ok((response.log_id.index, response.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(ProposeError::NotLeader {
                    leader: forward.leader_id.zip(forward.leader_node),
                })
            }
            // openraft returns this error only for membership changes, and a command is not a
            // membership change.
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_)))) => {
                Err(ProposeError::Unknown)
            }
            // After a fatal error or the timeout, the command may still have been committed.
            Ok(Err(RaftError::Fatal(_))) | Err(_) => Err(ProposeError::Unknown),
        };

        if written.is_err() {
            self.inner.proposals_failed.increment(1);
        }
        written
    }

    /// Forwards batches of alerts to the leader and waits for its reply. The wait ends early if
    /// another leader is elected: an old leader that has lost power does not close its connections,
    /// so the request would otherwise hang until its timeout.
    pub async fn forward_batches(
        &self,
        leader: (NodeId, Member),
        batches: Vec<Batch>,
    ) -> Result<Admitted, ProposeError> {
        let node = leader.0;
        let mut metrics = self.inner.raft.server_metrics();
        let replaced = metrics.wait_for(|metrics| {
            metrics
                .current_leader
                .is_some_and(|current| current != node)
        });
        tokio::select! {
            biased;
            result = self.inner.peers.forward_batches(leader, batches, PROPOSE_TIMEOUT) => result,
            _ = replaced => Err(ProposeError::Unknown),
        }
    }

    /// Forwards agent heartbeats to the leader.
    pub async fn forward_heartbeats(
        &self,
        leader: (NodeId, Member),
        heartbeats: &[HeartbeatReport],
    ) -> Result<(), ProposeError> {
        self.inner
            .peers
            .forward_heartbeats(leader, heartbeats, PROPOSE_TIMEOUT)
            .await
    }

    /// Submits a user action, through the leader if that is another node. Waits for a short time
    /// until this node has applied the change too.
    ///
    /// The outer error means that the action could not be committed, or that this is unknown. The
    /// inner error means that the state has rejected it.
    pub async fn apply_user_action(
        &self,
        author: Author,
        action: UserAction,
    ) -> Result<Result<(), UserActionError>, ProposeError> {
        let leader = match self.leads() {
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => leader,
            // No other leader is known. If this node cannot lead either, the call says why.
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
            .user_action(leader, &(author, action), PROPOSE_TIMEOUT)
            .await?;

        // The text "order" only names this wait in the messages of openraft.
        let waiting = self.inner.raft.wait(Some(CATCH_UP_TIMEOUT));
        if let Err(error) = waiting
            .applied_index_at_least(Some(log_index), "order")
            .await
        {
            tracing::debug!(%error, "responded before this node applied the change");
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

    /// Returns the components of this node. Other members receive their states when they probe this
    /// node.
    pub fn components(&self) -> &Components {
        &self.inner.components
    }

    /// Updates the state of the scheduled backups on this node. Other members receive it when they
    /// probe this node.
    pub fn note_backups(&self, record: BackupRecord) {
        *self.inner.backups.lock() = Some(record);
    }

    /// Returns the state of the scheduled backups on this node; `None` without a schedule.
    pub(crate) fn own_backups(&self) -> Option<BackupRecord> {
        self.inner.backups.lock().clone()
    }

    /// Returns the state of the scheduled backups on all reachable nodes that have a schedule.
    pub fn backup_records(&self) -> BTreeMap<NodeId, BackupRecord> {
        let of_peers = self
            .peer_statuses()
            .into_iter()
            .filter_map(|(node, status)| Some((node, status.response.ok()?.backups?)));
        of_peers
            .chain(self.own_backups().map(|record| (self.node(), record)))
            .collect()
    }

    /// Waits for a failure after which this node must not take part in the cluster. The process
    /// must then exit.
    pub async fn failed(&self) -> Failure {
        let mut failure = self.inner.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(failure) => failure.clone().unwrap_or(Failure::stopped()),
            Err(_) => Failure::stopped(),
        }
    }

    /// Stops openraft, then writes pending changes and closes the log.
    pub async fn stop(&self) {
        self.inner.stop.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            error!(%error, "failed to stop openraft");
        }
        if let Err(error) = self.inner.log.close().await {
            error!(%error, "failed to close log");
        }
        info!(node = self.inner.node, "stopped");
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Cluster")
            .field("node", &self.inner.node)
            .finish_non_exhaustive()
    }
}
