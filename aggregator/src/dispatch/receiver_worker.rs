//! The worker of one receiver, as an actor: claims due notifications, sends them, and commits the
//! results.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::prelude::*;
use tiercel_aggregator_config::{CurrentConfig, SharedConfig};
use tiercel_alert::Text;
use tiercel_health::{Component, LOSS_SHOWN, State};
use tiercel_notify::{DeliveryError, Notifier as _, Receiver as _};
use tiercel_state::{
    AttemptResult, Completion, FailureReason, NotificationEvent, NotificationId, Owner, UnixMillis,
};
use tokio::sync::oneshot;
use tracing::{debug, info, warn};

use super::circuit_breaker::{ATTEMPTS_MAX, CircuitBreaker, delay};
use super::claim_store::ClaimStore;
use super::refusals::{Delivery, deliver};
use super::rejections::{Rejection, Rejections};
use super::window::Window;

/// Limit for messages in the mailbox. A few are enough, because one [`Wake`] does the work of many.
const MAILBOX_MESSAGES_MAX: usize = 4;

/// A claim is valid for the timeout of an attempt plus this margin, which leaves time to commit the
/// claim and the result.
const CLAIM_MARGIN: Duration = Duration::from_secs(3);

/// An attempt must end this long before its claim expires. It does not start if less time is left.
const START_MARGIN: Duration = Duration::from_secs(1);

/// Notifications are retried for one day.
const RETRY_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Limit for the length of an error text that is committed to the Raft log.
const ERROR_BYTES_MAX: usize = 512;

/// From this attempt on, even an error that looks like an outage, such as status 500, is suspected
/// of being caused by the content of the notification.
const SUSPICIOUS_ATTEMPT: u32 = 3;

/// There may be due notifications.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

/// Asks the worker to start no more attempts, and to respond when the current ones are completed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Shutdown(pub(super) oneshot::Sender<()>);

/// A granted claim for one attempt.
#[derive(Debug, Clone, Copy)]
struct Claim {
    owner: Owner,
    id: NotificationId,
    attempt: u32,
    /// When the claim expires. Afterwards another leader may send the notification.
    valid_until: Instant,
}

/// The result of a claim, which is not committed yet.
struct Finished {
    /// The leader that holds the claim.
    owner: Owner,
    completion: Completion,
    /// The time of the log from which the delay of a retry was counted.
    scheduled_at: UnixMillis,
}

impl Finished {
    /// Gives a claim back whose attempt never started. The notification is due again at once.
    fn unsent(owner: Owner, id: NotificationId, attempt: u32, now: UnixMillis) -> Self {
        let result = AttemptResult::Retry {
            due: now,
            may_have_arrived: false,
            was_rejected: false,
            error: "the claim expired before the attempt started".into(),
        };
        Self {
            owner,
            completion: Completion {
                id,
                attempt,
                result,
            },
            scheduled_at: now,
        }
    }
}

/// Delivers to one receiver.
pub(super) struct ReceiverWorker {
    receiver: Text,
    config: CurrentConfig,
    claim_store: ClaimStore,
    circuit_breaker: CircuitBreaker,
    rejections: Rejections,
    window: Window,
    /// Claims whose attempts have not started, in order.
    ready: VecDeque<Claim>,
    /// The attempts in progress, each as its notification and the number of the attempt.
    under_way: BTreeSet<(NotificationId, u32)>,
    /// Whether a claim is being proposed.
    claiming: bool,
    /// Results that are waiting to be committed.
    ended: Vec<Finished>,
    /// Whether results are being committed.
    recording: bool,
    /// Where to report the end of a shutdown, once it was requested.
    shutdown: Option<oneshot::Sender<()>>,
    /// Whether a timer is set for the end of the pause of the circuit breaker.
    will_poll: bool,
    /// When a user last requested a retry. Each request ends the pause only once.
    retried_at: Option<UnixMillis>,
}

