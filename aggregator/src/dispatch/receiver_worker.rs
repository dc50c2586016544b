//! The per-receiver worker actor, which claims due notifications, sends them, and commits the
//! results.
//!
//! A claim is recorded in the Raft log, and gives the leader a limited time to make one delivery
//! attempt.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use actix::prelude::*;
use tiercel_alert::Text;
use tiercel_health::{Check, LOSS_WARNING_DURATION, State};
use tiercel_state::{
    AttemptResult, Completion, FailureReason, Notification, NotificationEvent, NotificationId,
    Owner, UnixMillis,
};
use tokio::sync::oneshot;
use tracing::{debug, info, warn};

use super::attempt::{Declined, Delivered, Failure, Outcome};
use super::circuit_breaker::{CONCURRENT_ATTEMPTS_MAX, CircuitBreaker, backoff_delay};
use super::claim_store::ClaimStore;
use super::failover::Contact;
use super::feed::Feed;
use super::rejections::{Rejection, Rejections};
use super::relay::{Job, NotifyTask, Relay, Task, UNUSABLE_ERROR};
use super::removed_receivers::is_last_message;
use super::window::Window;

/// A small mailbox is enough, because one [`Wake`] has the same effect as many.
const MAILBOX_MESSAGES_MAX: usize = 4;

/// A claim is valid for the attempt timeout plus this margin, which leaves time to commit the claim
/// and the result.
const CLAIM_MARGIN: Duration = Duration::from_secs(3);

/// An attempt must finish this long before its claim expires, and doesn't start if less time
/// remains.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// How often to check whether an unusable receiver has become usable on any member.
const UNUSABLE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Notifications are retried for one day.
const RETRY_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum length of an error message committed to the Raft log.
const ERROR_BYTES_MAX: usize = 512;

/// From this attempt number on, even errors that look like an outage, such as HTTP 500, are treated
/// as possibly caused by the notification's content.
const SUSPECT_CONTENT_ATTEMPT: u32 = 3;

/// Signals that notifications may be due.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

/// Stops the worker from starting new attempts. The worker responds once in-flight attempts
/// complete.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Shutdown(pub(super) oneshot::Sender<()>);

/// A granted claim for one attempt.
#[derive(Debug, Clone, Copy)]
struct Claim {
    owner: Owner,
    id: NotificationId,
    attempt: u32,
    /// When the claim expires, after which another leader may send the notification.
    valid_until: Instant,
    /// The receiver's timeout.
    timeout: Duration,
}

/// An attempt result that hasn't been committed yet.
struct PendingResult {
    /// The leader that holds the claim.
    owner: Owner,
    completion: Completion,
    /// The cluster time that the retry delay is relative to.
    scheduled_at: UnixMillis,
}

impl PendingResult {
    /// Releases a claim whose attempt never started, making the notification due again immediately.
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
    relay: Relay,
    claim_store: ClaimStore,
    circuit_breaker: CircuitBreaker,
    rejections: Rejections,
    window: Window,
    /// Claims whose attempts have not started, in order.
    ready: VecDeque<Claim>,
    /// Notification IDs and attempt numbers of the attempts in progress.
    in_flight: BTreeSet<(NotificationId, u32)>,
    /// Whether a claim is being proposed.
    claiming: bool,
    /// Results that are waiting to be committed.
    pending_results: Vec<PendingResult>,
    /// Whether results are being committed.
    committing: bool,
    /// Set when a shutdown is requested, and signaled when it completes.
    shutdown: Option<oneshot::Sender<()>>,
    /// Whether a poll is scheduled for when the circuit breaker's backoff expires.
    poll_scheduled: bool,
    /// When a user last requested a retry. Each request cancels the backoff only once.
    last_retry_request_at: Option<UnixMillis>,
}

