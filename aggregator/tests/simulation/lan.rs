//! A simulated network that delays and drops messages and can be partitioned.

#![expect(clippy::result_large_err, reason = "openraft defines these errors")]

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::RngExt as _;
use tiercel_raft::testing::openraft::OptionalSend;
use tiercel_raft::testing::openraft::error::{
    Fatal, RPCError, RemoteError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use tiercel_raft::testing::openraft::network::{
    Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory,
};
use tiercel_raft::testing::openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use tokio_util::sync::CancellationToken;

use super::hung_disks::Hang;
use super::invariant_checker::InvariantChecker;
use tiercel_aggregator::ingest::AlertSubmitter;
use tiercel_raft::testing::{Raft, RaftError, SharedState, Snapshot, Vote};
use tiercel_raft::{Cluster, DeliveryHandler, Member, MemberId, TypeConfig};

/// The delay before retrying a peer that refused the connection.
const DEAD_PEER_BACKOFF: Duration = Duration::from_millis(200);

/// One run of a member, from startup to power loss. Messages from earlier runs are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) member_id: MemberId,
    pub(super) number: u64,
}

/// The server listening at a member's address.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) run: Run,
    pub(super) raft: Raft,
    pub(super) cluster: Cluster,
    pub(super) state: SharedState,
    pub(super) hang: Hang,
    pub(super) checker: InvariantChecker,
    pub(super) submitter: AlertSubmitter,
    pub(super) history: Arc<tiercel_history::History>,
    pub(super) deliveries: Arc<dyn DeliveryHandler>,
    /// Held while a batch is forwarded to the leader.
    pub(super) forward_lock: Arc<tokio::sync::Mutex<()>>,
    /// Canceled when the member loses power.
    pub(super) power: CancellationToken,
}

/// The network that connects all members. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Lan(Arc<Mutex<LanState>>);

#[derive(Default)]
struct LanState {
    hosts: BTreeMap<MemberId, Host>,
    /// Directed links that drop all messages.
    cut_links: BTreeSet<(MemberId, MemberId)>,
    loss_percent: u32,
    delay_max_ms: u64,
}

/// No server is listening at the address.
#[derive(Debug, thiserror::Error)]
#[error("connection refused")]
pub(super) struct ConnectionRefused;

impl Lan {
    pub(super) fn attach(&self, host: Host) {
        self.state().hosts.insert(host.run.member_id, host);
    }

    pub(super) fn detach(&self, member_id: MemberId) -> Host {
        self.state().hosts.remove(&member_id).unwrap()
    }

    pub(super) fn host(&self, member_id: MemberId) -> Option<Host> {
        self.state().hosts.get(&member_id).cloned()
    }

    /// Returns the members that are powered on.
    pub(super) fn hosts(&self) -> Vec<Host> {
        self.state().hosts.values().cloned().collect()
    }

    /// Returns a member that considers itself the leader.
    pub(super) fn leader(&self) -> Option<Host> {
        self.state()
            .hosts
            .values()
            .find(|host| host.cluster.ensure_leader().is_ok())
            .cloned()
    }

    /// Cuts the given directed links and restores all others.
    pub(super) fn set_cut_links(&self, links: impl IntoIterator<Item = (MemberId, MemberId)>) {
        self.state().cut_links = links.into_iter().collect();
    }

    /// Sets the message loss rate and the maximum latency.
    pub(super) fn set_quality(&self, loss_percent: u32, delay_max_ms: u64) {
        let mut state = self.state();
        (state.loss_percent, state.delay_max_ms) = (loss_percent, delay_max_ms);
    }

