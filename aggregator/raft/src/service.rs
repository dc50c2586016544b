//! gRPC service for the other members.

use std::error::Error;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::AppendEntriesRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_http_server::{Limits, Protocol, Server};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::v1;
use tiercel_proto::v1::raft_server::RaftServer;
use tiercel_state::codec::Stored;
use tiercel_state::{Author, AuthorKind};
use tiercel_tls::{Credentials, PENDING_MAX, Peer, Role, ServerTls};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use tracing::info;

use crate::cluster::Cluster;
use crate::protocol::join_token::JoinRequest;
use crate::protocol::operation::{OperateRequest, Operation};
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::proposal::ProposalForwarding;
use crate::protocol::types::{Member, NodeId, Raft, Snapshot, TypeConfig};
use crate::protocol::wire::{MESSAGE_BYTES_MAX, SnapshotHeader, decode, encode};

const LIMITS: Limits = Limits {
    protocol: Protocol::Grpc {
        keep_alive_interval: Duration::from_secs(5),
    },
    anonymous_connections_max: PENDING_MAX,
    // All members may share one certificate, as they do with the Helm chart.
    connections_per_certificate_max: 64,
    streams_max: 200,
    headers_bytes_max: 8 << 10,
    // The largest message takes this long at 0.5 Mbit/s.
    body_timeout: Duration::from_mins(2),
    buffered_bytes_max: 8 * MESSAGE_BYTES_MAX,
};

/// The function with which a member responds to [`Cluster::read_history`]. It may block.
pub type ReadHistory =
    Arc<dyn Fn(&[u8]) -> Result<Bytes, Box<dyn Error + Send + Sync>> + Send + Sync>;

/// The function with which a member responds to [`Cluster::read_secret`]. It may block.
pub type ReadSecret = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// How a member responds to [`Cluster::query_agents`].
pub trait PassToAgents: Send + Sync + 'static {
    /// Passes an encoded [`v1::QueryAgents`] to the agents of this member, and returns an encoded
    /// [`v1::AgentResponses`].
    fn pass(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, prost::DecodeError>>;
}

/// Why a request to another member's history or agents failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerRequestError {
    #[error("it is no member")]
    NotMember,
    #[error("it was not probed yet")]
    NotProbed,
    /// The request or the last probe did not get through.
    #[error(transparent)]
    Transport(#[from] WireError),
    /// The member responded with this error message.
    #[error("{0}")]
    Remote(String),
}

impl Cluster {
    /// Sends a request to the history of another member. Fails at once if the member has not
    /// responded to the last probe.
    pub async fn read_history(
        &self,
        node: NodeId,
        request: Bytes,
    ) -> Result<Bytes, PeerRequestError> {
        let member = self.responding_member(node)?;
        let answer = self.inner.peers.read_history(node, &member, request).await;
        answer?.map_err(PeerRequestError::Remote)
    }

    /// Sends a request to the agents of another member; see [`PassToAgents::pass`].
    pub async fn query_agents(
        &self,
        node: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let member = self.member_with_id(node)?;
        let peers = &self.inner.peers;
        let answer = peers.query_agents(node, &member, request, timeout).await;
        answer?.map_err(PeerRequestError::Remote)
    }

    /// Asks another member for the secret of a receiver. Returns `None` if that member does not
    /// have the secret, or does not respond.
    pub async fn read_secret(&self, node: NodeId, name: &str) -> Option<String> {
        let member = self.member_with_id(node).ok()?;
        self.inner
            .peers
            .read_secret(node, &member, name)
            .await
            .ok()?
    }

    fn responding_member(&self, node: NodeId) -> Result<Member, PeerRequestError> {
        let member = self.member_with_id(node)?;
        let last_probe = self
            .peer_statuses()
            .remove(&node)
            .ok_or(PeerRequestError::NotProbed)?;
        last_probe.response?;
        Ok(member)
    }

    fn member_with_id(&self, node: NodeId) -> Result<Member, PeerRequestError> {
        let mut members = self.status().members.into_iter();
        let found = members.find(|member| member.node == node);
        Ok(found.ok_or(PeerRequestError::NotMember)?.member)
    }

