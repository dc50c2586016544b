//! Delivery of notifications: the leader claims them before an attempt and reports the result after
//! it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;

use crate::delivery::dead_letters::DeadLetter;
use crate::delivery::digest::Digest;
use crate::delivery::outbox::{DeliveryState, OutboxEntry, Purpose};
use crate::{
    AttemptResult, Completion, Effect, FailureReason, NotificationId, Owner, State, UnixMillis,
    UserActionError,
};

/// Limit for [`State::last_errors`], more than any configuration has receivers. If it is reached,
/// the oldest error is evicted: its receiver was probably removed.
const LAST_ERRORS_MAX: usize = 1_000;

/// Error of an attempt whose claim has expired.
const NO_RESULT: &str = "the leader that sent it failed before it recorded the result";

/// A claimed notification whose result is not known yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenClaim {
    pub id: NotificationId,
    pub attempt: u32,
    /// The leader that claimed the notification.
    pub owner: Owner,
    /// Time limit for the attempt.
    pub valid_ms: u64,
}

/// Pending notifications of one receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    pub receiver: Text,
    /// Notifications that wait for their next attempt.
    pub pending: u64,
    /// Notifications with an attempt in progress.
    pub sending: u64,
    /// Creation time of the oldest notification.
    pub oldest_at: UnixMillis,
    /// Earliest time of the next attempt; `None` if none is pending.
    pub next_attempt_at: Option<UnixMillis>,
}

/// The last failed attempt of a receiver. Later successes do not remove it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    /// When the attempt failed.
    pub at: UnixMillis,
    pub error: Text,
    /// When a user last asked for a retry without a pause.
    pub retry_requested_at: Option<UnixMillis>,
}

/// A notification as shown in the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotificationInfo {
    pub id: NotificationId,
    pub receiver: Text,
    /// Subject of the notification.
    pub summary: String,
    pub created_at: UnixMillis,
    /// Number of attempts so far.
    pub attempts: u32,
    /// Last error.
    pub error: Option<Text>,
    /// Delivery state.
    pub state: NotificationState,
    /// Why the notification has failed for good, if it has.
    pub reason: Option<FailureReason>,
    /// When the notification failed, when its current attempt began, or when the next one is due.
    pub at: UnixMillis,
}

/// Delivery state of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum NotificationState {
    /// The notification waits for its next attempt.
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
    fn of(id: NotificationId, row: &OutboxEntry, failed: Option<&DeadLetter>) -> Self {
        let (state, at, error) = match (failed, &row.delivery) {
            (Some(letter), _) => (
                NotificationState::Failed,
                letter.at,
                Some(letter.error.clone()),
            ),
            (None, DeliveryState::Pending { due, error }) => {
                (NotificationState::Pending, *due, error.clone())
            }
            (None, DeliveryState::Claimed { at, .. }) => (NotificationState::Sending, *at, None),
        };

        Self {
            id,
            receiver: row.receiver.clone(),
            summary: row.summary(),
            created_at: row.created_at,
            attempts: row.attempts,
            error,
            state,
            reason: failed.map(|letter| letter.reason),
            at,
        }
    }
}

impl State {
    /// Returns notifications that can be claimed for the receiver now, the most severe first.
    pub fn due(&self, receiver: &Text, now: UnixMillis, count_max: usize) -> Vec<NotificationId> {
        self.outbox.due(receiver, now).take(count_max).collect()
    }

    /// Iterates over claimed notifications.
    pub fn open_claims(&self) -> impl Iterator<Item = OpenClaim> {
        self.outbox
            .claimed()
            .filter_map(|(id, row)| match row.delivery {
                DeliveryState::Claimed {
                    owner, valid_ms, ..
                } => Some(OpenClaim {
                    id,
                    attempt: row.attempts,
                    owner,
                    valid_ms,
                }),
                DeliveryState::Pending { .. } => None,
            })
    }