    fn state(&self) -> MutexGuard<'_, LanState> {
        self.0.lock().unwrap()
    }

    /// Delays a message and returns whether it arrives.
    async fn transmit(&self, from: Run, to: MemberId) -> bool {
        let delay = {
            let state = self.state();
            let rng = &mut rand::rng();
            let is_current = state
                .hosts
                .get(&from.member_id)
                .is_none_or(|host| host.run == from);
            if !is_current
                || state.cut_links.contains(&(from.member_id, to))
                || rng.random_range(0..100) < state.loss_percent
            {
                return false;
            }
            Duration::from_micros(rng.random_range(200..=1_000 * state.delay_max_ms.max(2)))
        };
        tokio::time::sleep(delay).await;
        true
    }

    /// Runs a request on another member. The request keeps running after its caller times out, so
    /// requests can be reordered. The call never completes if the request or the response is lost,
    /// and it fails if `to` is powered off.
    pub(super) async fn request<T, F>(
        &self,
        from: Run,
        to: MemberId,
        work: impl FnOnce(Host) -> F + Send + 'static,
    ) -> Result<T, ConnectionRefused>
    where
        F: Future<Output = T> + Send,
        T: Send + 'static,
    {
        let lan = self.clone();

        // The task returns `None` if the request or the response is lost.
        let round_trip = tokio::spawn(async move {
            if !lan.transmit(from, to).await {
                return None;
            }
            let Some(host) = lan.host(to) else {
                return Some(Err(ConnectionRefused));
            };
            let run = host.run;
            let response = work(host).await;
            lan.transmit(run, from.member_id)
                .await
                .then_some(Ok(response))
        });
        match round_trip.await.unwrap() {
            Some(response) => response,
            None => std::future::pending().await,
        }
    }
}

/// One member's network interface for openraft.
#[derive(Clone)]
pub(super) struct NetworkFactory {
    pub(super) lan: Lan,
    pub(super) from: Run,
}

/// The connection to one peer.
pub(super) struct Connection {
    network: NetworkFactory,
    to: MemberId,
    member: Member,
}

type RpcError = RPCError<MemberId, Member, RaftError>;

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Connection;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> Connection {
        Connection {
            network: self.clone(),
            to,
            member: member.clone(),
        }
    }
}

impl Connection {
    async fn call<T, F>(
        &self,
        action: RPCTypes,
        option: RPCOption,
        work: impl FnOnce(Host) -> F + Send + 'static,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<T, RaftError>> + Send,
        T: Send + 'static,
    {
        let NetworkFactory { lan, from } = &self.network;
        match tokio::time::timeout(option.hard_ttl(), lan.request(*from, self.to, work)).await {
            Ok(Ok(response)) => response.map_err(|error| {
                RemoteError::new_with_node(self.to, self.member.clone(), error).into()
            }),
            Ok(Err(refused)) => Err(Unreachable::new(&refused).into()),
            Err(_) => Err(Timeout {
                action,
                id: from.member_id,
                target: self.to,
                timeout: option.hard_ttl(),
            }
            .into()),
        }
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<MemberId>, RpcError> {
        let sender = self.network.lan.host(self.network.from.member_id);
        let boundaries = sender.map_or_else(Vec::new, |host| host.state.term_boundaries());

        self.call(RPCTypes::AppendEntries, option, |host| async move {
            match host.cluster.append_entries(request, boundaries).await {
                Ok(response) => response,
                Err(error) => {
                    let violation = format!("member {} stopped: {error}", host.run.member_id);
                    host.checker.report_violation(violation);
                    Err(Fatal::Stopped.into())
                }
            }
        })
        .await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, RpcError> {
        self.call(RPCTypes::Vote, option, |host| async move {
            host.raft.vote(request).await
        })
        .await
    }

    /// Sends a snapshot to the peer in one simulated message and installs it there.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>> {
        let Snapshot {
            meta,
            snapshot: file,
        } = snapshot;
        let bytes = file
            .read_at(0, usize::try_from(file.len().unwrap()).unwrap())
            .unwrap();
        let receive = move |host: Host| async move {
            let snapshot = host
                .raft
                .begin_receiving_snapshot()
                .await
                .map_err(|error| error.into_fatal().unwrap())?;
            snapshot.append(&bytes).unwrap();
            host.raft
                .install_full_snapshot(vote, Snapshot { meta, snapshot })
                .await
        };
        let NetworkFactory { lan, from } = &self.network;
        let response =
            tokio::time::timeout(option.hard_ttl(), lan.request(*from, self.to, receive));
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            response = response => response,
        };

        // The outer `Result` comes from the timeout, the middle one from the connection, and the
        // inner one from the peer.
        match response {
            Ok(Ok(response)) => response.map_err(|error| {
                RemoteError::new_with_node(self.to, self.member.clone(), error).into()
            }),
            Ok(Err(refused)) => Err(StreamingError::Unreachable(Unreachable::new(&refused))),
            Err(elapsed) => Err(StreamingError::Unreachable(Unreachable::new(&elapsed))),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(DEAD_PEER_BACKOFF))
    }
}
