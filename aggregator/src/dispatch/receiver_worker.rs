//! The worker of one receiver, as an actor: claims due notifications, sends them, and commits the results.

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
use super::dispatcher::ClaimStore;
use super::rejections::{Rejection, Rejections};
use super::window::Window;

/// Messages in the mailbox. All of them have the same meaning.
const MAILBOX_MESSAGES_MAX: usize = 4;

/// Validity of a claim in addition to the time limit of an attempt: for committing the claim and the result.
const CLAIM_MARGIN: Duration = Duration::from_secs(3);

/// The part of the margin that must be left when an attempt starts.
const START_MARGIN: Duration = Duration::from_secs(1);

/// Notifications are retried for one day.
const RETRY_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Length of error texts in the log.
const ERROR_BYTES_MAX: usize = 512;

/// There may be due notifications.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

/// Start no more attempts, and respond when the current ones are completed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Shutdown(pub(super) oneshot::Sender<()>);

/// A granted claim for one attempt.
#[derive(Debug, Clone, Copy)]
struct Claim {
    owner: Owner,
    id: NotificationId,
    attempt: u32,
    /// The attempt must not start later.
    valid_until: Instant,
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
    /// Current attempts.
    under_way: BTreeSet<(NotificationId, u32)>,
    /// A claim is being proposed.
    claiming: bool,
    /// Results to be committed, with the owner of the claim and the time from which a retry was scheduled.
    ended: Vec<(Owner, Completion, UnixMillis)>,
    /// Results are being committed.
    recording: bool,
    shutdown: Option<oneshot::Sender<()>>,
    will_poll: bool,
    /// The last request for a retry that has ended a pause.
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

    /// Starts claimed attempts. During a pause, their claims are released.
    fn begin_ready(&mut self, ctx: &mut Context<Self>) {
        let attempts_max = self.circuit_breaker.attempts_max(Instant::now());
        if attempts_max == 0 || self.shutdown.is_some() {
            self.window = Window::default();
            let unused = std::mem::take(&mut self.ready);
            let now = self.claim_store.now();
            self.ended.extend(
                unused
                    .into_iter()
                    .map(|claim| (claim.owner, unsent(claim.id, claim.attempt, now), now)),
            );
        }
        while self.under_way.len() < attempts_max
            && let Some(claim) = self.ready.pop_front()
        {
            self.send(claim, ctx);
        }
    }

