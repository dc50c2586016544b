//! The batcher as an actor: collects submitted batches, proposes them and returns the results.

use std::sync::Arc;
use std::time::Instant;

use actix::prelude::*;
use futures::FutureExt as _;
use tiercel_history::History;
use tiercel_raft::ProposeError;
use tiercel_state::Batch;
use tokio::sync::oneshot;

use super::batcher::{
    Batcher, FOLLOWING_IN_FLIGHT_MAX, LEADING_IN_FLIGHT_MAX, Submission, Urgency,
};
use super::metrics::IngestMetrics;
use super::proposer::{Proposer, ReplyHandle};
use crate::progress;

/// Limit for messages in the mailbox. The batcher limits the submitted bytes. When the mailbox is
/// full, the agent is asked to retry later.
const MAILBOX_MESSAGES_MAX: usize = 1024;

/// Asks the actor to propose batches, and to send the result to `handle`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Submit {
    pub(super) batches: Vec<Batch>,
    pub(super) handle: ReplyHandle,
}

/// Replies when all earlier submissions have a result.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Drain(pub(super) oneshot::Sender<()>);

/// Checks whether a proposal is due.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Flush;

/// Collects submissions into proposals.
pub(super) struct BatcherActor {
    batcher: Batcher<ReplyHandle>,
    proposer: Proposer,
    metrics: Arc<IngestMetrics>,
    history: Option<Arc<History>>,
    drains: Vec<oneshot::Sender<()>>,
    /// Whether a timer for [`Flush`] is set.
    will_flush: bool,
}

impl BatcherActor {
    pub(super) fn new(
        proposer: Proposer,
        metrics: Arc<IngestMetrics>,
        history: Option<Arc<History>>,
    ) -> Self {
        Self {
            batcher: Batcher::new(),
            proposer,
            metrics,
            history,
            drains: Vec::new(),
            will_flush: false,
        }
    }

    /// Proposes all submissions that are due, and sets a timer for the rest.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let leads = self.proposer.leads();
        // Pause while the leader's history is congested. Archives read from that history, so it
        // must not drop alerts. Agents keep their alerts meanwhile.
        let is_congested = leads && self.history.as_deref().is_some_and(History::is_congested);
        self.batcher.set_paused(is_congested);

        let in_flight_max = if leads {
            LEADING_IN_FLIGHT_MAX
        } else {
            FOLLOWING_IN_FLIGHT_MAX
        };
        while let Some((urgency, taken)) = self.batcher.take(in_flight_max, Instant::now()) {
            self.propose(urgency, taken, ctx);
        }

        if let Some(wait) = self.batcher.due_in(Instant::now())
            && !wait.is_zero()
            && !self.will_flush
        {
            ctx.notify_later(Flush, wait);
            self.will_flush = true;
        }

        // Each of `drains` is a caller that waits until nothing is pending any more.
        if self.batcher.is_idle() {
            for drain in self.drains.drain(..) {
                // The caller may have timed out.
                drain.send(()).ok();
            }
        }
        self.metrics
            .pending_bytes
            .set(self.batcher.pending_bytes() as f64);
    }

    /// Proposes the submissions as one command, and tells the batcher when the proposal has ended.
    fn propose(
        &mut self,
        urgency: Urgency,
        taken: Vec<Submission<ReplyHandle>>,
        ctx: &mut Context<Self>,
    ) {
        self.metrics.proposals.increment(1);
        let items: usize = taken
            .iter()
            .flat_map(|submission| &submission.batches)
            .map(|batch| batch.items.len())
            .sum();
        self.metrics.proposed_items.increment(items as u64);

        let mut proposal = Box::pin(self.proposer.clone().propose(taken));
        // The first poll submits the proposal, so proposals keep their order regardless of later
        // polling.
        if (&mut proposal).now_or_never().is_some() {
            self.batcher.finished(urgency);
            return;
        }
        ctx.spawn(proposal.into_actor(self).map(move |(), actor, ctx| {
            actor.batcher.finished(urgency);
            actor.flush(ctx);
        }));
    }
}

impl Actor for BatcherActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MESSAGES_MAX);
        progress::report(ctx, self.proposer.cluster.components().clone(), "batcher");
    }

    /// Ends the thread, which runs only this actor.
    fn stopped(&mut self, _: &mut Self::Context) {
        Arbiter::current().stop();
    }
}

impl Handler<Submit> for BatcherActor {
    type Result = ();

    fn handle(&mut self, submit: Submit, ctx: &mut Self::Context) {
        if let Err(handle) = self
            .batcher
            .add(submit.handle, submit.batches, Instant::now())
        {
            drop(handle.answer.send(Err(ProposeError::Busy)));
        }
        self.flush(ctx);
    }
}

impl Handler<Flush> for BatcherActor {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        self.will_flush = false;
        self.flush(ctx);
    }
}

impl Handler<Drain> for BatcherActor {
    type Result = ();

    fn handle(&mut self, drain: Drain, ctx: &mut Self::Context) {
        self.drains.push(drain.0);
        self.flush(ctx);
    }
}
