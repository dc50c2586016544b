//! Notification delivery. The leader claims a notification before each attempt and reports the
//! result afterward.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::State;
use crate::delivery::attempt::{AttemptResult, Completion, FailureReason, Owner};
use crate::delivery::conversation::Purpose;
use crate::delivery::dead_letters::DeadLetter;
use crate::delivery::digest::Digest;
use crate::delivery::outbox::{DeliveryState, OutboxEntry};
use crate::effect::Effect;
use crate::error::UserActionError;
use crate::notification::NotificationId;
use crate::time::UnixMillis;

/// The maximum size of [`State::last_errors`], well above any realistic receiver count. At the
/// limit, the oldest error is evicted, since its receiver was probably removed.
const LAST_ERRORS_MAX: usize = 1_000;

/// The error recorded for an attempt whose claim expired.
const RESULT_UNKNOWN_ERROR: &str = "the leader failed before it could record the delivery result";

/// A claimed notification whose result is not known yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenClaim {
    pub id: NotificationId,
    pub attempt: u32,
    /// The leader that claimed the notification.
    pub owner: Owner,
    /// How long the claim is valid.
    pub timeout_ms: u64,
}

/// One receiver's pending notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    pub receiver: Text,
    /// The number of notifications waiting for their next attempt.
    pub pending: u64,
    /// The number of notifications in flight.
    pub sending: u64,
    /// Creation time of the oldest notification.
    pub oldest_at: UnixMillis,
    /// When the next attempt is due, or `None` if nothing is pending.
    pub next_attempt_at: Option<UnixMillis>,
}

/// A receiver's most recent failed attempt. Later successes don't clear it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    /// When the attempt failed.
    pub at: UnixMillis,
    pub error: Text,
    /// When a user last requested an immediate retry.
    pub retry_requested_at: Option<UnixMillis>,
}

/// A notification as shown in the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotificationInfo {
    pub id: NotificationId,
    pub receiver: Text,
    /// A short description of the content.
    pub summary: String,
    pub created_at: UnixMillis,
    /// Number of attempts so far.
    pub attempts: u32,
    /// Last error.
    pub error: Option<Text>,
    /// Delivery state.
    pub state: NotificationState,
    /// The reason, if the notification failed permanently.
    pub reason: Option<FailureReason>,
    /// Depending on `state`, when the notification failed, the current attempt started, or the next
    /// attempt is due.
    pub at: UnixMillis,
}

/// Delivery state of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum NotificationState {
    /// The notification is waiting for its next attempt.
    Pending,
    /// An attempt is in progress.
    Sending,
    /// The notification failed and can be resent.
    Failed,
}

impl NotificationState {
    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl NotificationInfo {
    fn new(id: NotificationId, entry: &OutboxEntry, dead_letter: Option<&DeadLetter>) -> Self {
        let (state, at, error) = match (dead_letter, &entry.delivery) {
            (Some(dead_letter), _) => (
                NotificationState::Failed,
                dead_letter.at,
                Some(dead_letter.error.clone()),
            ),
            (None, DeliveryState::Pending { due, error }) => {
                (NotificationState::Pending, *due, error.clone())
            }
            (None, DeliveryState::Claimed { at, .. }) => (NotificationState::Sending, *at, None),
        };

        Self {
            id,
            receiver: entry.receiver.clone(),
            summary: entry.summary(),
            created_at: entry.created_at,
            attempts: entry.attempts,
            error,
            state,
            reason: dead_letter.map(|dead_letter| dead_letter.reason),
            at,
        }
    }
}

impl State {
    /// Returns the receiver's notifications that are ready to be claimed, most severe first.
    pub fn due(&self, receiver: &Text, now: UnixMillis, count_max: usize) -> Vec<NotificationId> {
        if self.is_on_hold {
            return Vec::new();
        }
        self.outbox.due(receiver, now).take(count_max).collect()
    }

    /// Iterates over claimed notifications.
    pub fn open_claims(&self) -> impl Iterator<Item = OpenClaim> {
        self.outbox
            .claimed()
            .filter_map(|(id, entry)| match entry.delivery {
                DeliveryState::Claimed {
                    owner, timeout_ms, ..
                } => Some(OpenClaim {
                    id,
                    attempt: entry.attempts,
                    owner,
                    timeout_ms,
                }),
                DeliveryState::Pending { .. } => None,
            })
    }

    /// Returns the ID and attempt number of each notification for `receiver` that `owner` has
    /// claimed.
    pub fn claims_held_by(&self, owner: Owner, receiver: &Text) -> Vec<(NotificationId, u32)> {
        self.outbox
            .claimed()
            .filter(|(_, entry)| {
                entry.receiver == *receiver && entry.is_claimed_by(entry.attempts, owner)
            })
            .map(|(id, entry)| (id, entry.attempts))
            .collect()
    }

