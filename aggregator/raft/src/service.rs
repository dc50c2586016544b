//! The gRPC service that members expose to each other, and the [`Cluster`] methods that query a
//! peer's history, agents and secrets.

use std::error::Error;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_http_server::{Limits, Protocol, Server};
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::v1;
use tiercel_proto::v1::raft_server::RaftServer;
use tiercel_state::{Author, AuthorKind};
use tiercel_tls::{Credentials, PENDING_MAX, Peer, Role, ServerTls};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use tracing::info;
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::protocol::join_token::JoinRequest;
use crate::protocol::operation::{Operation, OperationRequest};
use crate::protocol::peer_info::PeerInfoRequest;
use crate::protocol::proposal::ProposalForwarding;
use crate::protocol::types::{Member, MemberId, Raft, Snapshot};
use crate::protocol::wire::{
    AppendRequest, IndexRequest, MESSAGE_BYTES_MAX, SnapshotHeader, UserActionRequest, decode,
    encode,
};

pub(crate) const LIMITS: Limits = Limits {
    protocol: Protocol::Grpc {
        keep_alive_interval: Duration::from_secs(5),
    },
    anonymous_connections_max: PENDING_MAX,
    // All members may share one certificate, as they do with the Helm chart.
    connections_per_certificate_max: 64,
    streams_max: 200,
    headers_bytes_max: 8 << 10,
    // Long enough to transfer the largest message at about 0.5 Mbit/s.
    body_timeout: Duration::from_mins(2),
    buffered_bytes_max: 4 * MESSAGE_BYTES_MAX,
};

/// Handles [`Cluster::read_history`] requests from peers. May block.
pub type HistoryRequestHandler =
    Arc<dyn Fn(&[u8]) -> Result<Bytes, Box<dyn Error + Send + Sync>> + Send + Sync>;

/// Handles [`Cluster::read_secret`] requests from peers. May block.
pub type SecretRequestHandler = Arc<dyn Fn(Uuid) -> Option<String> + Send + Sync>;

/// Handles [`Cluster::query_agents`] requests from peers.
pub trait AgentQueryHandler: Send + Sync + 'static {
    /// Forwards an encoded [`v1::QueryAgents`] to this member's agents, and returns an encoded
    /// [`v1::AgentResponses`].
    fn handle_query(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, prost::DecodeError>>;
}