    /// Serves the other members on this listener, in a task that ends when the node stops.
    ///
    /// # Errors
    /// If the socket cannot be registered with the current tokio runtime.
    pub fn serve_peers(
        &self,
        listener: TcpListener,
        credentials: &Credentials,
        forwarding: Arc<dyn ProposalForwarding>,
        history: ReadHistory,
        agents: Arc<dyn PassToAgents>,
        secrets: ReadSecret,
    ) -> io::Result<()> {
        let service = RaftServer::new(Service {
            cluster: self.clone(),
            forwarding,
            history,
            agents,
            secrets,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

        let cluster = self.clone();
        let service =
            InterceptedService::new(service, move |request| cluster.reject_revoked(request));
        let router = Routes::new(service).into_axum_router();

        let serving = Server::new("listen.raft", LIMITS, router, credentials.rejections())
            .with_tls(ServerTls::new(credentials, &[Role::Aggregator]).grpc_config())
            .serve(listener.into(), self.inner.stop.clone())?;
        tokio::spawn(serving);
        Ok(())
    }

    /// Checks each request, because a certificate can be revoked while its connection is open.
    fn reject_revoked(&self, request: Request<()>) -> Result<Request<()>, Status> {
        let Peer {
            identity,
            not_before,
            ..
        } = tiercel_tls::peer(&request)?;

        if self.read(|state| state.revocations().contains(identity, *not_before)) {
            return Err(WireError::new(ErrorCode::Forbidden, "this certificate is revoked").into());
        }
        Ok(request)
    }
}

/// Handles the requests of peers. The listener accepts only certificates with the role aggregator.
struct Service {
    cluster: Cluster,
    forwarding: Arc<dyn ProposalForwarding>,
    history: ReadHistory,
    agents: Arc<dyn PassToAgents>,
    secrets: ReadSecret,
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

    /// Decodes a message of openraft. Such messages are rejected until this node has verified its
    /// membership with the peers that respond.
    fn decode_raft_message<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, WireError> {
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
            self.decode_raft_message(&request.into_inner().body)?;
        self.cluster.record_leader_contact(&message.vote);
        answer(&self.raft().append_entries(message).await)
    }

    async fn vote(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let message = self.decode_raft_message(&request.into_inner().body)?;
        answer(&self.raft().vote(message).await)
    }

    /// Receives a snapshot from the leader in chunks, writes it to a file, and installs it. The
    /// first chunk also has the header.
    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("snapshot is empty"))?;
        let SnapshotHeader { vote, meta } = self.decode_raft_message(&first.header)?;
        info!(snapshot = %meta.snapshot_id, "receiving snapshot");

        let receiving = self.raft().begin_receiving_snapshot().await;
        let file =
            receiving.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;

        let mut next = Some(first.data);
        while let Some(data) = next {
            let same_file = (*file).clone();
            let written = tokio::task::spawn_blocking(move || same_file.append(&data)).await;
            let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
            written.map_err(|error| {
                let message = format!("failed to write snapshot: {error}");
                WireError::new(ErrorCode::Unavailable, message)
            })?;
            next = chunks.message().await?.map(|chunk| chunk.data);
        }

        let snapshot = Snapshot {
            meta,
            snapshot: file,
        };
        answer(&self.raft().install_full_snapshot(vote, snapshot).await)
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

        let operation = Operation::Join {
            node,
            token,
            name: name.clone(),
            disk,
        };
        let author = Author::new(AuthorKind::Member, name);
        answer(&self.cluster.operate(&author, operation).await)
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
        let () = self.decode_raft_message(&request.into_inner().body)?;
        let asked = self.raft().trigger().elect().await;
        asked.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        answer(&())
    }

    async fn user_action(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let (author, action) = self.open_stored(&request.into_inner().body)?;
        let result = self
            .cluster
            .apply_user_action_as_leader(author, action)
            .await;
        answer(&result)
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
        let request: Bytes = self.open(&request.into_inner().body)?;
        let history = self.history.clone();
        let response = tokio::task::spawn_blocking(move || history(&request)).await;
        let response = response.map_err(|_| Status::unavailable("node is stopping"))?;
        answer(&response.map_err(|error| error.to_string()))
    }

    async fn query_agents(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let request: Bytes = self.open(&request.into_inner().body)?;
        let response = self.agents.pass(request).await;
        answer(&response.map_err(|error| error.to_string()))
    }

    async fn read_secret(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let name: String = self.open(&request.into_inner().body)?;
        let secrets = self.secrets.clone();
        let secret = tokio::task::spawn_blocking(move || secrets(&name)).await;
        answer(&secret.map_err(|_| Status::unavailable("node is stopping"))?)
    }
}

fn answer(message: &impl Serialize) -> Result<Response<v1::RaftResponse>, Status> {
    Ok(Response::new(v1::RaftResponse {
        body: encode(message)?,
    }))
}