    /// Whether `owner` still holds the claim for this attempt.
    pub fn is_claimed(&self, id: NotificationId, attempt: u32, owner: Owner) -> bool {
        self.outbox
            .get(id)
            .is_some_and(|entry| entry.is_claimed_by(attempt, owner))
    }

    /// Returns each receiver's backlog, sorted by receiver name.
    pub fn backlogs(&self) -> Vec<Backlog> {
        let mut backlogs: BTreeMap<Text, Backlog> = BTreeMap::new();
        for (_, entry) in self.outbox.iter() {
            let backlog = backlogs
                .entry(entry.receiver.clone())
                .or_insert_with(|| Backlog {
                    receiver: entry.receiver.clone(),
                    pending: 0,
                    sending: 0,
                    oldest_at: entry.created_at,
                    next_attempt_at: None,
                });

            match &entry.delivery {
                DeliveryState::Pending { due, .. } => {
                    backlog.pending += 1;
                    if backlog.next_attempt_at.is_none_or(|next| *due < next) {
                        backlog.next_attempt_at = Some(*due);
                    }
                }
                DeliveryState::Claimed { .. } => backlog.sending += 1,
            }
        }
        backlogs.into_values().collect()
    }

    /// The most recent error by receiver.
    pub fn last_errors(&self) -> &BTreeMap<Text, LastError> {
        &self.last_errors
    }

    /// Receivers with undelivered notifications.
    pub fn pending_receivers(&self) -> impl Iterator<Item = &Text> {
        self.outbox.receivers()
    }

    /// Returns the receiver of an undelivered notification.
    pub fn notification_receiver(&self, id: NotificationId) -> Option<&Text> {
        self.outbox.get(id).map(|entry| &entry.receiver)
    }

    /// Iterates over undelivered notifications in creation order, followed by dead letters.
    pub fn notifications(&self) -> impl Iterator<Item = NotificationInfo> {
        let pending = self
            .outbox
            .iter()
            .map(|(id, entry)| NotificationInfo::new(*id, entry, None));
        pending.chain(self.dead_letters.iter().map(|(id, dead_letter)| {
            NotificationInfo::new(id, &dead_letter.entry, Some(dead_letter))
        }))
    }

    /// Iterates over the incident-receiver pairs in pending and failed notifications.
    pub fn undelivered(&self) -> impl Iterator<Item = (AlertId, &Text)> {
        self.undelivered_entries().flat_map(|entry| {
            let incidents = entry.digest.incidents.keys();
            incidents.map(|incident| (*incident, &entry.receiver))
        })
    }

    /// Iterates over digests that haven't reached their receiver, including any still waiting in a
    /// conversation.
    pub(super) fn undelivered_digests(&self) -> impl Iterator<Item = (&Digest, &Text)> {
        let waiting = self
            .conversations
            .iter()
            .filter_map(|(receiver, conversation)| {
                Some((conversation.waiting.as_ref()?, receiver))
            });
        let entries = self.undelivered_entries();
        waiting.chain(entries.map(|entry| (&*entry.digest, &entry.receiver)))
    }

    fn undelivered_entries(&self) -> impl Iterator<Item = &OutboxEntry> {
        let pending = self.outbox.iter().map(|(_, entry)| entry);
        let failed = self
            .dead_letters
            .iter()
            .map(|(_, dead_letter)| &dead_letter.entry);
        pending.chain(failed).filter(|entry| !entry.is_update())
    }

    /// Iterates over the receivers of dead letters that are newer than `since` or were created by
    /// restoring a backup. A receiver appears once per dead letter.
    pub fn receivers_with_dead_letters(&self, since: UnixMillis) -> impl Iterator<Item = &Text> {
        self.dead_letters
            .iter()
            .filter(move |(_, dead_letter)| {
                dead_letter.at > since || dead_letter.reason == FailureReason::Restored
            })
            .map(|(_, dead_letter)| &dead_letter.entry.receiver)
    }

    /// Number of dead letters, including alerts that archives rejected.
    pub fn dead_letter_count(&self) -> usize {
        self.dead_letters.iter().count() + self.archives.dead_letters().count()
    }

    /// Number of undelivered notifications.
    pub fn outbox_len(&self) -> usize {
        self.outbox.len()
    }

