//! Persistent connections to the other members. Connections are reused because a cross-region
//! handshake can take longer than the vote timeout. Log entries, snapshots and history reads each
//! get their own connection, so they don't delay other traffic.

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
use tiercel_state::{Batch, HeartbeatReport, UserActionError};
use tiercel_tls::{ClientTls, ConnectError};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tracing::debug;
use uuid::Uuid;

use crate::protocol::operation::{OperationError, OperationRequest, Outcome};
use crate::protocol::peer_info::{PeerInfo, PeerInfoRequest};
use crate::protocol::proposal::{AdmitResult, ProposeError};
use crate::protocol::types::{Member, MemberId};
use crate::protocol::wire::{IndexRequest, MESSAGE_BYTES_MAX, UserActionRequest, decode};
use crate::transport::local_member::LocalMember;

/// Timeout for reading a peer's history. Long enough to transfer a few megabytes across regions.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Entries,
    History,
    /// Relayed deliveries, which last as long as a receiver takes to respond.
    Deliveries,
    /// Votes, heartbeats and forwarded requests. Periodic status probes keep this connection open.
    Other,
}

type Clients = BTreeMap<(String, Traffic), RaftClient<Channel>>;

/// Client for requests to other members.
#[derive(Debug, Clone)]
pub struct Peers {
    pub(crate) local_member: LocalMember,
    tls: ClientTls,
    /// Shared connections, keyed by peer address and traffic kind.
    clients: Arc<Mutex<Clients>>,
}

impl Peers {
    /// Creates a client without any connections.
    pub fn new(local_member: LocalMember, tls: ClientTls) -> Self {
        Self {
            local_member,
            tls,
            clients: Arc::default(),
        }
    }

    /// Creates a client with its own connection, which is established on first use.
    pub(crate) fn dedicated_client(
        &self,
        member: &Member,
    ) -> Result<RaftClient<Channel>, ConnectError> {
        client(&self.tls, &member.raft)
    }

