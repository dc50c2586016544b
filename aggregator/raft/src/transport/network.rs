//! Sends openraft messages and snapshots to peers.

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
use crate::protocol::types::{Member, MemberId, RaftError, Snapshot, TypeConfig, Vote};
use crate::protocol::wire::{AppendRequest, SNAPSHOT_CHUNK_BYTES, SnapshotHeader, decode};
use crate::transport::append_limit::AppendLimit;
use crate::transport::peers::{Peers, Traffic};

/// Delay before retrying an unreachable peer. A restarted peer waits up to this long for its first
/// entry.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(200);

/// Number of snapshot chunks to read ahead.
const SNAPSHOT_CHUNKS_AHEAD: usize = 4;

type RpcError<E = openraft::error::Infallible> = RPCError<MemberId, Member, RaftError<E>>;

/// Creates connections to peers.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> Connection {
        Connection {
            target,
            member: member.clone(),
            peers: self.peers.clone(),
            append_limit: AppendLimit::new(),
            is_reachable: true,
            traffic: Traffic::Other,
        }
    }
}

/// One openraft task's connection to a peer.
#[derive(Debug)]
pub(crate) struct Connection {
    target: MemberId,
    member: Member,
    peers: Peers,
    is_reachable: bool,
    /// Selects one of the gRPC connections that [`Peers`] keeps to the peer. Once this task has
    /// sent entries, its heartbeats use the same connection as the entries.
    traffic: Traffic,
    append_limit: AppendLimit,
}

/// The gRPC method to call. Both methods have the same signature.
#[derive(Debug, Clone, Copy)]
enum Method {
    AppendEntries,
    Vote,
}

impl Connection {
    /// Sends a Raft message and decodes the response, subject to the timeout in `option`.
    async fn call<T: DeserializeOwned>(
        &mut self,
        method: Method,
        message: &impl Serialize,
        option: RPCOption,
    ) -> Result<T, RpcError> {
        let body = self
            .peers
            .local_member
            .seal(self.target, &self.member, message)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;

        let response = tokio::time::timeout(option.hard_ttl(), self.send(method, body)).await;
        match response {
            Ok(Ok(body)) => {
                // Any response proves that the peer is reachable, even a Raft error.
                self.log_reachability(None);
                let result: Result<T, RaftError> =
                    decode(&body).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
                result.map_err(|error| {
                    RemoteError::new_with_node(self.target, self.member.clone(), error).into()
                })
            }
            Ok(Err(error)) => Err(self.record_failed_call(error)),
            Err(_) => Err(RPCError::Timeout(openraft::error::Timeout {
                action: match method {
                    Method::AppendEntries => RPCTypes::AppendEntries,
                    Method::Vote => RPCTypes::Vote,
                },
                id: self.peers.local_member.member_id,
                target: self.target,
                timeout: option.hard_ttl(),
            })),
        }
    }

    async fn send(&self, method: Method, body: Bytes) -> Result<Bytes, WireError> {
        // Treat an invalid address as an unreachable peer instead of a fatal error.
        let client = self.peers.shared_client(&self.member.raft, self.traffic);
        let mut client =
            client.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        let request = v1::RaftRequest { body };
        let response = match method {
            Method::AppendEntries => client.append_entries(request).await,
            Method::Vote => client.vote(request).await,
        };
        response
            .map(|response| response.into_inner().body)
            .map_err(|status| WireError::from(&status))
    }

    /// Records a failed call. The returned error makes openraft back off before retrying.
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
    ) -> Result<AppendEntriesResponse<MemberId>, RpcError> {
        self.append_limit
            .begin(request.entries.len() as u64)
            .map_err(|entries| {
                RPCError::PayloadTooLarge(PayloadTooLarge::new_entries_hint(entries))
            })?;
        if !request.entries.is_empty() {
            self.traffic = Traffic::Entries;
        }

        let message = AppendRequest {
            append: request,
            term_boundaries: self.peers.local_member.state.term_boundaries(),
        };
        let result = self.call(Method::AppendEntries, &message, option).await;
        match &result {
            Ok(_) => self.append_limit.record_success(),
            // Nothing is recorded here: the next `AppendLimit::begin` sees the unfinished append
            // and counts a timeout.
            Err(RPCError::Timeout(_)) => {}
            Err(_) => self.append_limit.record_failure(),
        }
        result
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, RpcError> {
        self.call(Method::Vote, &request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>> {
        let transfer = self.send_snapshot(vote, snapshot);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            result = tokio::time::timeout(option.hard_ttl(), transfer) => match result {
                Ok(result) => result,
                Err(_) => {
                    let error = WireError::new(ErrorCode::Timeout, "snapshot transfer timed out");
                    Err(unreachable(error))
                }
            },
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_BACKOFF))
    }
}

impl Connection {
    /// Streams a snapshot to the peer, and returns its response.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<TypeConfig, Fatal<MemberId>>> {
        let Snapshot {
            meta,
            snapshot: file,
        } = snapshot;
        info!(peer = self.target, snapshot = %meta.snapshot_id, "sending snapshot");

        let header = SnapshotHeader {
            vote,
            meta: meta.clone(),
            term_boundaries: self.peers.local_member.state.term_boundaries(),
        };
        let header = self
            .peers
            .local_member
            .seal(self.target, &self.member, &header)
            .map_err(unreachable)?;

        // Snapshots use a separate connection, so that they do not delay heartbeats.
        let mut client = self.peers.dedicated_client(&self.member).map_err(|error| {
            unreachable(WireError::new(ErrorCode::Unavailable, error.to_string()))
        })?;

        // A blocking task reads the file, while the request streams its chunks to the peer.
        let (sender, chunks) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
        let reader = tokio::task::spawn_blocking(move || read_chunks(&file, header, &sender));
        let response = client.install_snapshot(ReceiverStream::new(chunks)).await;
        if let Ok(Err(error)) = reader.await {
            return Err(StreamingError::StorageError(
                StorageIOError::read_snapshot(Some(meta.signature()), &error).into(),
            ));
        }

        let body = response
            .map_err(|status| unreachable(WireError::from(&status)))?
            .into_inner()
            .body;
        let result: Result<SnapshotResponse<MemberId>, Fatal<MemberId>> =
            decode(&body).map_err(unreachable)?;
        result.map_err(|error| {
            RemoteError::new_with_node(self.target, self.member.clone(), error).into()
        })
    }
}

/// Reads a snapshot into `chunks`, with the header in the first chunk. A closed stream isn't an
/// error here, because the peer's response carries the cause.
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

fn unreachable(error: WireError) -> StreamingError<TypeConfig, Fatal<MemberId>> {
    StreamingError::Unreachable(Unreachable::new(&error))
}