    /// Claims the notifications that are still pending, and returns their IDs and new attempt
    /// numbers. Silenced notifications are canceled instead, since a silence may have started
    /// during an earlier attempt.
    pub(super) fn claim(
        &mut self,
        owner: Owner,
        timeout_ms: u64,
        ids: &[NotificationId],
        effects: &mut Vec<Effect>,
    ) -> Vec<(NotificationId, u32)> {
        if self.is_on_hold {
            return Vec::new();
        }

        let mut granted = Vec::with_capacity(ids.len());
        for id in ids {
            let existed = self.outbox.get(*id).is_some();
            self.apply_silences(*id, effects);

            match self.outbox.get(*id) {
                None if existed => continue,
                Some(entry) if !entry.is_claimed() && !self.outbox.is_blocked(*id) => {
                    granted.push((*id, entry.attempts + 1))
                }
                Some(_) | None => {
                    self.counters.stale += 1;
                    continue;
                }
            }

            self.post_orphaned_reply(*id);
            let at = self.now;
            self.outbox.update(*id, |entry| {
                self.delivery_log.begin(*id, entry, at);
                entry.attempts += 1;
                entry.delivery = DeliveryState::Claimed {
                    owner,
                    at,
                    timeout_ms,
                };
            });
        }

        self.counters.attempts += granted.len() as u64;
        granted
    }

    /// Records the results of delivery attempts. A stale result (see `OutboxEntry::accepts`) is
    /// counted but otherwise ignored.
    pub(super) fn complete(
        &mut self,
        owner: Owner,
        completions: Vec<Completion>,
        effects: &mut Vec<Effect>,
    ) {
        for completion in completions {
            let entry = self.outbox.get(completion.id);
            let Some(entry) = entry.filter(|entry| entry.accepts(&completion, owner)) else {
                self.counters.stale += 1;
                continue;
            };

            let receiver = entry.receiver.clone();
            let error = match &completion.result {
                AttemptResult::Delivered { .. } => None,
                AttemptResult::DeliveredMinimal { error, .. }
                | AttemptResult::Failed { error, .. }
                | AttemptResult::Retry { error, .. } => Some(error.clone()),
            };
            self.delivery_log
                .end(completion.id, error.clone(), self.now);
            if let Some(error) = error {
                self.record_error(receiver, error);
            }
            self.finish_attempt(completion, effects);
        }
    }

    fn record_error(&mut self, receiver: Text, error: Text) {
        let retry_requested_at = self
            .last_errors
            .get(&receiver)
            .and_then(|previous| previous.retry_requested_at);
        self.last_errors.insert(
            receiver,
            LastError {
                at: self.now,
                error,
                retry_requested_at,
            },
        );

        if self.last_errors.len() > LAST_ERRORS_MAX {
            let oldest = self
                .last_errors
                .iter()
                .min_by_key(|(_, last_error)| last_error.at);
            if let Some(receiver) = oldest.map(|(receiver, _)| receiver.clone()) {
                self.last_errors.remove(&receiver);
            }
        }
    }

    /// Removes a delivered or failed notification from the outbox, or schedules its next attempt.
    fn finish_attempt(
        &mut self,
        Completion { id, result, .. }: Completion,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            AttemptResult::Delivered { reference } => {
                self.counters.delivered += 1;
                if let Some(entry) = self.outbox.take(id) {
                    self.record_delivery(id, &entry, reference);
                    self.unblock_dependents(&entry, effects);
                }
            }
            AttemptResult::DeliveredMinimal { reference, error } => {
                // The receiver rejected the full notification but accepted a minimal one. Record
                // the resulting message so that replies and updates can refer to it.
                if let Some(entry) = self.outbox.get(id).cloned() {
                    self.record_delivery(id, &entry, reference);
                }
                self.fail(id, FailureReason::Rejected, error, effects);
            }
            AttemptResult::Failed { reason, error } => self.fail(id, reason, error, effects),
            AttemptResult::Retry {
                due,
                may_have_arrived,
                was_rejected,
                error,
            } => {
                self.counters.retries += 1;
                self.outbox.update(id, |entry| {
                    entry.result_unknown |= may_have_arrived;
                    entry.was_rejected |= was_rejected;
                    entry.delivery = DeliveryState::Pending {
                        due,
                        error: Some(error),
                    };
                });

                if let Some(entry) = self.outbox.get(id).filter(|_| was_rejected).cloned() {
                    self.unblock_dependents(&entry, effects);
                }
            }
        }
    }

    /// Removes a notification from the outbox and dead-letters it.
    fn fail(
        &mut self,
        id: NotificationId,
        reason: FailureReason,
        error: Text,
        effects: &mut Vec<Effect>,
    ) {
        let Some(entry) = self.outbox.take(id) else {
            return;
        };
        self.unblock_dependents(&entry, effects);
        self.dead_letter(id, entry, reason, error);
    }

    /// Dead-letters a notification that was already removed from the outbox.
    pub(super) fn dead_letter(
        &mut self,
        id: NotificationId,
        mut entry: OutboxEntry,
        reason: FailureReason,
        error: Text,
    ) {
        self.forget_repeats(entry.digest.incidents.keys().copied());

        // Only a rejection proves that the receiver did not accept the notification.
        entry.result_unknown |= reason != FailureReason::Rejected;
        *self.counters.failed.entry(reason).or_default() += 1;
        let dead_letter = DeadLetter {
            entry,
            reason,
            error,
            at: self.now,
        };
        self.counters.dead_letters_evicted += self.dead_letters.insert(id, dead_letter);
    }