/// Handles [`Cluster::relay_delivery`] requests from peers.
pub trait DeliveryHandler: Send + Sync + 'static {
    fn handle_delivery(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// The handlers for the peer requests that this crate only transports.
#[expect(missing_debug_implementations, reason = "contains only trait objects")]
pub struct PeerHandlers {
    pub forwarding: Arc<dyn ProposalForwarding>,
    pub history: HistoryRequestHandler,
    pub agents: Arc<dyn AgentQueryHandler>,
    pub secrets: SecretRequestHandler,
    pub deliveries: Arc<dyn DeliveryHandler>,
}

/// Why a request to another member failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerRequestError {
    #[error("not a cluster member")]
    NotMember,
    #[error("not probed yet")]
    NotProbed,
    /// The request or the last probe failed.
    #[error(transparent)]
    Transport(#[from] WireError),
    /// The member responded with this error message.
    #[error("{0}")]
    Remote(String),
}

impl Cluster {
    /// Queries another member's history. Fails immediately if that member didn't respond to the
    /// last probe.
    pub async fn read_history(
        &self,
        member_id: MemberId,
        request: Bytes,
    ) -> Result<Bytes, PeerRequestError> {
        let member = self.responding_member(member_id)?;
        let response = self
            .inner
            .peers
            .read_history(member_id, &member, request)
            .await;
        response?.map_err(PeerRequestError::Remote)
    }

    /// Queries another member's agents. See [`AgentQueryHandler::handle_query`].
    pub async fn query_agents(
        &self,
        member_id: MemberId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let member = self.member_with_id(member_id)?;
        let peers = &self.inner.peers;
        let response = peers
            .query_agents(member_id, &member, request, timeout)
            .await;
        response?.map_err(PeerRequestError::Remote)
    }

    /// Asks another member to contact a receiver. Fails immediately if that member didn't respond
    /// to the last probe.
    pub async fn relay_delivery(
        &self,
        member_id: MemberId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let member = self.responding_member(member_id)?;
        let peers = &self.inner.peers;
        let response = peers
            .relay_delivery(member_id, &member, request, timeout)
            .await;
        response?.map_err(PeerRequestError::Remote)
    }

    /// Fetches a secret's revision from another member. Returns `None` if that member doesn't have
    /// it or doesn't respond.
    pub async fn read_secret(&self, member_id: MemberId, revision: Uuid) -> Option<String> {
        let member = self.member_with_id(member_id).ok()?;
        self.inner
            .peers
            .read_secret(member_id, &member, revision)
            .await
            .ok()?
    }

    fn responding_member(&self, member_id: MemberId) -> Result<Member, PeerRequestError> {
        let member = self.member_with_id(member_id)?;
        let last_probe = self
            .peer_statuses()
            .remove(&member_id)
            .ok_or(PeerRequestError::NotProbed)?;
        last_probe.response?;
        Ok(member)
    }

    fn member_with_id(&self, member_id: MemberId) -> Result<Member, PeerRequestError> {
        let mut members = self.status().members.into_iter();
        let found = members.find(|member| member.member_id == member_id);
        Ok(found.ok_or(PeerRequestError::NotMember)?.member)
    }

    /// Spawns a task that serves peers on `listener` until shutdown.
    ///
    /// # Errors
    ///
    /// Fails if the socket can't be registered with the current tokio runtime.
    pub fn serve_peers(
        &self,
        listener: TcpListener,
        credentials: &Credentials,
        handlers: PeerHandlers,
    ) -> io::Result<()> {
        let service = RaftServer::new(Service {
            cluster: self.clone(),
            handlers,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

        let cluster = self.clone();
        let service =
            InterceptedService::new(service, move |request| cluster.reject_revoked(request));
        let router = Routes::new(service).into_axum_router();

        let server = Server::new("listen.raft", LIMITS, router, credentials.rejections())
            .with_tls(ServerTls::new(credentials, &[Role::Aggregator]).grpc_config())
            .serve(listener.into(), self.inner.stop.clone())?;
        tokio::spawn(server);
        Ok(())
    }

    /// Rejects requests from revoked certificates. This runs on every request, because a
    /// certificate can be revoked while a connection is open.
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

/// Handles peer requests. The listener accepts only certificates with the `aggregator` role.
struct Service {
    cluster: Cluster,
    handlers: PeerHandlers,
}

impl Service {
    fn raft(&self) -> &Raft {
        &self.cluster.inner.raft
    }

    fn open<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, WireError> {
        self.cluster.inner.peers.local_member.open(body)
    }

    /// Decodes an openraft message. Fails until this member has verified its membership with its
    /// reachable peers.
    fn decode_raft_message<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, WireError> {
        if !*self.cluster.inner.membership_verified.borrow() {
            return Err(WireError::new(
                ErrorCode::Unavailable,
                "member is starting and has not verified its membership yet",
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
        let AppendRequest {
            append,
            term_boundaries,
        } = self.decode_raft_message(&request.into_inner().body)?;
        respond(&self.cluster.append_entries(append, term_boundaries).await?)
    }

    async fn vote(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let message = self.decode_raft_message(&request.into_inner().body)?;
        respond(&self.raft().vote(message).await)
    }

    /// Streams a snapshot from the leader to a file and installs it. The first chunk carries the
    /// header.
    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("snapshot is empty"))?;
        let SnapshotHeader {
            vote,
            meta,
            term_boundaries,
        } = self.decode_raft_message(&first.header)?;

        let leader_log = [&term_boundaries[..], meta.last_log_id.as_slice()].concat();
        self.cluster.check_leader(vote, &leader_log).await?;
        info!(snapshot = %meta.snapshot_id, "receiving snapshot");

        let result = self.raft().begin_receiving_snapshot().await;
        let file =
            result.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;

        let mut next = Some(first.data);
        while let Some(data) = next {
            let handle = (*file).clone();
            let joined = tokio::task::spawn_blocking(move || handle.append(&data)).await;
            let write_result = joined.unwrap_or_else(|error| Err(io::Error::other(error)));
            write_result.map_err(|error| {
                let message = format!("failed to write snapshot: {error}");
                WireError::new(ErrorCode::Unavailable, message)
            })?;
            next = chunks.message().await?.map(|chunk| chunk.data);
        }

        let snapshot = Snapshot {
            meta,
            snapshot: file,
        };
        respond(&self.raft().install_full_snapshot(vote, snapshot).await)
    }

    async fn propose(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let local_member = &self.cluster.inner.peers.local_member;
        let batches = local_member.open_batches(&request.into_inner().body)?;
        respond(&self.handlers.forwarding.admit(batches).await)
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
        let JoinRequest {
            member_id,
            token_hash,
            disk_id,
        } = decode(&request.into_inner().body)?;

        let operation = Operation::Join {
            member_id,
            token_hash,
            name: name.clone(),
            disk_id,
        };
        let author = Author::new(AuthorKind::Member, name);
        respond(&self.cluster.operate(&author, operation).await)
    }

    async fn change_membership(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let OperationRequest { author, operation } = self.open(&request.into_inner().body)?;
        respond(&self.cluster.operate_as_leader(&author, operation).await)
    }

    async fn read_index(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        match self.open(&request.into_inner().body)? {
            IndexRequest::Committed => respond(&self.cluster.read_index().await),
            IndexRequest::LastEntry => respond(&self.cluster.last_index_as_leader()),
        }
    }

    async fn timeout_now(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let () = self.decode_raft_message(&request.into_inner().body)?;
        let result = self.raft().trigger().elect().await;
        result.map_err(|error| WireError::new(ErrorCode::Unavailable, error.to_string()))?;
        respond(&())
    }

    async fn user_action(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let UserActionRequest { author, action } = self.open(&request.into_inner().body)?;
        let result = self
            .cluster
            .apply_user_action_as_leader(author, action)
            .await;
        respond(&result)
    }

    async fn report_heartbeats(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let heartbeats = self.open(&request.into_inner().body)?;
        respond(&self.handlers.forwarding.record_heartbeats(heartbeats))
    }

    async fn read_history(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let request: Bytes = self.open(&request.into_inner().body)?;
        let history = self.handlers.history.clone();
        let response = tokio::task::spawn_blocking(move || history(&request)).await;
        let response = response.map_err(|_| Status::unavailable("member is shutting down"))?;
        respond(&response.map_err(|error| error.to_string()))
    }

    async fn query_agents(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let request: Bytes = self.open(&request.into_inner().body)?;
        let response = self.handlers.agents.handle_query(request).await;
        respond(&response.map_err(|error| error.to_string()))
    }

    async fn relay_delivery(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let request: Bytes = self.open(&request.into_inner().body)?;
        respond(&self.handlers.deliveries.handle_delivery(request).await)
    }

    async fn read_secret(
        &self,
        request: Request<v1::RaftRequest>,
    ) -> Result<Response<v1::RaftResponse>, Status> {
        let revision: Uuid = self.open(&request.into_inner().body)?;
        let secrets = self.handlers.secrets.clone();
        let secret = tokio::task::spawn_blocking(move || secrets(revision)).await;
        respond(&secret.map_err(|_| Status::unavailable("member is shutting down"))?)
    }
}

fn respond(message: &impl Serialize) -> Result<Response<v1::RaftResponse>, Status> {
    Ok(Response::new(v1::RaftResponse {
        body: encode(message)?,
    }))
}
