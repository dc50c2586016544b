//! The batcher actor, which collects submitted batches, proposes them and returns the results.

use std::sync::Arc;
use std::time::Instant;

use actix::prelude::*;
use futures::FutureExt as _;
use tiercel_health::Check;
use tiercel_history::History;
use tiercel_raft::ProposeError;
use tiercel_state::Batch;
use tokio::sync::oneshot;

use super::batcher::{Batcher, FOLLOWER_IN_FLIGHT_MAX, LEADER_IN_FLIGHT_MAX, Submission, Urgency};
use super::proposer::{Proposer, ReplyHandle};
use crate::progress;

/// The mailbox capacity. Agents must retry later when the mailbox is full. The batcher enforces a
/// separate byte limit.
const MAILBOX_MESSAGES_MAX: usize = 1024;

/// Proposes `batches` and sends the result to `handle`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Submit {
    pub(super) batches: Vec<Batch>,
    pub(super) handle: ReplyHandle,
}

/// Replies once all earlier submissions have completed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Drain(pub(super) oneshot::Sender<()>);

/// Proposes any submissions that are due.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Flush;

/// Collects submissions into proposals.
pub(super) struct BatcherActor {
    batcher: Batcher<ReplyHandle>,
    proposer: Proposer,
    history: Option<Arc<History>>,
    drain_waiters: Vec<oneshot::Sender<()>>,
    flush_scheduled: bool,
}

impl BatcherActor {
    pub(super) fn new(
        proposer: Proposer,
        history: Option<Arc<History>>,
        queue_bytes: usize,
    ) -> Self {
        Self {
            batcher: Batcher::new(queue_bytes),
            proposer,
            history,
            drain_waiters: Vec::new(),
            flush_scheduled: false,
        }
    }

    /// Proposes all submissions that are due, and sets a timer for the rest.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let is_leader = self.proposer.is_leader();
        // Pause non-critical alerts while the leader's history is congested. Archives read from the
        // history, so it must not drop alerts. Agents hold on to their alerts in the meantime.
        let is_congested = is_leader && self.history.as_deref().is_some_and(History::is_congested);
        self.batcher.set_paused(is_congested);

        let in_flight_max = if is_leader {
            LEADER_IN_FLIGHT_MAX
        } else {
            FOLLOWER_IN_FLIGHT_MAX
        };
        while let Some((urgency, submissions)) = self.batcher.take(in_flight_max, Instant::now()) {
            self.propose(urgency, submissions, ctx);
        }

        if let Some(wait) = self.batcher.due_in(Instant::now())
            && !wait.is_zero()
            && !self.flush_scheduled
        {
            ctx.notify_later(Flush, wait);
            self.flush_scheduled = true;
        }

        if self.batcher.is_idle() {
            for waiter in self.drain_waiters.drain(..) {
                // The caller may have timed out.
                waiter.send(()).ok();
            }
        }
    }

    /// Proposes the submissions as one command and notifies the batcher on completion.
    fn propose(
        &mut self,
        urgency: Urgency,
        submissions: Vec<Submission<ReplyHandle>>,
        ctx: &mut Context<Self>,
    ) {
        let mut proposal = Box::pin(self.proposer.clone().propose(submissions));
        // The first poll submits the proposal. Polling here keeps proposals in order, regardless of
        // how their futures are scheduled later.
        if (&mut proposal).now_or_never().is_some() {
            self.batcher.finish_proposal(urgency);
            return;
        }
        ctx.spawn(proposal.into_actor(self).map(move |(), actor, ctx| {
            actor.batcher.finish_proposal(urgency);
            actor.flush(ctx);
        }));
    }
}

impl Actor for BatcherActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MESSAGES_MAX);
        progress::report(
            ctx,
            self.proposer.cluster.components().clone(),
            Check::Batcher,
        );
    }

    /// Stops this actor's dedicated thread.
    fn stopped(&mut self, _: &mut Self::Context) {
        Arbiter::current().stop();
    }
}

impl Handler<Submit> for BatcherActor {
    type Result = ();

    fn handle(&mut self, submit: Submit, ctx: &mut Self::Context) {
        let Submit { handle, batches } = submit;
        let added = if handle.forwarded {
            self.batcher.add_forwarded(handle, batches, Instant::now())
        } else {
            self.batcher.add(handle, batches, Instant::now())
        };
        if let Err(handle) = added {
            drop(handle.sender.send(Err(ProposeError::Busy)));
        }
        self.flush(ctx);
    }
}

impl Handler<Flush> for BatcherActor {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        self.flush_scheduled = false;
        self.flush(ctx);
    }
}

impl Handler<Drain> for BatcherActor {
    type Result = ();

    fn handle(&mut self, drain: Drain, ctx: &mut Self::Context) {
        self.drain_waiters.push(drain.0);
        self.flush(ctx);
    }
}
