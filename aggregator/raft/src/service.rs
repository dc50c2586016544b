//! gRPC service for the other members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::v1;
use tiercel_proto::v1::raft_server::RaftServer;
use tiercel_state::codec::Stored;
use tiercel_state::{Author, AuthorKind};
use tiercel_tls::{Credentials, Peer, Role, ServerTls};
use tokio::net::TcpListener;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use tracing::{error, info};

use crate::cluster::Cluster;
use crate::protocol::join_token::JoinRequest;
use crate::protocol::operation::{OperateRequest, Operation};
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::proposal::ProposalForwarding;
use crate::protocol::types::{NodeId, Raft, Snapshot, TypeConfig};
use crate::protocol::wire::{MESSAGE_BYTES_MAX, SnapshotHeader, decode, encode};

/// Interval of HTTP/2 pings, which detect peers that disappeared without closing the connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Responds to [`Cluster::read_history`]. It may block.
pub type ReadHistory = Arc<dyn Fn(&[u8]) -> Result<Bytes, String> + Send + Sync>;

impl Cluster {
    /// Sends a request to the history of another member. Fails at once if the member has not responded to the last probe.
    pub async fn read_history(&self, node: NodeId, request: Bytes) -> Result<Bytes, String> {
        let member = self
            .status()
            .members
            .into_iter()
            .find(|it| it.node == node)
            .ok_or("it is no member")?
            .member;
        self.peer_statuses()
            .remove(&node)
            .ok_or("it was not probed yet")?
            .response
            .map_err(|it| it.to_string())?;
        self.inner
            .peers
            .read_history(node, &member, request)
            .await
            .map_err(|error| error.to_string())?
    }

    /// Serves peers on this listener until the node stops. Returns at once, because the server runs in its own task.
    pub fn serve_peers(
        &self,
        listener: TcpListener,
        credentials: &Credentials,
        forwarding: Arc<dyn ProposalForwarding>,
        history: ReadHistory,
    ) {
        let incoming = ServerTls::new(credentials, &[Role::Aggregator]).incoming(listener);
        let service = RaftServer::new(Service {
            cluster: self.clone(),
            forwarding,
            history,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let cluster = self.clone();
        let service = InterceptedService::new(service, move |request: Request<()>| {
            let Peer {
                identity,
                not_before,
                ..
            } = tiercel_tls::peer(&request)?;
            let is_revoked =
                cluster.read(|state| state.revocations().contains(identity, *not_before));
            if is_revoked {
                Err(WireError::new(ErrorCode::Forbidden, "this certificate is revoked").into())
            } else {
                Ok(request)
            }
        });
        let stop = self.inner.stop.clone();
        let server = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .add_service(service)
            .serve_with_incoming_shutdown(incoming, stop.cancelled_owned());
        tokio::spawn(async move {
            if let Err(error) = server.await {
                error!(error = %tiercel_proto::error::Chain(&error), "failed to serve peers");
            }
        });
    }
}

/// Handles the requests of peers. The listener accepts only certificates with the role aggregator.
struct Service {
    cluster: Cluster,
    forwarding: Arc<dyn ProposalForwarding>,
    history: ReadHistory,
}

impl Service {
    fn raft(&self) -> &Raft {
        &self.cluster.inner.raft
    }

    fn open<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, WireError> {
        self.cluster.inner.peers.local_node.open(body)
    }

    fn open_stored<T: Stored>(&self, body: &[u8]) -> Result<T, WireError> {
        self.cluster.inner.peers.local_node.open_stored(body)
    }

    /// Decodes a message of openraft. Rejects it until this node has verified its membership with the peers that
    /// respond.
    fn consensus<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, WireError> {
        if !*self.cluster.inner.is_known.borrow() {
            return Err(WireError::new(
                ErrorCode::Unavailable,
                "node is starting and has not verified its membership yet",
            ));
        }
        self.open(body)
    }
}

#[tonic::async_trait]
impl v1::raft_server::Raft for Service {
    async fn append_entries(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let message: AppendEntriesRequest<TypeConfig> =
            self.consensus(&request.into_inner().body)?;
        self.cluster.record_leader_contact(&message.vote);
        answer(&self.raft().append_entries(message).await)
    }

    async fn vote(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let message = self.consensus(&request.into_inner().body)?;
        answer(&self.raft().vote(message).await)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("snapshot is empty"))?;
        let SnapshotHeader { vote, meta } = self.consensus(&first.header)?;
        info!(snapshot = %meta.snapshot_id, "receiving snapshot");
        let receiving = self.raft().begin_receiving_snapshot().await;
        let file =
            receiving.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        let mut next = Some(first.data);
        while let Some(data) = next {
            let file = (*file).clone();
            let written = tokio::task::spawn_blocking(move || file.append(&data)).await;
            written
                .map_err(std::io::Error::other)
                .and_then(std::convert::identity)
                .map_err(|error| {
                    WireError::new(
                        ErrorCode::Unavailable,
                        format!("failed to write snapshot: {error}"),
                    )
                })?;
            next = chunks.message().await?.map(|chunk| chunk.data);
        }
        answer(
            &self
                .raft()
                .install_full_snapshot(
                    vote,
                    Snapshot {
                        meta,
                        snapshot: file,
                    },
                )
                .await,
        )
    }

    async fn propose(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let batches = self.open_stored(&request.into_inner().body)?;
        answer(&self.forwarding.admit(batches).await)
    }

    async fn peer_info(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let request = PeerInfoRequest::decode(&request.into_inner().body)?;
        let body = self.cluster.peer_info(&request).encode();
        Ok(Response::new(v1::RaftResponse { body }))
    }

    async fn join(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let name = tiercel_tls::peer(&request)?.identity.name().to_owned();
        let JoinRequest { node, token, disk } = decode(&request.into_inner().body)?;
        let welcome = Operation::Join {
            node,
            token,
            name: name.clone(),
            disk,
        };
        answer(
            &self
                .cluster
                .operate(&Author::new(AuthorKind::Member, name), welcome)
                .await,
        )
    }

    async fn change_membership(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let OperateRequest { by, operation } = self.open(&request.into_inner().body)?;
        answer(&self.cluster.perform(&by, operation).await)
    }

    async fn read_index(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let () = self.open(&request.into_inner().body)?;
        answer(&self.cluster.read_index().await)
    }

    async fn timeout_now(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let () = self.consensus(&request.into_inner().body)?;
        let asked = self.raft().trigger().elect().await;
        asked.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        answer(&())
    }

    async fn user_action(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let (author, action) = self.open_stored(&request.into_inner().body)?;
        answer(
            &self
                .cluster
                .apply_user_action_as_leader(author, action)
                .await,
        )
    }

    async fn report_heartbeats(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let heartbeats = self.open_stored(&request.into_inner().body)?;
        answer(&self.forwarding.record_heartbeats(heartbeats))
    }

    async fn read_history(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let (request, history): (Bytes, _) =
            (self.open(&request.into_inner().body)?, self.history.clone());
        let response = tokio::task::spawn_blocking(move || history(&request)).await;
        answer(&response.map_err(|_| Status::unavailable("node is stopping"))?)
    }
}

fn answer(message: &impl Serialize) -> Result<Response<v1::RaftResponse>, Status> {
    Ok(Response::new(v1::RaftResponse {
        body: encode(message)?,
    }))
}
