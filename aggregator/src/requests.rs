//! The channel for requests to agents: any member can ask any agent.
//!
//! An agent keeps one stream to one member. A request goes to all members, and each passes it to those
//! of the wanted agents that are connected to it. Nothing of this passes Raft, and nothing is stored.
//!
//! Overflow policy: an agent that is slow, has too many requests open or answers too much gets an error
//! in place of its answer. It delays the result at most until the deadline, and changes no other answer.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prost::{DecodeError, Message as _};
use tiercel_alert::Text;
use tiercel_api::QueryAgents;
use tiercel_proto::journal::{RESPONSE_BYTES_MAX, shorten};
use tiercel_proto::v1::{self, agent_request, agent_response, forward_response};
use tiercel_raft::{Cluster, PassToAgents, PeerRequestError};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// Limit for the requests that one agent has not answered yet.
const OPEN_MAX: usize = 16;

/// Limit for the answers of the agents of one member. It fits into a message between members.
const ANSWERS_BYTES_MAX: usize = 6 << 20;

/// Limit for an error of an agent.
const ERROR_BYTES_MAX: usize = 200;

/// The time that another member gets for passing on the answers of its agents, in addition to the
/// timeout of those agents.
const MEMBER_GRACE: Duration = Duration::from_secs(1);

type Stream = mpsc::Sender<Result<v1::ForwardResponse, Status>>;
type Answer = agent_response::Kind;

/// Why another member returned no answers from its agents.
#[derive(Debug, thiserror::Error)]
enum MemberError {
    #[error(transparent)]
    Request(PeerRequestError),
    #[error(transparent)]
    Decode(DecodeError),
}

/// The agents that are connected to this member. Clones share them.
#[derive(Debug, Clone)]
pub struct AgentRequests {
    cluster: Cluster,
    /// The streams of each agent, the latest last. An earlier one is usually about to time out.
    channels: Arc<Mutex<HashMap<Text, Vec<Arc<Channel>>>>>,
}

/// The requests on the stream of one agent.
#[derive(Debug)]
struct Channel {
    /// A weak sender, so that the stream ends with its session.
    stream: mpsc::WeakSender<Result<v1::ForwardResponse, Status>>,
    open: Mutex<OpenRequests>,
}

#[derive(Debug, Default)]
struct OpenRequests {
    last_id: u64,
    by_id: HashMap<u64, oneshot::Sender<Answer>>,
}

/// Makes an agent reachable until it is dropped.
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
            open: Mutex::default(),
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

    /// Sends a request to an agent of this member, and waits until it has answered anything.
    pub(crate) async fn tell(&self, agent: &str, request: agent_request::Kind, timeout: Duration) {
        self.ask_here(&question(vec![agent.to_owned()], request, timeout))
            .await;
    }

    /// Asks those of the wanted agents that are connected to this member.
    async fn ask_here(&self, wanted: &v1::QueryAgents) -> v1::AgentResponses {
        let request = wanted.request.clone().unwrap_or_default();
        let connected: Vec<(String, Arc<Channel>)> = {
            let channels = self.channels.lock();
            let latest =
                |name: &String| Some((name.clone(), channels.get(&**name)?.last()?.clone()));
            wanted.agents.iter().filter_map(latest).collect()
        };

        let asked = connected.into_iter().map(|(name, channel)| {
            let request = request.clone();
            async move {
                let kind = Some(channel.ask(request).await);
                (name, v1::AgentResponse { id: 0, kind })
            }
        });
        let mut responses = join_all(asked).await;

        // The shortest answers are kept, so that a few talkative agents cannot displace the others.
        responses.sort_by_cached_key(|(_, response)| response.encoded_len());
        let mut bytes = 0;
        for (_, response) in &mut responses {
            bytes += response.encoded_len();
            if bytes > ANSWERS_BYTES_MAX {
                response.kind = Some(error("the answers of all agents together are too large"));
            }
        }
        v1::AgentResponses {
            responses: responses.into_iter().collect(),
        }
    }

    /// Asks the agents of another member. A member that fails has no answers; its failure shows in the health
    /// of the cluster.
    async fn ask_member(&self, node: u64, wanted: Bytes, timeout: Duration) -> v1::AgentResponses {
        let answer = self
            .cluster
            .query_agents(node, wanted, timeout + MEMBER_GRACE)
            .await;
        let decoded = answer
            .map_err(MemberError::Request)
            .and_then(|bytes| v1::AgentResponses::decode(bytes).map_err(MemberError::Decode));
        decoded.unwrap_or_else(|error| {
            tracing::warn!(node, %error, "failed to ask the agents of another member");
            v1::AgentResponses::default()
        })
    }
}