impl ReceiverWorker {
    pub(super) fn new(receiver: Text, config: CurrentConfig, claim_store: ClaimStore) -> Self {
        Self {
            receiver,
            config,
            claim_store,
            circuit_breaker: CircuitBreaker::default(),
            rejections: Rejections::default(),
            window: Window::default(),
            ready: VecDeque::new(),
            under_way: BTreeSet::new(),
            claiming: false,
            ended: Vec::new(),
            recording: false,
            shutdown: None,
            will_poll: false,
            retried_at: None,
        }
    }

    /// Starts attempts, and commits results and claims.
    fn poll(&mut self, ctx: &mut Context<Self>) {
        let retry_requested_at = self.claim_store.retry_requested_at(&self.receiver);
        if retry_requested_at > self.retried_at {
            self.retried_at = retry_requested_at;
            self.circuit_breaker.end_pause();
        }

        self.begin_ready(ctx);
        self.record(ctx);
        if self.shutdown.is_some() {
            return self.maybe_shut_down();
        }

        let Some(owner) = self.claim_store.owner() else {
            return;
        };
        self.release_unused(owner);
        self.wait_out_pause(ctx);
        if !self.claiming {
            self.claim(owner, ctx);
        }
    }

    /// Starts the attempts of granted claims. During a pause or a shutdown, it releases the claims
    /// instead.
    fn begin_ready(&mut self, ctx: &mut Context<Self>) {
        let attempts_max = self.circuit_breaker.attempts_max(Instant::now());
        if attempts_max == 0 || self.shutdown.is_some() {
            self.window = Window::default();
            let unused = std::mem::take(&mut self.ready);
            let now = self.claim_store.now();
            for claim in unused {
                self.ended
                    .push(Finished::unsent(claim.owner, claim.id, claim.attempt, now));
            }
        }

        while self.under_way.len() < attempts_max
            && let Some(claim) = self.ready.pop_front()
        {
            self.send(claim, ctx);
        }
    }

    /// Claims due notifications in advance, so that the receiver stays busy while the next claim is
    /// committed. All notifications of one call share a log entry. The window is the number of
    /// claims that this worker may hold, both `ready` to be sent and `under_way`.
    fn claim(&mut self, owner: Owner, ctx: &mut Context<Self>) {
        let config = self.config.get();
        let Some(notifier) = config.notifier(&self.receiver) else {
            return;
        };

        // The circuit breaker allows fewer concurrent attempts while the receiver is failing.
        let attempts_max = self.circuit_breaker.attempts_max(Instant::now());
        // If this node fails, the results of all its claims are unknown. So nothing is claimed in
        // advance for a receiver that is failing, or that must not get a notification twice.
        let avoids_advance_claims = attempts_max < ATTEMPTS_MAX || notifier.is_at_most_once();
        let claims_max = if avoids_advance_claims {
            attempts_max
        } else {
            self.window.claims_max()
        };

        // Claim many notifications per log entry: wait until half of the window is free, unless the
        // receiver would be idle meanwhile.
        let claimed = self.ready.len() + self.under_way.len();
        let room = claims_max.saturating_sub(claimed);
        let has_idle_slot = self.ready.is_empty() && self.under_way.len() < attempts_max;
        if room == 0 || (claimed > claims_max / 2 && !has_idle_slot) {
            return;
        }

        let due = self.claim_store.due(&self.receiver, room);
        if due.is_empty() {
            return;
        }

        self.claiming = true;
        let fills_window = due.len() == room && !avoids_advance_claims;
        let valid = notifier.timeout() + CLAIM_MARGIN;
        let valid_until = Instant::now() + valid;
        let claim = self.claim_store.clone().claim(owner, valid, due);
        ctx.spawn(claim.into_actor(self).map(move |granted, worker, ctx| {
            worker.claiming = false;

            // The window grows if the receiver has almost run out of work during this commit, and
            // shrinks if much is left.
            if fills_window {
                let uncompleted = worker.ready.len() + worker.under_way.len();
                worker.window.granted(uncompleted);
            }
            let granted = granted.into_iter().map(|(id, attempt)| Claim {
                owner,
                id,
                attempt,
                valid_until,
            });
            worker.ready.extend(granted);
            worker.poll(ctx);
        }));
    }

