//! Lets any member send a request to any agent.
//!
//! Each agent is connected to one member. A query, which is a request plus a list of target agents,
//! is broadcast to all members. Each member relays the request to the targets that are connected to
//! it. Queries bypass Raft, and nothing is stored.
//!
//! Overflow policy: if an agent is slow, has too many pending requests or returns too much data,
//! its response is replaced with an error. One agent can't delay the result past the deadline or
//! affect other agents' responses.

use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use prost::{DecodeError, Message as _};
use tiercel_alert::Text;
use tiercel_api::QueryAgents;
use tiercel_proto::journal::{RESPONSE_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1::{self, agent_request, agent_response, forward_response};
use tiercel_raft::{AgentQueryHandler, Cluster, PeerRequestError};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// The maximum number of pending requests per agent.
const PENDING_MAX: usize = 16;

/// The maximum combined size of the responses from one member's agents. They must fit in one peer
/// message.
const TOTAL_RESPONSE_BYTES_MAX: usize = 6 << 20;

/// The maximum length of an error message from an agent.
const ERROR_BYTES_MAX: usize = 200;

/// Extra time, on top of the agent timeout, for another member to relay its agents' responses.
const MEMBER_GRACE: Duration = Duration::from_secs(1);

type Stream = mpsc::Sender<Result<v1::ForwardResponse, Status>>;
type Reply = agent_response::Kind;

/// An error querying another member's agents.
#[derive(Debug, thiserror::Error)]
enum MemberError {
    #[error(transparent)]
    Request(PeerRequestError),
    #[error(transparent)]
    Decode(DecodeError),
}

/// A shared handle to the agents connected to this member.
#[derive(Debug, Clone)]
pub struct AgentRequests {
    cluster: Cluster,
    /// Each agent's channels, oldest first. An agent that just reconnected has more than one, until
    /// its old stream times out.
    channels: Arc<Mutex<HashMap<Text, Vec<Arc<Channel>>>>>,
}

/// An agent's stream and its pending requests.
#[derive(Debug)]
struct Channel {
    /// A weak sender lets the stream close when the session ends.
    stream: mpsc::WeakSender<Result<v1::ForwardResponse, Status>>,
    pending: Mutex<PendingRequests>,
}

#[derive(Debug, Default)]
struct PendingRequests {
    last_id: u64,
    by_id: HashMap<u64, oneshot::Sender<Reply>>,
}

/// A guard that keeps an agent reachable until dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    requests: AgentRequests,
    agent: Text,
    channel: Arc<Channel>,
}

impl AgentRequests {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            channels: Arc::default(),
        }
    }

    pub(crate) fn register(&self, agent: &Text, stream: &Stream) -> Registration {
        let channel = Arc::new(Channel {
            stream: stream.downgrade(),
            pending: Mutex::default(),
        });
        let mut channels = self.channels.lock();
        channels
            .entry(agent.clone())
            .or_default()
            .push(Arc::clone(&channel));

        Registration {
            requests: self.clone(),
            agent: agent.clone(),
            channel,
        }
    }

    /// Sends a request to a locally connected agent, waits for the response, and discards it.
    pub(crate) async fn notify(
        &self,
        agent: &str,
        request: agent_request::Kind,
        timeout: Duration,
    ) {
        self.query_local(&build_query(vec![agent.to_owned()], request, timeout))
            .await;
    }

    /// Queries the target agents that are connected to this member.
    async fn query_local(&self, query: &v1::QueryAgents) -> v1::AgentResponses {
        let request = query.request.clone().unwrap_or_default();
        let connected: Vec<(String, Arc<Channel>)> = {
            let channels = self.channels.lock();
            let latest =
                |name: &String| Some((name.clone(), channels.get(&**name)?.last()?.clone()));
            query.agents.iter().filter_map(latest).collect()
        };

        let calls = connected.into_iter().map(|(name, channel)| {
            let request = request.clone();
            async move {
                let kind = Some(channel.call(request).await);
                (name, v1::AgentResponse { id: 0, kind })
            }
        });
        collect_responses(calls.collect()).await
    }

    /// Queries another member's agents. Returns no responses if the member fails; cluster health
    /// checks report that separately.
    async fn query_member(
        &self,
        member_id: u64,
        query: Bytes,
        timeout: Duration,
    ) -> v1::AgentResponses {
        let response = self
            .cluster
            .query_agents(member_id, query, timeout + MEMBER_GRACE)
            .await;
        let decoded = response
            .map_err(MemberError::Request)
            .and_then(|bytes| v1::AgentResponses::decode(bytes).map_err(MemberError::Decode));
        decoded.unwrap_or_else(|error| {
            tracing::warn!(member = member_id, %error, "failed to query another member's agents");
            v1::AgentResponses::default()
        })
    }
}