impl QueryAgents for AgentRequests {
    fn ask(
        &self,
        agents: Vec<String>,
        request: agent_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, BTreeMap<String, Answer>> {
        let wanted = question(agents, request, timeout);

        async move {
            let status = self.cluster.status();
            let encoded = Bytes::from(wanted.encode_to_vec());
            let others = status.members.iter().filter(|it| it.node != status.node);
            let others = others.map(|it| self.ask_member(it.node, encoded.clone(), timeout));
            let (own, others) = tokio::join!(self.ask_here(&wanted), join_all(others));

            // An agent that has just moved is known to two members. Only one of them has an answer.
            let mut answers = BTreeMap::new();
            for (name, response) in others.into_iter().chain([own]).flat_map(|it| it.responses) {
                let is_better = matches!(answers.get(&name), None | Some(Answer::Error(_)));
                if let Some(answer) = response.kind.filter(|_| is_better) {
                    answers.insert(name, answer);
                }
            }
            answers
        }
        .boxed()
    }
}

impl PassToAgents for AgentRequests {
    fn pass(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, DecodeError>> {
        async move {
            let wanted = v1::QueryAgents::decode(request)?;
            Ok(self.ask_here(&wanted).await.encode_to_vec().into())
        }
        .boxed()
    }
}

impl Channel {
    async fn ask(&self, mut request: v1::AgentRequest) -> Answer {
        let timeout = Duration::from_millis(request.timeout_millis.into());
        let Some((id, answered)) = self.open.lock().add() else {
            return error("it has too many requests that it has not answered");
        };
        request.id = id;

        let message = v1::ForwardResponse {
            kind: Some(forward_response::Kind::Request(request)),
        };
        let stream = self.stream.upgrade();
        if stream.is_none_or(|stream| stream.try_send(Ok(message)).is_err()) {
            return error("it does not read its connection");
        }

        match tokio::time::timeout(timeout, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => error("its connection has ended"),
            Err(_) => error("it did not answer in time"),
        }
    }
}

impl OpenRequests {
    /// Returns the ID of a new request and the receiver of its answer, unless too many are open.
    fn add(&mut self) -> Option<(u64, oneshot::Receiver<Answer>)> {
        self.by_id.retain(|_, waiting| !waiting.is_closed());
        if self.by_id.len() >= OPEN_MAX {
            return None;
        }

        let (answer, answered) = oneshot::channel();
        self.last_id += 1;
        self.by_id.insert(self.last_id, answer);
        Some((self.last_id, answered))
    }
}

impl Registration {
    /// Passes a response of the agent to whoever waits for it. Any other response is ignored.
    pub(crate) fn receive(&self, response: v1::AgentResponse) {
        let Some(waiting) = self.channel.open.lock().by_id.remove(&response.id) else {
            return;
        };

        let is_too_large = response.encoded_len() > RESPONSE_BYTES_MAX;
        let answer = match response.kind {
            _ if is_too_large => error("its answer is too large"),
            None => error("its answer is empty"),
            Some(Answer::Error(mut reason)) => {
                shorten(&mut reason, ERROR_BYTES_MAX);
                Answer::Error(reason)
            }
            Some(answer) => answer,
        };
        // The request may have timed out.
        drop(waiting.send(answer));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.channel.open.lock().by_id.clear();

        let mut channels = self.requests.channels.lock();
        let of_agent = channels.entry(self.agent.clone()).or_default();
        of_agent.retain(|channel| !Arc::ptr_eq(channel, &self.channel));
        if of_agent.is_empty() {
            channels.remove(&self.agent);
        }
    }
}

fn question(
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

fn error(reason: &str) -> Answer {
    Answer::Error(reason.to_owned())
}
