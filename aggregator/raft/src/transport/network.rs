//! Sends the messages and snapshots of openraft to peers.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, PayloadTooLarge, RPCError, RemoteError, ReplicationClosed, StreamingError,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, StorageIOError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, info, warn};

use crate::protocol::snapshot_file::SnapshotFile;
use crate::protocol::types::{Member, NodeId, RaftError, Snapshot, TypeConfig, Vote};
use crate::protocol::wire::{SNAPSHOT_CHUNK_BYTES, SnapshotHeader, decode};
use crate::transport::append_limit::AppendLimit;
use crate::transport::peers::{Peers, Traffic};

/// Pause before an unreachable peer is contacted again. A restarted peer waits up to this long for
/// its first entry.
const DEAD_PEER_PAUSE: Duration = Duration::from_millis(200);

/// Number of snapshot chunks that are read ahead of the network.
const SNAPSHOT_CHUNKS_AHEAD: usize = 4;

type RpcError<E = openraft::error::Infallible> = RPCError<NodeId, Member, RaftError<E>>;

/// Creates connections to peers.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Connection {
        Connection {
            target,
            member: member.clone(),
            peers: self.peers.clone(),
            append_limit: AppendLimit::new(),
            confirmed_index: None,
            is_reachable: true,
            traffic: Traffic::Other,
        }
    }
}

/// The requests of one task of openraft to one peer.
#[derive(Debug)]
pub(crate) struct Connection {
    target: NodeId,
    member: Member,
    peers: Peers,
    is_reachable: bool,
    /// Which of the shared connections to the peer is used. Once this task has sent entries, its
    /// heartbeats use the connection for entries too.
    traffic: Traffic,
    append_limit: AppendLimit,
    /// The index up to which the peer has confirmed that it has our entries.
    confirmed_index: Option<u64>,
}

/// Method of the gRPC service. Both methods have the same signature.
#[derive(Debug, Clone, Copy)]
enum Call {
    AppendEntries,
    Vote,
}

impl Connection {
    /// Sends a Raft message to the peer and decodes its response, within the time limit of
    /// `option`.
    async fn call<T: DeserializeOwned>(
        &mut self,
        call: Call,
        message: &impl Serialize,
        option: RPCOption,
    ) -> Result<T, RpcError> {
        // `seal` encodes the message with the cluster, node and disk that it is meant for.
        let body = self
            .peers
            .local_node
            .seal(self.target, &self.member, message)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;

        let answer = tokio::time::timeout(option.hard_ttl(), self.send(call, body)).await;
        match answer {
            Ok(Ok(body)) => {
                // Any response shows that the peer is reachable (`None` is "no error"), even if it
                // contains an error of its Raft instance.
                self.log_reachability(None);
                let result: Result<T, RaftError> =
                    decode(&body).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
                result.map_err(|error| {
                    RemoteError::new_with_node(self.target, self.member.clone(), error).into()
                })
            }
            Ok(Err(error)) => Err(self.record_failed_call(error)),
            Err(_) => Err(RPCError::Timeout(openraft::error::Timeout {
                action: match call {
                    Call::AppendEntries => RPCTypes::AppendEntries,
                    Call::Vote => RPCTypes::Vote,
                },
                id: self.peers.local_node.node,
                target: self.target,
                timeout: option.hard_ttl(),
            })),
        }
    }

    async fn send(&self, call: Call, body: Bytes) -> Result<Bytes, WireError> {
        // With an invalid address, the peer counts as unreachable and this node continues.
        let client = self.peers.shared_client(&self.member.raft, self.traffic);
        let mut client =
            client.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        let request = v1::RaftRequest { body };
        let response = match call {
            Call::AppendEntries => client.append_entries(request).await,
            Call::Vote => client.vote(request).await,
        };
        response
            .map(|response| response.into_inner().body)
            .map_err(|status| WireError::from(&status))
    }

    /// Records a failed call. The returned error makes openraft pause before it contacts the peer
    /// again.
    fn record_failed_call(&mut self, error: WireError) -> RpcError {
        self.log_reachability(Some(&error));
        RPCError::Unreachable(Unreachable::new(&error))
    }