    fn send(&mut self, claim: Claim, ctx: &mut Context<Self>) {
        let key = (claim.id, claim.attempt);
        self.under_way.insert(key);
        let doubts_outage = self.circuit_breaker.is_open() || claim.attempt >= SUSPICIOUS_ATTEMPT;
        let attempt = attempt(
            self.claim_store.clone(),
            self.config.get(),
            claim,
            doubts_outage,
        );
        ctx.spawn(attempt.into_actor(self).map(move |end, worker, ctx| {
            worker.under_way.remove(&key);
            if let Some(end) = end {
                let result = worker.evaluate(key, end);
                worker.ended.push(Finished {
                    owner: claim.owner,
                    completion: Completion {
                        id: claim.id,
                        attempt: claim.attempt,
                        result,
                    },
                    scheduled_at: worker.claim_store.now(),
                });
            }
            worker.poll(ctx);
        }));
    }

    /// Evaluates the result of an attempt, for the notification and for the circuit breaker.
    fn evaluate(&mut self, (id, attempt): (NotificationId, u32), end: End) -> AttemptResult {
        let failure = match end.result {
            Ok(reference) => {
                if end.is_sent {
                    self.record_success(id, attempt);
                }
                let Some(refusal) = end.refusal else {
                    return AttemptResult::Delivered { reference };
                };

                let error = cut(refusal.to_string());
                let receiver = &*self.receiver;
                warn!(receiver, %id, attempt, %error, "notification was rejected, sent a minimal one and moved it to dead letters");
                return AttemptResult::DeliveredMinimal { reference, error };
            }
            Err(failure) => failure,
        };

        // A rejected alert may be retried, because the receiver may be at fault. `rejections`
        // decides: the rejection is `Final` if the receiver has accepted another notification since
        // the previous one, and `Repeated` if it has not. A rejected update of an earlier message
        // is always final.
        let error = cut(failure.to_string());
        let (asked_pause, may_have_arrived, rejection) = match failure {
            DeliveryError::Retryable {
                after,
                may_have_arrived,
                ..
            } => (after, may_have_arrived, None),
            DeliveryError::Permanent { .. } if end.is_alert => {
                (None, false, Some(self.rejections.rejected(id)))
            }
            DeliveryError::Permanent { .. } => (None, false, Some(Rejection::Final)),
        };

        let random = &mut rand::rng();
        // A repeated rejection must not pause the receiver: only other notifications can show
        // whether it works.
        if rejection != Some(Rejection::Repeated) {
            self.circuit_breaker
                .failed(asked_pause, Instant::now(), random);
        }

        let receiver = &*self.receiver;
        let component = Component::name_of_receiver(receiver);
        let components = self.claim_store.cluster.components();
        let now = self.claim_store.now();

        // The notification is given up for one of three reasons, and is otherwise retried.
        let (reason, why) = if rejection == Some(Rejection::Final) {
            (
                FailureReason::Rejected,
                "rejected by the receiver, moved to dead letters",
            )
        } else if may_have_arrived && end.is_at_most_once {
            (
                FailureReason::ResultUnknown,
                "result unknown, not retried because of at-most-once delivery",
            )
        } else if self.claim_store.cluster.expiry_time() >= end.renewed_at.plus(RETRY_AGE_MAX) {
            (
                FailureReason::Expired,
                "not delivered within 24 h, moved to dead letters",
            )
        } else {
            warn!(receiver, %id, attempt, %error, "failed to deliver notification, retrying");
            components.set(&component, State::Failed, &error);
            let wait = asked_pause.unwrap_or_default().max(delay(attempt, random));
            return AttemptResult::Retry {
                due: now.plus(wait),
                may_have_arrived,
                was_rejected: rejection.is_some(),
                error,
            };
        };

        warn!(receiver, %id, attempt, %error, "notification failed: {why}");
        self.rejections.given_up(id);
        let command = format!("tiercelctl dead-letters resend --receiver {receiver}");
        components.set(
            &component,
            State::Failed,
            &format!("{error}; after a repair, run `{command}`"),
        );
        AttemptResult::Failed { reason, error }
    }