impl ReceiverWorker {
    pub(super) fn new(receiver: Text, relay: Relay, claim_store: ClaimStore) -> Self {
        Self {
            receiver,
            relay,
            claim_store,
            circuit_breaker: CircuitBreaker::default(),
            rejections: Rejections::default(),
            window: Window::default(),
            ready: VecDeque::new(),
            in_flight: BTreeSet::new(),
            claiming: false,
            pending_results: Vec::new(),
            committing: false,
            shutdown: None,
            poll_scheduled: false,
            last_retry_request_at: None,
        }
    }

    /// Starts attempts, commits results and claims more notifications.
    fn poll(&mut self, ctx: &mut Context<Self>) {
        let retry_requested_at = self.claim_store.retry_requested_at(&self.receiver);
        if retry_requested_at > self.last_retry_request_at {
            self.last_retry_request_at = retry_requested_at;
            self.circuit_breaker.cancel_backoff();
        }

        self.start_ready(ctx);
        self.commit_results(ctx);
        if self.shutdown.is_some() {
            return self.maybe_shut_down();
        }

        let Some(owner) = self.claim_store.owner() else {
            return;
        };
        self.release_untracked_claims(owner);
        self.poll_after_backoff(ctx);
        if !self.claiming {
            self.claim(owner, ctx);
        }
    }

    /// Starts attempts for granted claims. During a backoff or shutdown, releases the claims
    /// instead.
    fn start_ready(&mut self, ctx: &mut Context<Self>) {
        let attempts_max = self.circuit_breaker.concurrent_attempts_max(Instant::now());
        if attempts_max == 0 || self.shutdown.is_some() {
            self.window = Window::default();
            let unused = std::mem::take(&mut self.ready);
            let now = self.claim_store.now();
            for claim in unused {
                self.pending_results.push(PendingResult::unsent(
                    claim.owner,
                    claim.id,
                    claim.attempt,
                    now,
                ));
            }
        }

        while self.in_flight.len() < attempts_max
            && let Some(claim) = self.ready.pop_front()
        {
            self.send(claim, ctx);
        }
    }

    /// Claims due notifications ahead of time, so that the receiver stays busy while the next batch
    /// of claims is committed. Each batch uses one log entry. The [`Window`] limits the total
    /// number of `ready` and `in_flight` claims.
    fn claim(&mut self, owner: Owner, ctx: &mut Context<Self>) {
        // The circuit breaker allows fewer concurrent attempts while the receiver is failing.
        let attempts_max = self.circuit_breaker.concurrent_attempts_max(Instant::now());
        // If this member fails, the outcome of all its claims is unknown, so don't claim ahead for
        // a failing or at-most-once receiver.
        let prefetch_disabled = attempts_max < CONCURRENT_ATTEMPTS_MAX
            || self.relay.config.get().is_at_most_once(&self.receiver);
        let claims_max = if prefetch_disabled {
            attempts_max
        } else {
            self.window.claims_max()
        };

        // Batch claims by waiting until half the window is free, unless that would leave the
        // receiver idle.
        let claimed = self.ready.len() + self.in_flight.len();
        let room = claims_max.saturating_sub(claimed);
        let has_idle_slot = self.ready.is_empty() && self.in_flight.len() < attempts_max;
        if room == 0 || (claimed > claims_max / 2 && !has_idle_slot) {
            return;
        }

        let due = self.claim_store.due(&self.receiver, room);
        if due.is_empty() {
            return;
        }

        self.claiming = true;
        let fills_window = due.len() == room && !prefetch_disabled;
        let claim = self.request_claims(owner, due);
        ctx.spawn(claim.into_actor(self).map(move |granted, worker, ctx| {
            worker.claiming = false;

            // Grow the window if the receiver nearly ran out of work during this commit, and shrink
            // it if claimed notifications are piling up.
            if fills_window {
                let outstanding = worker.ready.len() + worker.in_flight.len();
                worker.window.adjust(outstanding);
            }
            worker.ready.extend(granted);
            worker.poll(ctx);
        }));
    }

