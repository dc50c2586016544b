//! Connections to the other members. They outlive their requests, because a handshake with another
//! region takes longer than the deadline of a vote. Log entries, snapshots and the history have
//! connections of their own, so that they delay nothing else.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tiercel_proto::error::{ErrorCode, WireError};
use tiercel_proto::v1;
use tiercel_proto::v1::raft_client::RaftClient;
use tiercel_state::{Author, Batch, HeartbeatReport, UserAction, UserActionError};
use tiercel_tls::{ClientTls, ConnectError};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tracing::debug;

use crate::protocol::operation::{OperateRequest, OperationError, Outcome};
use crate::protocol::peer_info::{PeerInfo, PeerInfoRequest};
use crate::protocol::proposal::{Admitted, ProposeError};
use crate::protocol::types::{Member, NodeId};
use crate::protocol::wire::{MESSAGE_BYTES_MAX, decode};
use crate::transport::local_node::LocalNode;

/// Timeout for reading the history of a peer. It suffices for some megabytes from another region.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Entries,
    History,
    /// Votes, heartbeats and forwarded requests. The probes keep this connection open.
    Other,
}

type Clients = BTreeMap<(String, Traffic), RaftClient<Channel>>;

/// Client for requests to other members.
#[derive(Debug, Clone)]
pub struct Peers {
    pub(crate) local_node: LocalNode,
    tls: ClientTls,
    /// The shared connections, by the address of the peer and their purpose.
    clients: Arc<Mutex<Clients>>,
}

impl Peers {
    /// Creates a client without any connections.
    pub fn new(local_node: LocalNode, tls: ClientTls) -> Self {
        Self {
            local_node,
            tls,
            clients: Arc::default(),
        }
    }

    /// Creates a separate connection, which is opened at the first request.
    pub(crate) fn client(&self, member: &Member) -> Result<RaftClient<Channel>, ConnectError> {
        client(&self.tls, &member.raft)
    }

