//! The simulated network: it delays and loses messages, and can be partitioned.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::Rng as _;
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

use tiercel_aggregator::ingest::AlertSubmitter;
use tiercel_raft::testing::{Raft, RaftError, Snapshot, Vote};
use tiercel_raft::{Cluster, Member, NodeId, TypeConfig};

/// Pause before the next attempt to reach a peer that refused the connection.
const DEAD_PEER_PAUSE: Duration = Duration::from_millis(200);

/// One run of a node. Messages from earlier runs are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) node: NodeId,
    pub(super) number: u64,
}

/// The server at the address of a node.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) run: Run,
    pub(super) raft: Raft,
    pub(super) cluster: Cluster,
    pub(super) submitter: AlertSubmitter,
    pub(super) history: Arc<tiercel_history::History>,
    /// Held while a batch is forwarded to the leader.
    pub(super) handing_over: Arc<tokio::sync::Mutex<()>>,
    /// Cancelled when the node loses power.
    pub(super) power: CancellationToken,
}

/// The network between all nodes. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Lan(Arc<Mutex<Wires>>);

#[derive(Default)]
struct Wires {
    hosts: BTreeMap<NodeId, Host>,
    /// Directions in which all messages are lost.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Percentage of lost messages.
    lost_percent: u32,
    delay_max_ms: u64,
}

/// Error: no server listens at the address.
#[derive(Debug, thiserror::Error)]
#[error("connection refused")]
pub(super) struct Refused;

impl Lan {
    pub(super) fn attach(&self, host: Host) {
        self.wires().hosts.insert(host.run.node, host);
    }

    pub(super) fn detach(&self, node: NodeId) -> Host {
        self.wires().hosts.remove(&node).unwrap()
    }

    pub(super) fn host(&self, node: NodeId) -> Option<Host> {
        self.wires().hosts.get(&node).cloned()
    }

    /// Returns the nodes that have power.
    pub(super) fn hosts(&self) -> Vec<Host> {
        self.wires().hosts.values().cloned().collect()
    }

    /// Returns a node that regards itself as the leader.
    pub(super) fn leader(&self) -> Option<Host> {
        self.wires()
            .hosts
            .values()
            .find(|host| host.cluster.leads().is_ok())
            .cloned()
    }

    /// Cuts exactly these directions, and restores all others.
    pub(super) fn cut(&self, ways: impl IntoIterator<Item = (NodeId, NodeId)>) {
        self.wires().cut = ways.into_iter().collect();
    }

    /// Sets the percentage of lost messages and the longest delay of the others.
    pub(super) fn set_quality(&self, lost_percent: u32, delay_max_ms: u64) {
        let mut wires = self.wires();
        (wires.lost_percent, wires.delay_max_ms) = (lost_percent, delay_max_ms);
    }

    fn wires(&self) -> MutexGuard<'_, Wires> {
        self.0.lock().unwrap()
    }

    /// Delays a message; returns whether it arrives.
    async fn transmit(&self, from: Run, to: NodeId) -> bool {
        let delay = {
            let wires = self.wires();
            let random = &mut rand::rng();
            let is_current = wires
                .hosts
                .get(&from.node)
                .is_none_or(|host| host.run == from);
            if !is_current
                || wires.cut.contains(&(from.node, to))
                || random.random_range(0..100) < wires.lost_percent
            {
                return false;
            }
            Duration::from_micros(random.random_range(200..=1_000 * wires.delay_max_ms.max(2)))
        };
        tokio::time::sleep(delay).await;
        true
    }

    /// Runs a request on another node. The request keeps running after its caller has timed out, so
    /// requests can overtake each other. If a message is lost, the response never arrives. `from`
    /// is the calling node in its current run, that is, since its last start. `Refused` means that
    /// the node `to` is off.
    pub(super) async fn ask<T, F>(
        &self,
        from: Run,
        to: NodeId,
        work: impl FnOnce(Host) -> F + Send + 'static,
    ) -> Result<T, Refused>
    where
        F: Future<Output = T> + Send,
        T: Send + 'static,
    {
        let lan = self.clone();

        // The task returns `None` if the request or the response is lost.
        let journey = tokio::spawn(async move {
            // `transmit` waits for the delay of the network, and returns whether the message
            // arrives.
            if !lan.transmit(from, to).await {
                return None;
            }
            let Some(host) = lan.host(to) else {
                return Some(Err(Refused));
            };
            let run = host.run;
            let answer = work(host).await;
            lan.transmit(run, from.node).await.then_some(Ok(answer))
        });
        match journey.await.unwrap() {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }
}

/// The network access of one node, for openraft.
#[derive(Clone)]
pub(super) struct Wire {
    pub(super) lan: Lan,
    pub(super) from: Run,
}

/// The connection to one peer.
pub(super) struct Connection {
    wire: Wire,
    to: NodeId,
    member: Member,
}

type RpcError = RPCError<NodeId, Member, RaftError>;

impl RaftNetworkFactory<TypeConfig> for Wire {
    type Network = Connection;

    async fn new_client(&mut self, to: NodeId, member: &Member) -> Connection {
        Connection {
            wire: self.clone(),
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
        let Wire { lan, from } = &self.wire;
        match tokio::time::timeout(option.hard_ttl(), lan.ask(*from, self.to, work)).await {
            Ok(Ok(answer)) => answer.map_err(|error| {
                RemoteError::new_with_node(self.to, self.member.clone(), error).into()
            }),
            Ok(Err(refused)) => Err(Unreachable::new(&refused).into()),
            Err(_) => Err(Timeout {
                action,
                id: from.node,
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
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        self.call(RPCTypes::AppendEntries, option, |host| async move {
            host.raft.append_entries(request).await
        })
        .await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RpcError> {
        self.call(RPCTypes::Vote, option, |host| async move {
            host.raft.vote(request).await
        })
        .await
    }

    /// Sends a snapshot to the other node in one simulated message, and installs it there.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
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
        let Wire { lan, from } = &self.wire;
        let answer = tokio::time::timeout(option.hard_ttl(), lan.ask(*from, self.to, receive));
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            answer = answer => answer,
        };

        // From the outside in, the results are those of the timeout, the connection and the other
        // node.
        match answer {
            Ok(Ok(answer)) => answer.map_err(|error| {
                RemoteError::new_with_node(self.to, self.member.clone(), error).into()
            }),
            Ok(Err(refused)) => Err(StreamingError::Unreachable(Unreachable::new(&refused))),
            Err(elapsed) => Err(StreamingError::Unreachable(Unreachable::new(&elapsed))),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(DEAD_PEER_PAUSE))
    }
}