    /// Marks the receiver as available after it has accepted a notification.
    fn record_success(&mut self, id: NotificationId, attempt: u32) {
        let receiver = &*self.receiver;
        let component = Component::name_of_receiver(receiver);
        let components = self.claim_store.cluster.components();
        if self.circuit_breaker.is_open() {
            info!(receiver, "receiver is available again");
        }
        components.set(&component, State::Ok, "");

        let config = self.config.get();
        if let Some(notifier) = config.notifier(receiver)
            && let Some(warning) = notifier.take_warning()
        {
            components.warn(&component, &warning, LOSS_SHOWN);
        }

        self.circuit_breaker.succeeded();
        self.rejections.accepted(id);
        debug!(receiver, %id, attempt, "delivered notification");
    }

    /// Commits the results of attempts, and retries that while this node is the leader. Results
    /// from an earlier term are dropped: their claims expire, and the notifications are sent again
    /// as possible duplicates.
    fn record(&mut self, ctx: &mut Context<Self>) {
        let Some(owner) = self.claim_store.owner() else {
            return;
        };
        self.ended.retain(|finished| finished.owner == owner);
        if self.recording || self.ended.is_empty() {
            return;
        }

        // Only one commit runs at a time. `complete` returns the results that it could not commit,
        // which are queued again.
        self.recording = true;
        let now = self.claim_store.now();
        let mut completions = Vec::with_capacity(self.ended.len());
        for mut finished in self.ended.drain(..) {
            // If the clock was set back since the retry was scheduled, move the due time back by
            // the same amount, so that the delay stays the same.
            if let AttemptResult::Retry { due, .. } = &mut finished.completion.result {
                let clock_step_ms = finished.scheduled_at.since_ms(now);
                due.0 = due.0.saturating_sub(clock_step_ms);
            }
            completions.push(finished.completion);
        }

        let record = self.claim_store.clone().complete(owner, completions);
        ctx.spawn(record.into_actor(self).map(move |unrecorded, worker, ctx| {
            worker.recording = false;
            for completion in unrecorded {
                worker.ended.push(Finished {
                    owner,
                    completion,
                    scheduled_at: now,
                });
            }
            worker.poll(ctx);
        }));
    }

    /// Releases claims that the state has but this worker does not know. They arise when a proposal
    /// ends with an unknown result and is committed later.
    fn release_unused(&mut self, owner: Owner) {
        if self.claiming || self.recording || !self.ended.is_empty() {
            return;
        }

        let now = self.claim_store.now();
        let known: BTreeSet<_> = self
            .ready
            .iter()
            .map(|claim| (claim.id, claim.attempt))
            .collect();
        for (id, attempt) in self.claim_store.claims_of(owner, &self.receiver) {
            if !known.contains(&(id, attempt)) && !self.under_way.contains(&(id, attempt)) {
                self.ended.push(Finished::unsent(owner, id, attempt, now));
            }
        }
    }

    /// Schedules a poll for the end of the pause of the circuit breaker.
    fn wait_out_pause(&mut self, ctx: &mut Context<Self>) {
        let pause = self.circuit_breaker.pause(Instant::now());
        if let Some(pause) = pause.filter(|_| !self.will_poll) {
            self.will_poll = true;
            ctx.run_later(pause, |worker, ctx| {
                worker.will_poll = false;
                worker.poll(ctx);
            });
        }
    }