    /// Forwards batches to the leader, which responds after they are committed and applied.
    pub(crate) async fn forward_batches(
        &self,
        leader: (NodeId, Member),
        batches: Vec<Batch>,
        deadline: Duration,
    ) -> Result<Admitted, ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self.local_node.seal_stored(id, &member, &batches) else {
            return Err(ProposeError::Busy);
        };
        drop(batches);
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        match call(deadline, body, |request| client.propose(request)).await {
            Ok(answer) => answer,
            Err(error) => {
                debug!(%error, leader = id, "failed to forward batches");
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Forwards heartbeats of agents to the leader.
    pub(crate) async fn forward_heartbeats(
        &self,
        leader: (NodeId, Member),
        heartbeats: &[HeartbeatReport],
        deadline: Duration,
    ) -> Result<(), ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self
            .local_node
            .seal_stored(id, &member, &heartbeats.to_vec())
        else {
            return Err(ProposeError::Busy);
        };
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        call(deadline, body, |request| client.report_heartbeats(request))
            .await
            .unwrap_or(Err(ProposeError::Unknown))
    }

    /// Forwards a user action to the leader, which responds with the log index after the action is
    /// committed and applied.
    pub(crate) async fn user_action(
        &self,
        leader: (NodeId, Member),
        action: &(Author, UserAction),
        deadline: Duration,
    ) -> Result<(u64, Result<(), UserActionError>), ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self.local_node.seal_stored(id, &member, action) else {
            return Err(ProposeError::Busy);
        };
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        match call(deadline, body, |request| client.user_action(request)).await {
            Ok(answer) => answer,
            Err(error) => {
                debug!(%error, leader = id, "failed to forward user action");
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Forwards an operation of an operator to the leader.
    pub(crate) async fn operate(
        &self,
        leader: (NodeId, Member),
        request: &OperateRequest,
        deadline: Duration,
    ) -> Result<Outcome, OperationError> {
        let (id, member) = leader;
        let body = self
            .local_node
            .seal(id, &member, request)
            .map_err(OperationError::unreachable)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(OperationError::unreachable)?;

        match call(deadline, body, |request| client.change_membership(request)).await {
            Ok(answer) => answer,
            // The request was rejected before the operation began, so nothing was changed.
            Err(error)
                if matches!(error.code, ErrorCode::InvalidRequest | ErrorCode::Forbidden) =>
            {
                Err(OperationError::unreachable(error))
            }
            // After any other error, the leader may have applied the operation.
            Err(_) => Err(OperationError::Unknown),
        }
    }

    /// Requests the read index from the leader. A read is up to date after this node has applied
    /// the log up to that index.
    pub(crate) async fn read_index(
        &self,
        leader: (NodeId, Member),
        deadline: Duration,
    ) -> Result<u64, OperationError> {
        let (id, member) = leader;
        let body = self
            .local_node
            .seal(id, &member, &())
            .map_err(OperationError::unreachable)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(OperationError::unreachable)?;
        call(deadline, body, |request| client.read_index(request))
            .await
            .map_err(OperationError::unreachable)?
    }

    /// Requests an election from a follower, without waiting for its election timeout.
    pub(crate) async fn request_election(
        &self,
        node: NodeId,
        member: &Member,
        deadline: Duration,
    ) -> Result<(), WireError> {
        let body = self.local_node.seal(node, member, &())?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(unavailable)?;
        call(deadline, body, |request| client.timeout_now(request)).await
    }

    pub(crate) async fn read_history(
        &self,
        node: NodeId,
        member: &Member,
        request: Bytes,
    ) -> Result<Result<Bytes, String>, WireError> {
        let body = self.local_node.seal(node, member, &request)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::History)
            .map_err(unavailable)?;
        call(HISTORY_TIMEOUT, body, |request| {
            client.read_history(request)
        })
        .await
    }

    pub(crate) async fn query_agents(
        &self,
        node: NodeId,
        member: &Member,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Result<Bytes, String>, WireError> {
        let body = self.local_node.seal(node, member, &request)?;

        // The answers can be as large as blocks of the history. So they use the connection for the
        // history, where they cannot delay a vote.
        let mut client = self
            .shared_client(&member.raft, Traffic::History)
            .map_err(unavailable)?;
        call(deadline, body, |request| client.query_agents(request)).await
    }

    pub(crate) async fn read_secret(
        &self,
        node: NodeId,
        member: &Member,
        name: &str,
    ) -> Result<Option<String>, WireError> {
        // A member that is down delays the use of a new configuration by this time.
        const TIMEOUT: Duration = Duration::from_secs(2);

        let body = self.local_node.seal(node, member, &name)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(unavailable)?;
        call(TIMEOUT, body, |request| client.read_secret(request)).await
    }

    /// Requests the status of the node at this address, and measures the round-trip time.
    pub(crate) async fn probe(
        &self,
        address: &str,
        request: &PeerInfoRequest,
        deadline: Duration,
    ) -> Result<(PeerInfo, Duration), WireError> {
        let mut client = self
            .shared_client(address, Traffic::Other)
            .map_err(unavailable)?;
        let asked_at = Instant::now();
        let mut request = Request::new(v1::RaftRequest {
            body: request.encode(),
        });
        request.set_timeout(deadline);
        let answer = in_time(deadline, client.peer_info(request)).await?;
        Ok((PeerInfo::decode(&answer.body)?, asked_at.elapsed()))
    }

    /// Returns the connection to this address for this purpose, and creates it on first use.
    pub(crate) fn shared_client(
        &self,
        address: &str,
        traffic: Traffic,
    ) -> Result<RaftClient<Channel>, ConnectError> {
        let mut clients = self.clients.lock();
        let key = (address.to_owned(), traffic);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let client = client(&self.tls, address)?;
        // The map needs no limit, because a cluster has only a few addresses over its lifetime.
        clients.insert(key, client.clone());
        Ok(client)
    }
}

/// Creates a connection to a peer, which is opened at the first request.
pub(crate) fn client(tls: &ClientTls, address: &str) -> Result<RaftClient<Channel>, ConnectError> {
    let channel = tls.connect_lazy(address, None)?;
    Ok(RaftClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

/// Sends one message and decodes the response.
pub(crate) async fn call<T: DeserializeOwned, F>(
    deadline: Duration,
    body: Bytes,
    send: impl FnOnce(Request<v1::RaftRequest>) -> F,
) -> Result<T, WireError>
where
    F: Future<Output = Result<Response<v1::RaftResponse>, Status>>,
{
    let mut request = Request::new(v1::RaftRequest { body });
    request.set_timeout(deadline);
    decode(&in_time(deadline, send(request)).await?.body)
}

async fn in_time(
    deadline: Duration,
    answer: impl Future<Output = Result<Response<v1::RaftResponse>, Status>>,
) -> Result<v1::RaftResponse, WireError> {
    match tokio::time::timeout(deadline, answer).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(WireError::from(&status)),
        Err(_) => Err(WireError::new(
            ErrorCode::Timeout,
            "peer did not respond in time",
        )),
    }
}

fn unavailable(error: ConnectError) -> WireError {
    WireError::new(ErrorCode::Unavailable, error.to_string())
}