    /// Claims as many notifications as the receiver will process until the next claim is granted, when half of the previous
    /// ones are sent or an attempt could start at once. So many notifications share a log entry.
    fn claim(&mut self, owner: Owner, ctx: &mut Context<Self>) {
        let config = self.config.get();
        let Some(notifier) = config.notifier(&self.receiver) else {
            return;
        };
        let attempts_max = self.circuit_breaker.attempts_max(Instant::now());
        // If this node fails, the results of all its claims are unknown.
        let is_careful = attempts_max < ATTEMPTS_MAX || notifier.is_at_most_once();
        let claims_max = if is_careful {
            attempts_max
        } else {
            self.window.claims_max()
        };
        let claimed = self.ready.len() + self.under_way.len();
        let room = claims_max.saturating_sub(claimed);
        let could_begin = self.ready.is_empty() && self.under_way.len() < attempts_max;
        if room == 0 || (claimed > claims_max / 2 && !could_begin) {
            return;
        }
        let due = self.claim_store.due(&self.receiver, room);
        if due.is_empty() {
            return;
        }
        self.claiming = true;
        let is_full = due.len() == room && !is_careful;
        let valid = notifier.timeout() + CLAIM_MARGIN;
        let valid_until = Instant::now() + valid;
        let claim = self.claim_store.clone().claim(owner, valid, due);
        ctx.spawn(claim.into_actor(self).map(move |granted, worker, ctx| {
            worker.claiming = false;
            if is_full {
                worker
                    .window
                    .granted(worker.ready.len() + worker.under_way.len());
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
        let attempt = attempt(self.claim_store.clone(), self.config.get(), claim);
        ctx.spawn(attempt.into_actor(self).map(move |end, worker, ctx| {
            worker.under_way.remove(&key);
            if let Some(end) = end {
                let result = worker.evaluate(key, end);
                worker.ended.push((
                    claim.owner,
                    Completion {
                        id: claim.id,
                        attempt: claim.attempt,
                        result,
                    },
                    worker.claim_store.now(),
                ));
            }
            worker.poll(ctx);
        }));
    }

    /// Evaluates the result of an attempt, for the notification and for the circuit breaker.
    fn evaluate(&mut self, (id, attempt): (NotificationId, u32), end: End) -> AttemptResult {
        let receiver = &*self.receiver;
        let component = Component::name_of_receiver(receiver);
        let components = self.claim_store.cluster.components();
        let failure = match end.result {
            Ok(reference) if !end.is_sent => return AttemptResult::Delivered { reference },
            Ok(reference) => {
                if self.circuit_breaker.is_open() {
                    info!(receiver, "receiver is available again");
                }
                components.set(&component, State::Ok, "");
                if let Some(warning) = self
                    .config
                    .get()
                    .notifier(receiver)
                    .and_then(|it| it.take_warning())
                {
                    components.warn(&component, &warning, LOSS_SHOWN);
                }
                self.circuit_breaker.succeeded();
                self.rejections.accepted(id);
                debug!(receiver, %id, attempt, "delivered notification");
                return AttemptResult::Delivered { reference };
            }
            Err(failure) => failure,
        };
        let error = cut(failure.to_string());
        let (after, may_have_arrived, rejection) = match failure {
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
        if rejection != Some(Rejection::Repeated) {
            self.circuit_breaker.failed(after, Instant::now(), random);
        }
        let now = self.claim_store.now();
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
        } else if now >= end.renewed_at.plus(RETRY_AGE_MAX) {
            (
                FailureReason::Expired,
                "not delivered within 24 h, moved to dead letters",
            )
        } else {
            warn!(receiver, %id, attempt, %error, "failed to deliver notification, retrying");
            components.set(&component, State::Failed, &error);
            let wait = after.unwrap_or_default().max(delay(attempt, random));
            return AttemptResult::Retry {
                due: now.plus(wait),
                may_have_arrived,
                error,
            };
        };
        warn!(receiver, %id, attempt, %error, "notification failed: {why}");
        self.rejections.given_up(id);
        let command = format!("tiercelctl notifications resend --receiver {receiver}");
        components.set(
            &component,
            State::Failed,
            &format!("{error}; after a repair, run `{command}`"),
        );
        AttemptResult::Failed { reason, error }
    }

    /// Commits results, with retries while this node is the leader. Claims of an earlier term expire like those of any other
    /// leader, and are sent again as possible duplicates.
    fn record(&mut self, ctx: &mut Context<Self>) {
        let Some(owner) = self.claim_store.owner() else {
            return;
        };
        self.ended.retain(|(claimant, _, _)| *claimant == owner);
        if self.recording || self.ended.is_empty() {
            return;
        }
        self.recording = true;
        let now = self.claim_store.now();
        let completions = Vec::from_iter(self.ended.drain(..).map(
            |(_, mut completion, scheduled_at)| {
                // The clock was set back before the log had its time, which would delay the retry by the whole step.
                if let AttemptResult::Retry { due, .. } = &mut completion.result {
                    due.0 = due.0.saturating_sub(scheduled_at.since_ms(now));
                }
                completion
            },
        ));
        let record = self.claim_store.clone().complete(owner, completions);
        ctx.spawn(record.into_actor(self).map(move |unrecorded, worker, ctx| {
            worker.recording = false;
            worker.ended.extend(
                unrecorded
                    .into_iter()
                    .map(|completion| (owner, completion, now)),
            );
            worker.poll(ctx);
        }));
    }

    /// Releases claims without an attempt: the result of their proposal was unknown, and they were committed later.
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
                self.ended.push((owner, unsent(id, attempt, now), now));
            }
        }
    }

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

/// The result of an attempt that never started.
fn unsent(id: NotificationId, attempt: u32, now: UnixMillis) -> Completion {
    let error = "the claim expired before the attempt started".into();
    Completion {
        id,
        attempt,
        result: AttemptResult::Retry {
            due: now,
            may_have_arrived: false,
            error,
        },
    }
}

/// The result of an attempt.
struct End {
    result: Result<Option<Text>, DeliveryError>,
    /// False for an update that the receiver does not support.
    is_sent: bool,
    /// False for an update, whose message may have been deleted.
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
            is_sent: false,
            is_alert: false,
            is_at_most_once: false,
            renewed_at,
        }
    }
}

/// Sends a claimed notification with one configuration, even if it is replaced meanwhile. Returns `None` if the claim is no
/// longer valid.
async fn attempt(claim_store: ClaimStore, config: Arc<SharedConfig>, claim: Claim) -> Option<End> {
    let Claim {
        owner,
        id,
        attempt,
        valid_until,
    } = claim;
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
        // Only the removed receiver could update its message.
        if notification.event != NotificationEvent::Alert {
            return Some(End::unsent(Ok(None), notification.renewed_at()));
        }
        (notification.reference, notification.thread) = (None, None);
    }
    // Checked last: after the claim has expired, another leader may send the notification.
    let left = valid_until
        .saturating_duration_since(Instant::now())
        .checked_sub(START_MARGIN)?;
    if claim_store.owner() != Some(owner) {
        return None;
    }
    let result = notifier.deliver_within(left, &notification).await;
    let is_sent = notifier.sends(&notification);
    let is_alert = notification.event == NotificationEvent::Alert;
    Some(End {
        result,
        is_sent,
        is_alert,
        is_at_most_once: notifier.is_at_most_once(),
        renewed_at: notification.renewed_at(),
    })
}

fn cut(mut text: String) -> Text {
    if text.len() > ERROR_BYTES_MAX {
        let end = (0..=ERROR_BYTES_MAX)
            .rev()
            .find(|end| text.is_char_boundary(*end))
            .unwrap_or(0);
        text.truncate(end);
    }
    text.into()
}