    /// Forwards batches to the leader, which responds after they are committed and applied.
    pub(crate) async fn forward_batches(
        &self,
        leader: (MemberId, Member),
        batches: Vec<Batch>,
        timeout: Duration,
    ) -> Result<AdmitResult, ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self.local_member.seal_batches(id, &member, &batches) else {
            return Err(ProposeError::Busy);
        };
        drop(batches);
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        match call(timeout, body, |request| client.propose(request)).await {
            Ok(response) => response,
            Err(error) => {
                debug!(%error, leader = id, "failed to forward batches");
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Forwards agent heartbeats to the leader.
    pub(crate) async fn forward_heartbeats(
        &self,
        leader: (MemberId, Member),
        heartbeats: &[HeartbeatReport],
        timeout: Duration,
    ) -> Result<(), ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self.local_member.seal(id, &member, &heartbeats) else {
            return Err(ProposeError::Busy);
        };
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        call(timeout, body, |request| client.report_heartbeats(request))
            .await
            .unwrap_or(Err(ProposeError::Unknown))
    }

    /// Forwards a user action to the leader, which responds with the log index after the action is
    /// committed and applied.
    pub(crate) async fn forward_user_action(
        &self,
        leader: (MemberId, Member),
        action: &UserActionRequest,
        timeout: Duration,
    ) -> Result<(u64, Result<(), UserActionError>), ProposeError> {
        let (id, member) = leader;
        let Ok(body) = self.local_member.seal(id, &member, action) else {
            return Err(ProposeError::Busy);
        };
        let Ok(mut client) = self.shared_client(&member.raft, Traffic::Other) else {
            return Err(ProposeError::NotLeader { leader: None });
        };

        match call(timeout, body, |request| client.user_action(request)).await {
            Ok(response) => response,
            Err(error) => {
                debug!(%error, leader = id, "failed to forward user action");
                Err(ProposeError::Unknown)
            }
        }
    }

    /// Forwards an admin operation to the leader.
    pub(crate) async fn forward_operation(
        &self,
        leader: (MemberId, Member),
        request: &OperationRequest,
        timeout: Duration,
    ) -> Result<Outcome, OperationError> {
        let (id, member) = leader;
        let body = self
            .local_member
            .seal(id, &member, request)
            .map_err(OperationError::unreachable)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(OperationError::unreachable)?;

        match call(timeout, body, |request| client.change_membership(request)).await {
            Ok(response) => response,
            // The request was rejected before the operation started, so nothing changed.
            Err(error)
                if matches!(error.code, ErrorCode::InvalidRequest | ErrorCode::Forbidden) =>
            {
                Err(OperationError::unreachable(error))
            }
            // After any other error, the leader may have applied the operation.
            Err(_) => Err(OperationError::Unknown),
        }
    }

    /// Requests a log index from the leader. Reads are up to date once this member has applied
    /// the log up to that index.
    pub(crate) async fn read_index(
        &self,
        leader: (MemberId, Member),
        request: IndexRequest,
        timeout: Duration,
    ) -> Result<u64, OperationError> {
        let (id, member) = leader;
        let body = self
            .local_member
            .seal(id, &member, &request)
            .map_err(OperationError::unreachable)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(OperationError::unreachable)?;
        call(timeout, body, |request| client.read_index(request))
            .await
            .map_err(OperationError::unreachable)?
    }

    /// Asks a follower to start an election without waiting for its election timeout.
    pub(crate) async fn request_election(
        &self,
        member_id: MemberId,
        member: &Member,
        timeout: Duration,
    ) -> Result<(), WireError> {
        let body = self.local_member.seal(member_id, member, &())?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(unavailable)?;
        call(timeout, body, |request| client.timeout_now(request)).await
    }

    pub(crate) async fn read_history(
        &self,
        member_id: MemberId,
        member: &Member,
        request: Bytes,
    ) -> Result<Result<Bytes, String>, WireError> {
        let body = self.local_member.seal(member_id, member, &request)?;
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
        member_id: MemberId,
        member: &Member,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Result<Bytes, String>, WireError> {
        let body = self.local_member.seal(member_id, member, &request)?;

        // Responses can be as large as history blocks, so use the history connection, where they
        // can't delay a vote.
        let mut client = self
            .shared_client(&member.raft, Traffic::History)
            .map_err(unavailable)?;
        call(timeout, body, |request| client.query_agents(request)).await
    }

    pub(crate) async fn relay_delivery(
        &self,
        member_id: MemberId,
        member: &Member,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Result<Bytes, String>, WireError> {
        let body = self.local_member.seal(member_id, member, &request)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Deliveries)
            .map_err(unavailable)?;
        call(timeout, body, |request| client.relay_delivery(request)).await
    }

    pub(crate) async fn read_secret(
        &self,
        member_id: MemberId,
        member: &Member,
        revision: Uuid,
    ) -> Result<Option<String>, WireError> {
        // If the peer is down, applying a new configuration is delayed by up to this long.
        const TIMEOUT: Duration = Duration::from_secs(2);

        let body = self.local_member.seal(member_id, member, &revision)?;
        let mut client = self
            .shared_client(&member.raft, Traffic::Other)
            .map_err(unavailable)?;
        call(TIMEOUT, body, |request| client.read_secret(request)).await
    }

    /// Requests the status of the member at `address` and measures the round-trip time.
    pub(crate) async fn probe(
        &self,
        address: &str,
        request: &PeerInfoRequest,
        timeout: Duration,
    ) -> Result<(PeerInfo, Duration), WireError> {
        let client = self
            .shared_client(address, Traffic::Other)
            .map_err(unavailable)?;
        Self::probe_with(client, request, timeout).await
    }

    /// Probes a member that has moved to `address`, but whose certificate still names `old_host`.
    pub(crate) async fn probe_moved(
        &self,
        address: &str,
        old_host: &str,
        timeout: Duration,
    ) -> Result<(PeerInfo, Duration), WireError> {
        let channel = self
            .tls
            .connect_lazy(address, Some(old_host))
            .map_err(unavailable)?;
        Self::probe_with(RaftClient::new(channel), &self.peer_info_request(), timeout).await
    }

    async fn probe_with(
        mut client: RaftClient<Channel>,
        request: &PeerInfoRequest,
        timeout: Duration,
    ) -> Result<(PeerInfo, Duration), WireError> {
        let sent_at = Instant::now();
        let mut request = Request::new(v1::RaftRequest {
            body: request.encode(),
        });
        request.set_timeout(timeout);
        let response = with_timeout(timeout, client.peer_info(request)).await?;
        Ok((PeerInfo::decode(&response.body)?, sent_at.elapsed()))
    }

    /// Returns the shared connection for `address` and `traffic`, creating it on first use.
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

/// Creates a peer client that connects lazily.
pub(crate) fn client(tls: &ClientTls, address: &str) -> Result<RaftClient<Channel>, ConnectError> {
    let channel = tls.connect_lazy(address, None)?;
    Ok(RaftClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

/// Sends one message and decodes the response.
pub(crate) async fn call<T: DeserializeOwned, F>(
    timeout: Duration,
    body: Bytes,
    send: impl FnOnce(Request<v1::RaftRequest>) -> F,
) -> Result<T, WireError>
where
    F: Future<Output = Result<Response<v1::RaftResponse>, Status>>,
{
    let mut request = Request::new(v1::RaftRequest { body });
    request.set_timeout(timeout);
    decode(&with_timeout(timeout, send(request)).await?.body)
}

async fn with_timeout(
    timeout: Duration,
    rpc: impl Future<Output = Result<Response<v1::RaftResponse>, Status>>,
) -> Result<v1::RaftResponse, WireError> {
    match tokio::time::timeout(timeout, rpc).await {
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