    /// Logs when a peer becomes unreachable or reachable. Repeated failures are logged at debug
    /// level only.
    fn log_reachability(&mut self, error: Option<&WireError>) {
        let peer = self.target;
        let address = &self.member.raft;
        let was_reachable = std::mem::replace(&mut self.is_reachable, error.is_none());
        match (was_reachable, error) {
            (false, Some(error)) => debug!(%error, peer, address, "peer is still unreachable"),
            (true, Some(error)) => warn!(%error, peer, address, "peer unreachable"),
            (false, None) => info!(peer, address, "peer reachable again"),
            (true, None) => {}
        }
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        self.append_limit
            .begin(request.entries.len() as u64)
            .map_err(|entries| {
                RPCError::PayloadTooLarge(PayloadTooLarge::new_entries_hint(entries))
            })?;
        if !request.entries.is_empty() {
            self.traffic = Traffic::Entries;
        }

        let result = self.call(Call::AppendEntries, &request, option).await;
        match &result {
            Ok(_) => self.append_limit.succeed(),
            // Nothing is recorded here: the next `AppendLimit::begin` sees the unfinished append
            // and counts a timeout.
            Err(RPCError::Timeout(_)) => {}
            Err(_) => self.append_limit.fail(),
        }

        let previous_index = request.prev_log_id.map(|id| id.index);
        match result? {
            AppendEntriesResponse::Success => {
                let last_index = request.entries.last().map(|entry| entry.log_id.index);
                self.confirmed_index = self.confirmed_index.max(last_index.or(previous_index));
                Ok(AppendEntriesResponse::Success)
            }
            // The machine of the peer was reverted to a snapshot with its memory, which openraft
            // cannot handle. The peer finds that out with its next probe, and stops.
            AppendEntriesResponse::Conflict if previous_index <= self.confirmed_index => {
                let message = "it has lost entries that it had stored";
                Err(self.record_failed_call(WireError::new(ErrorCode::Unavailable, message)))
            }
            response @ (AppendEntriesResponse::Conflict
            | AppendEntriesResponse::PartialSuccess(_)
            | AppendEntriesResponse::HigherVote(_)) => Ok(response),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RpcError> {
        self.call(Call::Vote, &request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let transfer = self.transfer(vote, snapshot);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            result = tokio::time::timeout(option.hard_ttl(), transfer) => match result {
                Ok(result) => result,
                Err(_) => {
                    let error = WireError::new(ErrorCode::Timeout, "snapshot took too long");
                    Err(unreachable(error))
                }
            },
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(DEAD_PEER_PAUSE))
    }
}

impl Connection {
    /// Streams a snapshot to the peer, and returns its response.
    async fn transfer(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let Snapshot {
            meta,
            snapshot: file,
        } = snapshot;
        info!(peer = self.target, snapshot = %meta.snapshot_id, "sending snapshot");

        // `seal` encodes the header with the cluster, node and disk that it is meant for.
        // `unreachable` makes openraft treat an error as an unreachable peer.
        let header = SnapshotHeader {
            vote,
            meta: meta.clone(),
        };
        let header = self
            .peers
            .local_node
            .seal(self.target, &self.member, &header)
            .map_err(unreachable)?;

        // Snapshots use a separate connection, so that they do not delay heartbeats.
        let mut client = self.peers.client(&self.member).map_err(|error| {
            unreachable(WireError::new(ErrorCode::Unavailable, error.to_string()))
        })?;

        // A blocking task reads the file, while the request streams its chunks to the peer.
        let (sender, chunks) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
        let reading = tokio::task::spawn_blocking(move || read_chunks(&file, header, &sender));
        let response = client.install_snapshot(ReceiverStream::new(chunks)).await;
        if let Ok(Err(error)) = reading.await {
            return Err(StreamingError::StorageError(
                StorageIOError::read_snapshot(Some(meta.signature()), &error).into(),
            ));
        }

        let body = response
            .map_err(|status| unreachable(WireError::from(&status)))?
            .into_inner()
            .body;
        let result: Result<SnapshotResponse<NodeId>, Fatal<NodeId>> =
            decode(&body).map_err(unreachable)?;
        result.map_err(|error| {
            RemoteError::new_with_node(self.target, self.member.clone(), error).into()
        })
    }
}

/// Reads a snapshot into the stream of chunks. Only the first chunk has the header. If the stream
/// is closed, it stops without an error, because the response of the peer contains the cause.
fn read_chunks(
    file: &SnapshotFile,
    header: Bytes,
    chunks: &mpsc::Sender<v1::SnapshotChunk>,
) -> std::io::Result<()> {
    let length = file.len()?;
    let mut header = header;
    let mut offset = 0;
    while offset < length {
        let data = Bytes::from(file.read_at(offset, SNAPSHOT_CHUNK_BYTES)?);
        if data.is_empty() {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof));
        }
        offset += data.len() as u64;
        let chunk = v1::SnapshotChunk {
            header: std::mem::take(&mut header),
            data,
        };
        if chunks.blocking_send(chunk).is_err() {
            break;
        }
    }
    Ok(())
}

fn unreachable(error: WireError) -> StreamingError<TypeConfig, Fatal<NodeId>> {
    StreamingError::Unreachable(Unreachable::new(&error))
}