    /// Fails at-most-once notifications whose result is unknown.
    pub(super) fn fail_claims(
        &mut self,
        attempts: &[(NotificationId, u32)],
        effects: &mut Vec<Effect>,
    ) {
        for (id, attempt) in attempts {
            if self
                .outbox
                .get(*id)
                .is_some_and(|entry| entry.is_claimed() && entry.attempts == *attempt)
            {
                self.counters.result_unknown += 1;
                self.delivery_log
                    .end(*id, Some(RESULT_UNKNOWN_ERROR.into()), self.now);
                self.fail(
                    *id,
                    FailureReason::ResultUnknown,
                    RESULT_UNKNOWN_ERROR.into(),
                    effects,
                );
            } else {
                self.counters.stale += 1;
            }
        }
    }

    /// Requeues dead letters with their original IDs.
    pub(super) fn resend(
        &mut self,
        ids: &[NotificationId],
        effects: &mut Vec<Effect>,
    ) -> Result<(), UserActionError> {
        let mut resent = 0;
        for id in ids {
            let Some(mut entry) = self.dead_letters.take(*id) else {
                continue;
            };

            // If the message that this notification refers to is no longer tracked, post the
            // notification as a new message, unless it's only an update.
            let message = self.conversations.message(&entry.receiver, entry.message);
            if message.is_none() && !entry.is_update() {
                entry.purpose = Purpose::Post;
            }

            effects.push(Effect::NotificationPending {
                receiver: entry.receiver.clone(),
            });
            self.outbox.requeue(*id, entry, self.now);
            resent += 1;
        }

        self.counters.resent += resent;
        if resent == 0 {
            Err(UserActionError::NotFound)
        } else {
            Ok(())
        }
    }

    /// Makes a receiver's pending notifications due immediately and returns the count. Fails if
    /// there are none.
    pub(super) fn retry_now(
        &mut self,
        receiver: &Text,
        effects: &mut Vec<Effect>,
    ) -> Result<usize, UserActionError> {
        let now = self.now;
        let is_pending = |entry: &OutboxEntry| entry.receiver == *receiver && !entry.is_claimed();
        let ids: Vec<_> = self
            .outbox
            .iter()
            .filter(|(_, entry)| is_pending(entry))
            .map(|(id, _)| *id)
            .collect();
        for id in &ids {
            self.outbox.update(*id, |entry| {
                if let DeliveryState::Pending { due, .. } = &mut entry.delivery {
                    *due = now.min(*due);
                }
            });
        }

        if ids.is_empty() {
            return Err(UserActionError::NotFound);
        }
        if let Some(last_error) = self.last_errors.get_mut(receiver) {
            last_error.retry_requested_at = Some(now);
        }
        effects.push(Effect::NotificationPending {
            receiver: receiver.clone(),
        });
        Ok(ids.len())
    }

    /// Releases expired claims. Their notifications become due again and are marked as possible
    /// duplicates.
    pub(super) fn expire_claims(
        &mut self,
        attempts: &[(NotificationId, u32)],
        effects: &mut Vec<Effect>,
    ) {
        let now = self.now;
        for (id, attempt) in attempts {
            // The expiration is stale if the attempt has since finished.
            match self.outbox.get(*id) {
                Some(entry) if entry.is_claimed() && entry.attempts == *attempt => {
                    self.counters.result_unknown += 1;
                    effects.push(Effect::NotificationPending {
                        receiver: entry.receiver.clone(),
                    });
                    self.delivery_log
                        .end(*id, Some(RESULT_UNKNOWN_ERROR.into()), now);
                    self.outbox.update(*id, |entry| {
                        entry.result_unknown = true;
                        entry.delivery = DeliveryState::Pending {
                            due: now,
                            error: None,
                        };
                    });
                }
                Some(_) | None => self.counters.stale += 1,
            }
        }
    }
}

impl OutboxEntry {
    fn is_claimed_by(&self, attempt: u32, claimant: Owner) -> bool {
        matches!(self.delivery, DeliveryState::Claimed { owner, .. } if owner == claimant && self.attempts == attempt)
    }

    /// Returns whether to accept an attempt's result. Normally, `owner` must hold the claim. To
    /// avoid a duplicate, a success is also accepted after the claim expires, as long as no new
    /// attempt has started.
    fn accepts(&self, completion: &Completion, owner: Owner) -> bool {
        let is_late_success = matches!(completion.result, AttemptResult::Delivered { .. })
            && !self.is_claimed()
            && self.attempts == completion.attempt;
        self.is_claimed_by(completion.attempt, owner) || is_late_success
    }
}