    /// Returns the attempts for this receiver that `owner` has claimed.
    pub fn claims_of(&self, owner: Owner, receiver: &Text) -> Vec<(NotificationId, u32)> {
        self.outbox
            .claimed()
            .filter(|(_, row)| row.receiver == *receiver && row.is_claimed_by(row.attempts, owner))
            .map(|(id, row)| (id, row.attempts))
            .collect()
    }

    /// Whether `owner` still holds the claim for this attempt.
    pub fn is_claimed(&self, id: NotificationId, attempt: u32, owner: Owner) -> bool {
        self.outbox
            .get(id)
            .is_some_and(|row| row.is_claimed_by(attempt, owner))
    }

    /// Returns the backlog of each receiver, by name.
    pub fn backlogs(&self) -> Vec<Backlog> {
        let mut backlogs: BTreeMap<Text, Backlog> = BTreeMap::new();
        for (_, row) in self.outbox.iter() {
            let backlog = backlogs
                .entry(row.receiver.clone())
                .or_insert_with(|| Backlog {
                    receiver: row.receiver.clone(),
                    pending: 0,
                    sending: 0,
                    oldest_at: row.created_at,
                    next_attempt_at: None,
                });

            match &row.delivery {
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

    /// The last error of each receiver that has had one.
    pub fn last_errors(&self) -> &BTreeMap<Text, LastError> {
        &self.last_errors
    }

    /// Receivers with undelivered notifications.
    pub fn pending_receivers(&self) -> impl Iterator<Item = &Text> {
        self.outbox.receivers()
    }

    /// Returns the receiver of an undelivered notification.
    pub fn receiver_of(&self, id: NotificationId) -> Option<&Text> {
        self.outbox.get(id).map(|row| &row.receiver)
    }

    /// Iterates over undelivered notifications in the order of creation, then over dead letters.
    pub fn notifications(&self) -> impl Iterator<Item = NotificationInfo> {
        let pending = self
            .outbox
            .iter()
            .map(|(id, row)| NotificationInfo::of(*id, row, None));
        pending.chain(
            self.dead_letters
                .iter()
                .map(|(id, letter)| NotificationInfo::of(id, &letter.row, Some(letter))),
        )
    }

    /// Iterates over the incidents in pending and failed notifications, each with the receiver.
    pub fn undelivered(&self) -> impl Iterator<Item = (AlertId, &Text)> {
        self.undelivered_rows().flat_map(|row| {
            let incidents = row.digest.incidents.keys();
            incidents.map(|incident| (*incident, &row.receiver))
        })
    }

    /// Iterates over the findings that have not reached their receiver, including those that wait.
    pub(super) fn undelivered_digests(&self) -> impl Iterator<Item = (&Digest, &Text)> {
        let waiting = self
            .conversations
            .iter()
            .filter_map(|(receiver, conversation)| {
                Some((conversation.waiting.as_ref()?, receiver))
            });
        let rows = self.undelivered_rows();
        waiting.chain(rows.map(|row| (&*row.digest, &row.receiver)))
    }

    fn undelivered_rows(&self) -> impl Iterator<Item = &OutboxEntry> {
        let pending = self.outbox.iter().map(|(_, row)| row);
        let failed = self.dead_letters.iter().map(|(_, letter)| &letter.row);
        pending.chain(failed).filter(|row| !row.is_update())
    }

    /// Iterates over the receivers of notifications that were dead-lettered after `since`, or by a
    /// restore at any time. A receiver appears once per dead letter.
    pub fn receivers_with_dead_letters(&self, since: UnixMillis) -> impl Iterator<Item = &Text> {
        self.dead_letters
            .iter()
            .filter(move |(_, letter)| {
                letter.at > since || letter.reason == FailureReason::Restored
            })
            .map(|(_, letter)| &letter.row.receiver)
    }

    /// Number of dead letters, including alerts that archives rejected.
    pub fn dead_letters_len(&self) -> usize {
        self.dead_letters.iter().count() + self.archives.dead_letters().count()
    }

    /// Number of undelivered notifications.
    pub fn outbox_len(&self) -> usize {
        self.outbox.len()
    }

    /// Grants claims for notifications that are still pending. A silence may have started while an
    /// earlier attempt was in progress: silenced notifications are cancelled here instead. Returns
    /// each granted notification with the number of its new attempt.
    pub(super) fn claim(
        &mut self,
        owner: Owner,
        valid_ms: u64,
        ids: &[NotificationId],
        effects: &mut Vec<Effect>,
    ) -> Vec<(NotificationId, u32)> {
        let mut granted = Vec::with_capacity(ids.len());
        for id in ids {
            let exists = self.outbox.get(*id).is_some();
            self.apply_silences(*id, effects);

            match self.outbox.get(*id) {
                None if exists => continue,
                Some(row) if !row.is_claimed() && !self.outbox.must_wait(*id) => {
                    granted.push((*id, row.attempts + 1))
                }
                Some(_) | None => {
                    self.counters.stale += 1;
                    continue;
                }
            }

            self.post_orphaned_reply(*id);
            let at = self.now;
            self.outbox.update(*id, |row| {
                self.delivery_log.begin(*id, row, at);
                row.attempts += 1;
                row.delivery = DeliveryState::Claimed {
                    owner,
                    at,
                    valid_ms,
                };
            });
        }

        self.counters.attempts += granted.len() as u64;
        granted
    }

    /// Records the results of attempts. Results that arrive too late are only counted.
    pub(super) fn complete(
        &mut self,
        owner: Owner,
        completions: Vec<Completion>,
        effects: &mut Vec<Effect>,
    ) {
        for completion in completions {
            let row = self.outbox.get(completion.id);
            let Some(row) = row.filter(|row| row.accepts(&completion, owner)) else {
                self.counters.stale += 1;
                continue;
            };

            let receiver = row.receiver.clone();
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
            self.finish(completion, effects);
        }
    }

    fn record_error(&mut self, receiver: Text, error: Text) {
        let retry_requested_at = self
            .last_errors
            .get(&receiver)
            .and_then(|known| known.retry_requested_at);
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
    fn finish(&mut self, Completion { id, result, .. }: Completion, effects: &mut Vec<Effect>) {
        match result {
            AttemptResult::Delivered { reference } => {
                self.counters.delivered += 1;
                if let Some(row) = self.outbox.take(id) {
                    self.record_delivery(id, &row, reference);
                    self.continue_after(&row, effects);
                }
            }
            AttemptResult::DeliveredMinimal { reference, error } => {
                // The message exists, so replies and updates can follow it.
                if let Some(row) = self.outbox.get(id).cloned() {
                    self.record_delivery(id, &row, reference);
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
                self.outbox.update(id, |row| {
                    row.result_unknown |= may_have_arrived;
                    row.was_rejected |= was_rejected;
                    row.delivery = DeliveryState::Pending {
                        due,
                        error: Some(error),
                    };
                });

                if let Some(row) = self.outbox.get(id).filter(|_| was_rejected).cloned() {
                    self.continue_after(&row, effects);
                }
            }
        }
    }

    /// Moves a notification to the dead letters.
    fn fail(
        &mut self,
        id: NotificationId,
        reason: FailureReason,
        error: Text,
        effects: &mut Vec<Effect>,
    ) {
        let Some(row) = self.outbox.take(id) else {
            return;
        };
        self.continue_after(&row, effects);
        self.dead_letter(id, row, reason, error);
    }

    /// Stores a notification that has left the outbox as a dead letter.
    pub(super) fn dead_letter(
        &mut self,
        id: NotificationId,
        mut row: OutboxEntry,
        reason: FailureReason,
        error: Text,
    ) {
        // Only a rejection proves that the receiver did not accept the notification.
        row.result_unknown |= reason != FailureReason::Rejected;
        *self.counters.failed.entry(reason).or_default() += 1;
        let letter = DeadLetter {
            row,
            reason,
            error,
            at: self.now,
        };
        self.counters.dead_letters_evicted += self.dead_letters.keep(id, letter);
    }

    /// Fails notifications with an unknown result whose receivers use at-most-once delivery.
    pub(super) fn fail_claims(
        &mut self,
        attempts: &[(NotificationId, u32)],
        effects: &mut Vec<Effect>,
    ) {
        for (id, attempt) in attempts {
            if self
                .outbox
                .get(*id)
                .is_some_and(|row| row.is_claimed() && row.attempts == *attempt)
            {
                self.counters.result_unknown += 1;
                self.delivery_log.end(*id, Some(NO_RESULT.into()), self.now);
                self.fail(*id, FailureReason::ResultUnknown, NO_RESULT.into(), effects);
            } else {
                self.counters.stale += 1;
            }
        }
    }

    /// Enqueues dead letters again, with their original IDs.
    pub(super) fn resend(
        &mut self,
        ids: &[NotificationId],
        effects: &mut Vec<Effect>,
    ) -> Result<(), UserActionError> {
        let mut resent = 0;
        for id in ids {
            let Some(mut row) = self.dead_letters.take(*id) else {
                continue;
            };

            // A dead letter can outlast the message that it continues, and then begins a new one.
            let message = self.conversations.message(&row.receiver, row.message);
            if message.is_none() && !row.is_update() {
                row.purpose = Purpose::Post;
            }

            effects.push(Effect::NotificationPending {
                receiver: row.receiver.clone(),
            });
            self.outbox.put_back(*id, row, self.now);
            resent += 1;
        }

        self.counters.resent += resent;
        if resent == 0 {
            Err(UserActionError::Unknown)
        } else {
            Ok(())
        }
    }

    /// Makes the pending notifications of a receiver due immediately, and returns their number.
    /// Fails if there are none.
    pub(super) fn retry_now(
        &mut self,
        receiver: &Text,
        effects: &mut Vec<Effect>,
    ) -> Result<usize, UserActionError> {
        let now = self.now;
        let is_pending = |row: &OutboxEntry| row.receiver == *receiver && !row.is_claimed();
        let ids: Vec<_> = self
            .outbox
            .iter()
            .filter(|(_, row)| is_pending(row))
            .map(|(id, _)| *id)
            .collect();
        for id in &ids {
            self.outbox.update(*id, |row| {
                if let DeliveryState::Pending { due, .. } = &mut row.delivery {
                    *due = now.min(*due);
                }
            });
        }

        if ids.is_empty() {
            return Err(UserActionError::Unknown);
        }
        if let Some(last_error) = self.last_errors.get_mut(receiver) {
            last_error.retry_requested_at = Some(now);
        }
        effects.push(Effect::NotificationPending {
            receiver: receiver.clone(),
        });
        Ok(ids.len())
    }

    /// Takes back claims that have expired. Their notifications are due again, as possible
    /// duplicates.
    pub(super) fn expire_claims(
        &mut self,
        attempts: &[(NotificationId, u32)],
        effects: &mut Vec<Effect>,
    ) {
        let now = self.now;
        for (id, attempt) in attempts {
            // If the attempt has ended in the meantime, its expiry is only counted as stale.
            match self.outbox.get(*id) {
                Some(row) if row.is_claimed() && row.attempts == *attempt => {
                    self.counters.result_unknown += 1;
                    effects.push(Effect::NotificationPending {
                        receiver: row.receiver.clone(),
                    });
                    self.delivery_log.end(*id, Some(NO_RESULT.into()), now);
                    self.outbox.update(*id, |row| {
                        row.result_unknown = true;
                        row.delivery = DeliveryState::Pending {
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

    /// Whether the result of an attempt counts. It does if `owner` holds the claim. A success also
    /// counts after the claim has expired, as long as no other attempt was claimed: that saves the
    /// receiver a duplicate.
    fn accepts(&self, completion: &Completion, owner: Owner) -> bool {
        let arrived_after_all = matches!(completion.result, AttemptResult::Delivered { .. })
            && !self.is_claimed()
            && self.attempts == completion.attempt;
        self.is_claimed_by(completion.attempt, owner) || arrived_after_all
    }
}