    fn maybe_shut_down(&mut self) {
        if self.claim_store.owner().is_none() {
            // The next leader expires these claims.
            self.ended.clear();
        }
        let is_done =
            self.under_way.is_empty() && self.ended.is_empty() && !self.recording && !self.claiming;
        if is_done && let Some(shutdown) = self.shutdown.take() {
            // The caller may have timed out.
            shutdown.send(()).ok();
        }
    }
}

impl Actor for ReceiverWorker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MESSAGES_MAX);
        self.poll(ctx);
    }
}

impl Handler<Wake> for ReceiverWorker {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.poll(ctx);
    }
}

impl Handler<Shutdown> for ReceiverWorker {
    type Result = ();

    fn handle(&mut self, shutdown: Shutdown, ctx: &mut Self::Context) {
        self.shutdown = Some(shutdown.0);
        self.poll(ctx);
    }
}

/// The result of an attempt.
struct End {
    result: Result<Option<Text>, DeliveryError>,
    /// Set if the receiver has refused the notification, and `result` is that of its minimal form.
    refusal: Option<DeliveryError>,
    /// Whether the receiver was contacted. False for an update that the receiver does not support.
    is_sent: bool,
    /// Whether the notification is an alert, not an update of an earlier message. A rejected update
    /// is not retried, because its message may have been deleted.
    is_alert: bool,
    /// Whether the notification must not be sent again if the result is unknown.
    is_at_most_once: bool,
    /// When the notification was last updated.
    renewed_at: UnixMillis,
}

impl End {
    fn unsent(result: Result<Option<Text>, DeliveryError>, renewed_at: UnixMillis) -> Self {
        Self {
            result,
            refusal: None,
            is_sent: false,
            is_alert: false,
            is_at_most_once: false,
            renewed_at,
        }
    }
}

/// Sends a claimed notification, and uses `config` throughout even if the configuration is reloaded
/// meanwhile. Returns `None` if the claim is no longer valid.
async fn attempt(
    claim_store: ClaimStore,
    config: Arc<SharedConfig>,
    claim: Claim,
    doubts_outage: bool,
) -> Option<End> {
    let Claim {
        owner,
        id,
        attempt,
        valid_until,
    } = claim;

    // A notification whose stored alert cannot be decoded fails without being sent.
    let mut notification = match claim_store.notification(owner, id, attempt)? {
        Ok(notification) => notification,
        Err(error) => {
            let result = Err(DeliveryError::Permanent {
                source: anyhow::Error::new(error),
            });
            return Some(End::unsent(result, claim_store.now()));
        }
    };

    let notifier = config.notifier(&notification.receiver)?;
    if config.receivers.get(&notification.receiver).is_none() {
        // The receiver was removed from the configuration, so a substitute gets the notification.
        // The substitute cannot edit earlier messages or reply to them: drop updates, and send
        // alerts as new messages.
        if notification.event != NotificationEvent::Alert {
            return Some(End::unsent(Ok(None), notification.renewed_at()));
        }
        notification.reference = None;
        notification.thread = None;
    }

    // The claim is checked right before sending: once it has expired, another leader may send the
    // notification. So the attempt must end `START_MARGIN` earlier, and this node must still lead.
    let time_left = valid_until
        .saturating_duration_since(Instant::now())
        .checked_sub(START_MARGIN)?;
    if claim_store.owner() != Some(owner) {
        return None;
    }

    let deadline = Instant::now() + time_left;
    let Delivery { result, refusal } =
        deliver(notifier, &notification, deadline, doubts_outage).await;

    // A notifier skips updates that its receiver does not support, without contacting it.
    let is_sent = notifier.sends(&notification);
    let is_alert = notification.event == NotificationEvent::Alert;
    Some(End {
        result,
        refusal,
        is_sent,
        is_alert,
        is_at_most_once: notifier.is_at_most_once(),
        renewed_at: notification.renewed_at(),
    })
}

/// Shortens an error text to [`ERROR_BYTES_MAX`].
fn cut(mut text: String) -> Text {
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text.into()
}
