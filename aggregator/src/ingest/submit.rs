//! Entry point for alerts: submits them and waits until a quorum has stored them.

use std::sync::Arc;
use std::time::Instant;

use actix::{Actor as _, Addr, Arbiter, ArbiterHandle};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiercel_history::History;
use tiercel_proto::v1;
use tiercel_raft::{Admitted, Cluster, ProposalForwarding, ProposeError};
use tiercel_state::{Batch, HeartbeatReport};
use tokio::sync::{Semaphore, oneshot, watch};

use super::actor::{BatcherActor, Drain, Submit};
use super::earlier_run::Turns;
use super::heartbeats::HeartbeatBuffer;
use super::metrics::IngestMetrics;
use super::parse::Parser;
use super::proposer::{Proposer, ReplyHandle};
use super::rules::RuleRequests;
use super::{activity, bundles};
use crate::requests::AgentRequests;

/// Submits alerts to the cluster. Clones share the same batcher.
#[derive(Debug, Clone)]
pub struct AlertSubmitter {
    batcher: Addr<BatcherActor>,
    pub(super) cluster: Cluster,
    pub(super) parser: Arc<Parser>,
    pub(super) metrics: Arc<IngestMetrics>,
    heartbeats: Arc<HeartbeatBuffer>,
    pub(super) rule_requests: RuleRequests,
    pub(super) bundle_permits: Arc<Semaphore>,
    pub(super) activity_turns: Arc<Turns>,
    pub(super) activity_permits: Arc<Semaphore>,
    agent_requests: AgentRequests,
    pub(super) verifications: Arc<Turns>,
}

/// Starts the batcher on a thread of its own. While `history` is congested, the leader proposes
/// only critical alerts.
pub fn start(cluster: Cluster, parser: Parser, history: Option<Arc<History>>) -> AlertSubmitter {
    start_in(&Arbiter::new().handle(), cluster, parser, history)
}

/// Starts the batcher on the thread of this actix arbiter, and returns the handle that submits
/// alerts to it. While `history` is congested, the leader proposes only critical alerts.
pub fn start_in(
    arbiter: &ArbiterHandle,
    cluster: Cluster,
    parser: Parser,
    history: Option<Arc<History>>,
) -> AlertSubmitter {
    let metrics = Arc::new(IngestMetrics::register());
    let heartbeats = Arc::new(HeartbeatBuffer::new(Instant::now()));
    let config = parser.config().clone();

    let proposer = Proposer {
        cluster: cluster.clone(),
        config,
    };
    let actor = BatcherActor::new(proposer, metrics.clone(), history);
    let batcher = BatcherActor::start_in_arbiter(arbiter, |_| actor);

    AlertSubmitter {
        batcher,
        agent_requests: AgentRequests::new(cluster.clone()),
        cluster,
        parser: Arc::new(parser),
        metrics,
        heartbeats,
        rule_requests: RuleRequests::default(),
        bundle_permits: Arc::new(Semaphore::new(bundles::CHANGES_MAX)),
        activity_turns: Arc::default(),
        activity_permits: Arc::new(Semaphore::new(activity::IN_FLIGHT_MAX)),
        verifications: Arc::default(),
    }
}

impl AlertSubmitter {
    /// Heartbeats that the leader does not have yet.
    pub fn heartbeats(&self) -> &HeartbeatBuffer {
        &self.heartbeats
    }

    /// The channel for requests to the agents, whose streams ingest serves.
    pub fn agent_requests(&self) -> &AgentRequests {
        &self.agent_requests
    }

    /// The parser, with the current configuration.
    pub fn parser(&self) -> &Parser {
        &self.parser
    }

    /// Addresses of all members for agents, voters first, and the identity of the cluster.
    pub(super) fn members(&self) -> v1::Members {
        let mut status = self.cluster.status();
        status
            .members
            .sort_by_key(|member| (!member.is_voter, member.node));

        v1::Members {
            addresses: status
                .members
                .into_iter()
                .map(|member| member.member.ingest)
                .collect(),
            cluster_id: status
                .cluster_id
                .map(|id| id.to_string())
                .unwrap_or_default(),
            ancestors: self.cluster.read(|state| {
                state
                    .membership()
                    .ancestors()
                    .map(ToString::to_string)
                    .collect()
            }),
        }
    }

    /// Notifies when [`AlertSubmitter::members`] may have changed.
    pub(super) fn membership(&self) -> watch::Receiver<Option<u64>> {
        self.cluster.membership()
    }

    /// Returns when all earlier submissions have a result.
    pub async fn drain(&self) {
        let (drained, is_drained) = oneshot::channel();
        if self.batcher.send(Drain(drained)).await.is_ok() {
            // If the actor has stopped, nothing is pending.
            drop(is_drained.await);
        }
    }

    /// Hands batches to the batcher at once, and returns a future for their result. `forwarded` is
    /// true if another member has received the batches.
    pub(super) fn submit(
        &self,
        batches: Vec<Batch>,
        forwarded: bool,
    ) -> impl Future<Output = Result<Admitted, ProposeError>> + Send + use<> {
        self.metrics.batches.increment(batches.len() as u64);
        let (answer, answered) = oneshot::channel();
        let submit = Submit {
            batches,
            handle: ReplyHandle { answer, forwarded },
        };
        let sent = self.batcher.try_send(submit).map_err(|error| match error {
            actix::prelude::SendError::Full(_) => ProposeError::Busy,
            actix::prelude::SendError::Closed(_) => ProposeError::Stopping,
        });
        async move {
            sent?;
            answered.await.unwrap_or(Err(ProposeError::Stopping))
        }
    }
}

impl ProposalForwarding for AlertSubmitter {
    fn admit(&self, batches: Vec<Batch>) -> BoxFuture<'_, Result<Admitted, ProposeError>> {
        self.submit(batches, true).boxed()
    }

    fn record_heartbeats(&self, heartbeats: Vec<HeartbeatReport>) -> Result<(), ProposeError> {
        self.cluster.leads()?;
        self.heartbeats.record(heartbeats, Instant::now());
        Ok(())
    }
}
