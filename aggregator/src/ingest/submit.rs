//! Entry point for alerts: submits them and waits until a quorum has stored them.

use std::sync::Arc;
use std::time::Instant;

use actix::{Actor as _, Addr, Arbiter, ArbiterHandle};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiercel_history::History;
use tiercel_proto::{capability, v1};
use tiercel_raft::{AdmitResult, Cluster, ProposalForwarding, ProposeError};
use tiercel_state::{Batch, HeartbeatReport};
use tokio::sync::{Semaphore, oneshot, watch};

use super::actor::{BatcherActor, Drain, Submit};
use super::bundles;
use super::earlier_run::AgentLocks;
use super::heartbeats::HeartbeatBuffer;
use super::metrics::IngestMetrics;
use super::parse::Parser;
use super::proposer::{Proposer, ReplyHandle};
use super::rules::RuleRequests;
use super::windows::{Reservation, Windows};
use crate::memory::Budget;
use crate::requests::AgentRequests;

/// The maximum number of activity messages that a member proposes concurrently. This bounds how
/// many can be queued ahead of an alert.
const ACTIVITY_IN_FLIGHT_MAX: usize = 8;

/// Submits alerts to the cluster. Clones share the same batcher.
#[derive(Debug, Clone)]
pub struct AlertSubmitter {
    batcher: Addr<BatcherActor>,
    pub(super) cluster: Cluster,
    pub(crate) budget: Budget,
    pub(super) windows: Windows,
    pub(super) parser: Arc<Parser>,
    pub(super) metrics: Arc<IngestMetrics>,
    heartbeats: Arc<HeartbeatBuffer>,
    pub(super) rule_requests: RuleRequests,
    pub(super) bundle_permits: Arc<Semaphore>,
    pub(super) activity_locks: Arc<AgentLocks>,
    pub(super) activity_permits: Arc<Semaphore>,
    agent_requests: AgentRequests,
    pub(super) verification_locks: Arc<AgentLocks>,
}

/// Starts the batcher on a dedicated thread. While `history` is congested, the leader proposes only
/// critical alerts.
pub fn start(
    cluster: Cluster,
    parser: Parser,
    history: Option<Arc<History>>,
    budget: Budget,
) -> AlertSubmitter {
    start_in(&Arbiter::new().handle(), cluster, parser, history, budget)
}

/// Like [`start`], but runs the batcher on the given actix arbiter.
pub fn start_in(
    arbiter: &ArbiterHandle,
    cluster: Cluster,
    parser: Parser,
    history: Option<Arc<History>>,
    budget: Budget,
) -> AlertSubmitter {
    let heartbeats = Arc::new(HeartbeatBuffer::new(Instant::now()));
    let config = parser.config().clone();

    let proposer = Proposer {
        cluster: cluster.clone(),
        config,
    };
    let actor = BatcherActor::new(proposer, history, budget.queue_bytes);
    let batcher = BatcherActor::start_in_arbiter(arbiter, |_| actor);

    AlertSubmitter {
        batcher,
        agent_requests: AgentRequests::new(cluster.clone()),
        cluster,
        budget,
        windows: Windows::new(budget.queue_bytes),
        parser: Arc::new(parser),
        metrics: Arc::new(IngestMetrics::register()),
        heartbeats,
        rule_requests: RuleRequests::default(),
        bundle_permits: Arc::new(Semaphore::new(bundles::CONCURRENT_CHANGES_MAX)),
        activity_locks: Arc::default(),
        activity_permits: Arc::new(Semaphore::new(ACTIVITY_IN_FLIGHT_MAX)),
        verification_locks: Arc::default(),
    }
}

impl AlertSubmitter {
    /// Returns the heartbeats waiting to be sent to the leader.
    pub fn heartbeats(&self) -> &HeartbeatBuffer {
        &self.heartbeats
    }

    /// Returns the channel for sending requests to connected agents.
    pub fn agent_requests(&self) -> &AgentRequests {
        &self.agent_requests
    }

    /// Returns the alert parser.
    pub fn parser(&self) -> &Parser {
        &self.parser
    }

    /// Returns the cluster's identity and every member's ingest address, voters first.
    pub(super) fn members(&self) -> v1::Members {
        let mut status = self.cluster.status();
        status
            .members
            .sort_by_key(|member| (!member.is_voter, member.member_id));

        v1::Members {
            capabilities: capability::supported(),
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

    /// Returns a watch channel that's notified when [`AlertSubmitter::members`] may have changed.
    pub(super) fn membership(&self) -> watch::Receiver<Option<u64>> {
        self.cluster.membership()
    }

    /// Waits for all earlier submissions to complete.
    pub async fn drain(&self) {
        let (done_tx, done_rx) = oneshot::channel();
        if self.batcher.send(Drain(done_tx)).await.is_ok() {
            // If the actor has stopped, nothing is pending.
            drop(done_rx.await);
        }
    }

    /// Enqueues batches immediately and returns a future for the result. `forwarded` is true if
    /// they came from another member.
    pub(super) fn submit(
        &self,
        batches: Vec<Batch>,
        forwarded: bool,
    ) -> impl Future<Output = Result<AdmitResult, ProposeError>> + Send + use<> {
        self.enqueue(batches, forwarded, None)
    }

    /// Like [`Self::submit`], but for an agent's batch.
    pub(super) fn submit_reserved(
        &self,
        batch: Batch,
        reservation: Reservation,
    ) -> impl Future<Output = Result<AdmitResult, ProposeError>> + Send + use<> {
        self.enqueue(vec![batch], false, Some(reservation))
    }

    fn enqueue(
        &self,
        batches: Vec<Batch>,
        forwarded: bool,
        reservation: Option<Reservation>,
    ) -> impl Future<Output = Result<AdmitResult, ProposeError>> + Send + use<> {
        let (sender, receiver) = oneshot::channel();
        let submit = Submit {
            batches,
            handle: ReplyHandle {
                sender,
                forwarded,
                _reservation: reservation,
            },
        };
        let sent = self.batcher.try_send(submit).map_err(|error| match error {
            actix::prelude::SendError::Full(_) => ProposeError::Busy,
            actix::prelude::SendError::Closed(_) => ProposeError::Stopping,
        });
        async move {
            sent?;
            receiver.await.unwrap_or(Err(ProposeError::Stopping))
        }
    }
}

impl ProposalForwarding for AlertSubmitter {
    fn admit(&self, batches: Vec<Batch>) -> BoxFuture<'_, Result<AdmitResult, ProposeError>> {
        self.submit(batches, true).boxed()
    }

    fn record_heartbeats(&self, heartbeats: Vec<HeartbeatReport>) -> Result<(), ProposeError> {
        self.cluster.ensure_leader()?;
        self.heartbeats.record(heartbeats, Instant::now());
        Ok(())
    }
}