    /// Proposes claims, unless no member can use the receiver.
    fn request_claims(
        &self,
        owner: Owner,
        ids: Vec<NotificationId>,
    ) -> impl Future<Output = Vec<Claim>> + use<> {
        let receiver = self.receiver.clone();
        let relay = self.relay.clone();
        let claim_store = self.claim_store.clone();

        async move {
            let Some(settings) = relay.settings(&receiver, Feed::Alerts).await else {
                let check = Check::Receiver.of(&receiver);
                let components = relay.cluster.components();
                components.set(check, State::Failed, UNUSABLE_ERROR);
                tokio::time::sleep(UNUSABLE_RETRY_DELAY).await;
                return Vec::new();
            };

            let ttl = settings.timeout + CLAIM_MARGIN;
            let valid_until = Instant::now() + ttl;
            let granted = claim_store.claim(owner, ttl, ids).await;
            let claims = granted.into_iter().map(|(id, attempt)| Claim {
                owner,
                id,
                attempt,
                valid_until,
                timeout: settings.timeout,
            });
            claims.collect()
        }
    }

    fn send(&mut self, claim: Claim, ctx: &mut Context<Self>) {
        let key = (claim.id, claim.attempt);
        self.in_flight.insert(key);
        let suspect_content =
            self.circuit_breaker.is_open() || claim.attempt >= SUSPECT_CONTENT_ATTEMPT;
        let attempt = attempt(
            self.claim_store.clone(),
            self.relay.clone(),
            claim,
            suspect_content,
        );
        ctx.spawn(attempt.into_actor(self).map(move |outcome, worker, ctx| {
            worker.in_flight.remove(&key);
            if let Some(outcome) = outcome {
                let result = worker.evaluate(key, outcome);
                worker.pending_results.push(PendingResult {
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

    /// Decides what happens to the notification after an attempt, and updates the circuit breaker.
    fn evaluate(
        &mut self,
        (id, attempt): (NotificationId, u32),
        outcome: AttemptOutcome,
    ) -> AttemptResult {
        let Outcome {
            result,
            contact,
            warning,
        } = outcome.delivery;
        let failure = match result {
            Ok(Delivered {
                reference,
                content_rejection,
            }) => {
                if contact == Contact::Succeeded {
                    self.record_success(id, attempt, warning);
                }
                let Some(content_error) = content_rejection else {
                    return AttemptResult::Delivered { reference };
                };

                let error = truncate_error(content_error);
                let receiver = &*self.receiver;
                warn!(receiver, %id, attempt, %error, "dead-lettered notification and sent a reduced form instead");
                return AttemptResult::DeliveredMinimal { reference, error };
            }
            Err(failure) => failure,
        };

        // A rejected alert may be retried, because the receiver could be at fault (see
        // `Rejections`). Rejection of an update to an earlier message is always final.
        let Failure {
            message,
            is_permanent,
            may_have_arrived,
            retry_after,
        } = failure;
        let error = truncate_error(message);
        let rejection = is_permanent.then(|| {
            if outcome.is_alert {
                self.rejections.record_rejection(id)
            } else {
                Rejection::Final
            }
        });

        let random = &mut rand::rng();
        // Don't back off on a repeated rejection, since only other notifications can show whether
        // the receiver works.
        if rejection != Some(Rejection::Repeated) {
            self.circuit_breaker
                .record_failure(retry_after, Instant::now(), random);
        }

        let receiver = &*self.receiver;
        let check = Check::Receiver.of(receiver);
        let components = self.claim_store.cluster.components();
        let now = self.claim_store.now();

        // Retry unless there is a reason to give up.
        let (reason, explanation) = if rejection == Some(Rejection::Final) {
            (
                FailureReason::Rejected,
                "dead-lettered because the receiver rejected it",
            )
        } else if may_have_arrived && outcome.is_at_most_once {
            (
                FailureReason::ResultUnknown,
                "result unknown; not retrying because delivery is at most once",
            )
        } else if self.claim_store.cluster.expiry_time() >= outcome.renewed_at.plus(RETRY_AGE_MAX) {
            (
                FailureReason::Expired,
                "dead-lettered because it was not delivered within 24 hours",
            )
        } else {
            warn!(receiver, %id, attempt, %error, "failed to deliver notification, retrying");
            components.set(check, State::Failed, &error);
            let wait = retry_after
                .unwrap_or_default()
                .max(backoff_delay(attempt, random));
            return AttemptResult::Retry {
                due: now.plus(wait),
                may_have_arrived,
                was_rejected: rejection.is_some(),
                error,
            };
        };

        warn!(receiver, %id, attempt, %error, "notification failed: {explanation}");
        self.rejections.remove(id);
        let command = format!("tiercelctl dead-letters resend --receiver {receiver}");
        components.set(
            check,
            State::Failed,
            &format!("{error}; once this is fixed, run `{command}`"),
        );
        AttemptResult::Failed { reason, error }
    }

    /// Marks the receiver as available after it accepts a notification.
    fn record_success(&mut self, id: NotificationId, attempt: u32, warning: Option<String>) {
        let receiver = &*self.receiver;
        let check = Check::Receiver.of(receiver);
        let components = self.claim_store.cluster.components();
        if self.circuit_breaker.is_open() {
            info!(receiver, "receiver is available again");
        }
        components.set(check.clone(), State::Ok, "");

        if let Some(warning) = warning {
            components.warn(check, &warning, LOSS_WARNING_DURATION);
        }

        self.circuit_breaker.record_success();
        self.rejections.record_success(id);
        debug!(receiver, %id, attempt, "delivered notification");
    }

    /// Commits attempt results, retrying for as long as this member is the leader. Results from an
    /// earlier term are dropped: their claims expire, and the notifications are resent as possible
    /// duplicates.
    fn commit_results(&mut self, ctx: &mut Context<Self>) {
        let Some(owner) = self.claim_store.owner() else {
            return;
        };
        self.pending_results
            .retain(|pending| pending.owner == owner);
        if self.committing || self.pending_results.is_empty() {
            return;
        }

        // Only one commit runs at a time. Results that fail to commit are requeued.
        self.committing = true;
        let now = self.claim_store.now();
        let mut completions = Vec::with_capacity(self.pending_results.len());
        for mut pending in self.pending_results.drain(..) {
            // If the clock was set back since the retry was scheduled, move the due time back by
            // the same amount, so that the delay stays the same.
            if let AttemptResult::Retry { due, .. } = &mut pending.completion.result {
                let clock_step_ms = pending.scheduled_at.since_ms(now);
                due.0 = due.0.saturating_sub(clock_step_ms);
            }
            completions.push(pending.completion);
        }

        let commit = self.claim_store.clone().complete(owner, completions);
        ctx.spawn(
            commit
                .into_actor(self)
                .map(move |uncommitted, worker, ctx| {
                    worker.committing = false;
                    for completion in uncommitted {
                        worker.pending_results.push(PendingResult {
                            owner,
                            completion,
                            scheduled_at: now,
                        });
                    }
                    worker.poll(ctx);
                }),
        );
    }

    /// Releases claims that are in the replicated state but unknown to this worker. This happens
    /// when a proposal returns an unknown result and is committed later.
    fn release_untracked_claims(&mut self, owner: Owner) {
        if self.claiming || self.committing || !self.pending_results.is_empty() {
            return;
        }

        let now = self.claim_store.now();
        let known: BTreeSet<_> = self
            .ready
            .iter()
            .map(|claim| (claim.id, claim.attempt))
            .collect();
        for (id, attempt) in self.claim_store.claims_held_by(owner, &self.receiver) {
            if !known.contains(&(id, attempt)) && !self.in_flight.contains(&(id, attempt)) {
                self.pending_results
                    .push(PendingResult::unsent(owner, id, attempt, now));
            }
        }
    }

    /// Schedules a poll for when the circuit breaker's backoff expires.
    fn poll_after_backoff(&mut self, ctx: &mut Context<Self>) {
        let backoff = self.circuit_breaker.remaining_backoff(Instant::now());
        if let Some(remaining) = backoff.filter(|_| !self.poll_scheduled) {
            self.poll_scheduled = true;
            ctx.run_later(remaining, |worker, ctx| {
                worker.poll_scheduled = false;
                worker.poll(ctx);
            });
        }
    }

    fn maybe_shut_down(&mut self) {
        if self.claim_store.owner().is_none() {
            // The next leader expires these claims.
            self.pending_results.clear();
        }
        let is_done = self.in_flight.is_empty()
            && self.pending_results.is_empty()
            && !self.committing
            && !self.claiming;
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
        tiercel_panic::plant("actor", &self.receiver);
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
struct AttemptOutcome {
    delivery: Outcome<Delivered>,
    /// Whether this is an alert rather than an update to an earlier message. A rejected update
    /// isn't retried, because the message may have been deleted.
    is_alert: bool,
    /// Whether the notification must not be sent again if the result is unknown.
    is_at_most_once: bool,
    /// When the notification was created or last got a new alert. [`RETRY_AGE_MAX`] is measured
    /// from this time.
    renewed_at: UnixMillis,
}

/// Sends a claimed notification. Returns `None` if the claim is no longer valid.
async fn attempt(
    claim_store: ClaimStore,
    relay: Relay,
    claim: Claim,
    suspect_content: bool,
) -> Option<AttemptOutcome> {
    // A notification whose stored alert cannot be decoded fails without being sent.
    let notification = match claim_store.notification(claim.owner, claim.id, claim.attempt)? {
        Ok(notification) => notification,
        Err(error) => {
            let message = format!("{error:#}");
            return Some(AttemptOutcome {
                delivery: Outcome::unsent(Err(Failure::permanent(message))),
                is_alert: false,
                is_at_most_once: false,
                renewed_at: claim_store.now(),
            });
        }
    };

    let is_alert =
        notification.event == NotificationEvent::Alert && !is_last_message(&notification);
    let is_at_most_once = relay.config.get().is_at_most_once(&notification.receiver);
    let job = NotifyJob {
        relay: &relay,
        claim_store: &claim_store,
        claim,
        notification: &notification,
        suspect_content,
        is_retryable: is_alert && !is_at_most_once,
    };
    if job.time_left().is_zero() {
        return None;
    }

    Some(AttemptOutcome {
        is_alert,
        is_at_most_once,
        renewed_at: notification.renewed_at(),
        delivery: relay.deliver(&notification.receiver, job).await,
    })
}

struct NotifyJob<'a> {
    relay: &'a Relay,
    claim_store: &'a ClaimStore,
    claim: Claim,
    notification: &'a Notification,
    suspect_content: bool,
    is_retryable: bool,
}

impl NotifyJob<'_> {
    /// Returns how long sending may take. Another leader may send the notification once the claim
    /// expires, so no time is left if this member is no longer the leader.
    fn time_left(&self) -> Duration {
        if self.claim_store.owner() != Some(self.claim.owner) {
            return Duration::ZERO;
        }
        self.claim
            .valid_until
            .saturating_duration_since(Instant::now() + EXPIRY_MARGIN)
    }
}

impl Job for NotifyJob<'_> {
    type Output = Delivered;

    async fn run_locally(&self) -> Result<Outcome<Delivered>, Declined> {
        let deadline = Instant::now() + self.time_left();
        self.relay
            .notify_locally(self.notification, deadline, self.suspect_content)
            .await
    }

    fn feed(&self) -> Feed {
        Feed::Alerts
    }

    fn to_task(&self) -> (Task, Duration) {
        let time_left = self.time_left();
        let task = NotifyTask {
            owner: self.claim.owner,
            id: self.claim.id,
            attempt: self.claim.attempt,
            time_left,
            suspect_content: self.suspect_content,
        };
        (Task::Notify(task), time_left + EXPIRY_MARGIN)
    }

    /// A request that is cut short has an unknown result, so most of the timeout must be left.
    fn can_continue(&self) -> bool {
        self.time_left() > self.claim.timeout * 3 / 4
    }

    fn is_retryable(&self) -> bool {
        self.is_retryable
    }
}

/// Truncates an error message to [`ERROR_BYTES_MAX`].
fn truncate_error(mut text: String) -> Text {
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text.into()
}