impl QueryAgents for AgentRequests {
    fn query(
        &self,
        agents: Vec<String>,
        request: agent_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, BTreeMap<String, Reply>> {
        let query = build_query(agents, request, timeout);

        async move {
            let status = self.cluster.status();
            let encoded = Bytes::from(query.encode_to_vec());
            let others = status
                .members
                .iter()
                .filter(|member| member.member_id != status.member_id);
            let others =
                others.map(|member| self.query_member(member.member_id, encoded.clone(), timeout));
            let (local, others) = tokio::join!(self.query_local(&query), join_all(others));

            // An agent that just reconnected may be registered with two members, but responds
            // through only one. Prefer its response to the other member's error.
            let mut replies = BTreeMap::new();
            for (name, response) in others
                .into_iter()
                .chain([local])
                .flat_map(|batch| batch.responses)
            {
                let should_replace = matches!(replies.get(&name), None | Some(Reply::Error(_)));
                if let Some(reply) = response.kind.filter(|_| should_replace) {
                    replies.insert(name, reply);
                }
            }
            replies
        }
        .boxed()
    }
}

impl AgentQueryHandler for AgentRequests {
    fn handle_query(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, DecodeError>> {
        async move {
            let query = v1::QueryAgents::decode(request)?;
            Ok(self.query_local(&query).await.encode_to_vec().into())
        }
        .boxed()
    }
}

impl Channel {
    async fn call(&self, mut request: v1::AgentRequest) -> Reply {
        if request.kind.is_none() {
            return error_reply("the agent is connected to a member that runs an older release");
        }

        let timeout = Duration::from_millis(request.timeout_millis.into());
        let Some((id, receiver)) = self.pending.lock().add() else {
            return error_reply("the agent has too many pending requests");
        };
        request.id = id;

        let message = v1::ForwardResponse {
            kind: Some(forward_response::Kind::Request(request)),
        };
        let stream = self.stream.upgrade();
        if stream.is_none_or(|stream| stream.try_send(Ok(message)).is_err()) {
            return error_reply("the agent is not reading from its connection");
        }

        match tokio::time::timeout(timeout, receiver).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => error_reply("the agent disconnected"),
            Err(_) => error_reply("the agent did not respond in time"),
        }
    }
}

impl PendingRequests {
    /// Registers a request and returns its ID and reply channel, or `None` if too many are pending.
    fn add(&mut self) -> Option<(u64, oneshot::Receiver<Reply>)> {
        self.by_id.retain(|_, sender| !sender.is_closed());
        if self.by_id.len() >= PENDING_MAX {
            return None;
        }

        let (sender, receiver) = oneshot::channel();
        self.last_id += 1;
        self.by_id.insert(self.last_id, sender);
        Some((self.last_id, receiver))
    }
}

impl Registration {
    /// Delivers a response to the waiting caller. Ignores unsolicited responses.
    pub(crate) fn receive(&self, response: v1::AgentResponse) {
        let Some(sender) = self.channel.pending.lock().by_id.remove(&response.id) else {
            return;
        };

        let is_too_large = response.encoded_len() > RESPONSE_BYTES_MAX;
        let reply = match response.kind {
            _ if is_too_large => error_reply("the agent's response is too large"),
            None => error_reply("the agent's response is empty"),
            Some(Reply::Error(mut reason)) => {
                truncate_with_ellipsis(&mut reason, ERROR_BYTES_MAX);
                Reply::Error(reason)
            }
            Some(reply) => reply,
        };
        // The request may have timed out.
        drop(sender.send(reply));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.channel.pending.lock().by_id.clear();

        let mut channels = self.requests.channels.lock();
        let agent_channels = channels.entry(self.agent.clone()).or_default();
        agent_channels.retain(|channel| !Arc::ptr_eq(channel, &self.channel));
        if agent_channels.is_empty() {
            channels.remove(&self.agent);
        }
    }
}

/// Collects responses as they arrive. Over the size limit, replaces the largest ones with errors,
/// so that a few large responses can't crowd out the rest.
async fn collect_responses(
    mut calls: FuturesUnordered<impl Future<Output = (String, v1::AgentResponse)>>,
) -> v1::AgentResponses {
    let mut responses = BTreeMap::new();
    let mut by_size = BinaryHeap::new();
    let mut total_bytes = 0;

    while let Some((name, response)) = calls.next().await {
        let bytes = response.encoded_len();
        total_bytes += bytes;
        by_size.push((bytes, name.clone()));
        responses.insert(name, response);

        if total_bytes > TOTAL_RESPONSE_BYTES_MAX
            && let Some((bytes, largest)) = by_size.pop()
        {
            total_bytes -= bytes;
            let kind = Some(error_reply("the combined agent responses are too large"));
            responses.insert(largest, v1::AgentResponse { id: 0, kind });
        }
    }
    v1::AgentResponses { responses }
}

fn build_query(
    agents: Vec<String>,
    request: agent_request::Kind,
    timeout: Duration,
) -> v1::QueryAgents {
    let request = v1::AgentRequest {
        id: 0,
        timeout_millis: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
        kind: Some(request),
    };
    v1::QueryAgents {
        agents,
        request: Some(request),
    }
}

fn error_reply(reason: &str) -> Reply {
    Reply::Error(reason.to_owned())
}
