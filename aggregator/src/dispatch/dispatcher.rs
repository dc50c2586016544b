//! Starts and wakes a worker for each receiver. Also expires the notification claims left by
//! previous leaders, and commits clock ticks, which trigger scheduled work in the replicated state.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use actix::prelude::*;
use futures::StreamExt as _;
use futures::future::join_all;
use tiercel_alert::Text;
use tiercel_health::Check;
use tiercel_raft::{Leadership, ProposeError};
use tiercel_state::{Author, AuthorKind, Command, NotificationId, Owner, UserAction};
use tokio::sync::oneshot;
use tokio_stream::wrappers::WatchStream;
use tracing::{info, warn};

use super::claim_store::ClaimStore;
use super::expired_claims::ClaimExpiryTracker;
use super::receiver_worker::{ReceiverWorker, Shutdown, Wake};
use super::relay::Relay;
use crate::progress;

/// How often to check for due notifications.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const MAILBOX_MESSAGES_MAX: usize = 16;

/// Starts the dispatcher on the current actix arbiter. It sends notifications only while this
/// member is the leader.
pub fn start(relay: Relay) -> Dispatch {
    let dispatcher = Dispatcher {
        claim_store: ClaimStore::new(relay.cluster.clone()),
        relay,
        workers: BTreeMap::new(),
        claim_expiry: ClaimExpiryTracker::default(),
        proposing: false,
        shutting_down: false,
    };
    Dispatch {
        dispatcher: dispatcher.start(),
    }
}

/// The running dispatcher.
#[derive(Debug, Clone)]
pub struct Dispatch {
    dispatcher: Addr<Dispatcher>,
}

impl Dispatch {
    /// Prevents new delivery attempts, and waits for the results of in-flight attempts to be
    /// committed.
    pub async fn shutdown(&self) {
        let (done_tx, done_rx) = oneshot::channel();
        if self.dispatcher.send(ShutdownAll(done_tx)).await.is_ok() {
            // An error means that the actor has stopped.
            drop(done_rx.await);
        }
    }
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
struct ShutdownAll(oneshot::Sender<()>);

/// The actor that controls the workers.
pub(super) struct Dispatcher {
    claim_store: ClaimStore,
    relay: Relay,
    workers: BTreeMap<Text, Addr<ReceiverWorker>>,
    claim_expiry: ClaimExpiryTracker,
    /// Whether a command from [`Self::propose_maintenance`] is being committed.
    proposing: bool,
    shutting_down: bool,
}

/// Signals that a notification was queued.
struct NotificationsPending;

/// Signals a leader change.
struct LeadershipChanged(Leadership);

impl Dispatcher {
    fn poll(&mut self, ctx: &mut Context<Self>) {
        if self.shutting_down {
            return;
        }
        let Some(owner) = self.claim_store.owner() else {
            self.claim_expiry.clear();
            return;
        };
        self.wake_workers();
        if !self.proposing {
            self.propose_maintenance(owner, ctx);
        }
    }

    /// Wakes workers that have pending notifications.
    fn wake_workers(&mut self) {
        let pending: Vec<Text> = self
            .claim_store
            .cluster
            .read(|state| state.pending_receivers().cloned().collect());

        for receiver in pending {
            let worker = self.workers.entry(receiver.clone()).or_insert_with(|| {
                ReceiverWorker::new(receiver, self.relay.clone(), self.claim_store.clone()).start()
            });
            // If the mailbox is full, it already contains a `Wake`.
            drop(worker.try_send(Wake));
        }
    }

    fn is_at_most_once(&self, id: NotificationId) -> bool {
        let receiver = self
            .claim_store
            .cluster
            .read(|state| state.notification_receiver(id).cloned());
        receiver.is_some_and(|receiver| self.relay.config.get().is_at_most_once(&receiver))
    }

    /// Proposes at most one maintenance command. In priority order: expire previous leaders'
    /// claims, confirm a clock jump, or tick the clock if the state has work due.
    fn propose_maintenance(&mut self, owner: Owner, ctx: &mut Context<Self>) {
        let at = self.claim_store.now();
        let (claims, tick_due) = self.claim_store.cluster.read(|state| {
            let claims: Vec<_> = state.open_claims().collect();
            (claims, state.next_due() <= at)
        });
        let attempts = self
            .claim_expiry
            .find_expired(claims, owner, Instant::now());

        let command = if !attempts.is_empty() {
            info!(
                count = attempts.len(),
                "expiring the previous leader's claims"
            );

            // An expired attempt may have been delivered, so don't retry it for at-most-once
            // receivers.
            let (to_fail, to_retry) = attempts
                .into_iter()
                .partition(|(id, _)| self.is_at_most_once(*id));
            Command::ExpireClaims {
                at,
                to_retry,
                to_fail,
            }
        } else if self.claim_store.cluster.may_confirm_jump() {
            Command::UserAction {
                at,
                author: Author::new(AuthorKind::Member, self.claim_store.cluster.name()),
                action: UserAction::ConfirmTime { time: at },
            }
        } else if tick_due {
            Command::Tick { at }
        } else {
            return;
        };

        self.proposing = true;
        let cluster = self.claim_store.cluster.clone();
        let proposal = async move { cluster.propose(command).await };
        ctx.spawn(proposal.into_actor(self).map(|result, dispatcher, _| {
            dispatcher.proposing = false;
            match result {
                Ok(_) | Err(ProposeError::NotLeader { .. } | ProposeError::Stopping) => {}
                Err(error) => warn!(%error, "failed to commit maintenance command"),
            }
        }));
    }
}

impl Actor for Dispatcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MESSAGES_MAX);
        ctx.add_stream(
            WatchStream::new(self.claim_store.cluster.notifications_pending())
                .map(|_| NotificationsPending),
        );
        ctx.add_stream(
            WatchStream::new(self.claim_store.cluster.leadership()).map(LeadershipChanged),
        );
        ctx.run_interval(POLL_INTERVAL, |dispatcher, ctx| {
            dispatcher.relay.update_health();
            dispatcher.poll(ctx);
        });
        // The workers run on the same thread, so this also detects a stuck worker.
        progress::report(
            ctx,
            self.claim_store.cluster.components().clone(),
            Check::Dispatcher,
        );
    }
}

impl StreamHandler<NotificationsPending> for Dispatcher {
    fn handle(&mut self, _: NotificationsPending, ctx: &mut Self::Context) {
        self.poll(ctx);
    }

    /// The stream ends on shutdown. Keep the actor running, because [`Dispatch::shutdown`] waits
    /// for its response.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl StreamHandler<LeadershipChanged> for Dispatcher {
    fn handle(&mut self, change: LeadershipChanged, ctx: &mut Self::Context) {
        match change.0 {
            Leadership::Local { .. } => self.poll(ctx),
            Leadership::Remote { .. } | Leadership::Unknown => self.claim_expiry.clear(),
        }
    }

    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<ShutdownAll> for Dispatcher {
    type Result = ();

    fn handle(&mut self, shutdown: ShutdownAll, ctx: &mut Self::Context) {
        self.shutting_down = true;
        let workers: Vec<_> = std::mem::take(&mut self.workers).into_values().collect();

        let shutdown_all = async move {
            let shutdowns = workers.iter().map(async |worker| {
                let (done_tx, done_rx) = oneshot::channel();
                if worker.send(Shutdown(done_tx)).await.is_ok() {
                    drop(done_rx.await);
                }
            });
            join_all(shutdowns).await;
            shutdown.0.send(()).ok();
        };
        ctx.spawn(shutdown_all.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}
