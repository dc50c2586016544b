//! Delivery of notifications: the leader claims them before an attempt and reports the result after
//! it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, SpreadKey, Text};
use uuid::Uuid;

use crate::delivery::dead_letters::DeadLetter;
use crate::delivery::groups::GroupContent;
use crate::delivery::outbox::{DeliveryState, HELD, PendingContent, Row, RowUpdate};
use crate::{
    AttemptResult, Completion, Content, DecodeAlertError, Effect, FailureReason, Finding,
    FindingGroup, FindingSpread, GroupKey, Notification, NotificationId, Owner, PendingFinding,
    RateLimitSummary, State, StoredAlert, UnixMillis, UserActionError, decode_alert,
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
    /// Earliest time of the next attempt; `None` if none is pending, or all are held.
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
    pub about: String,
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
        match self {
            Self::Pending => "pending",
            Self::Sending => "sending",
            Self::Failed => "failed",
        }
    }
}

impl NotificationInfo {
    fn of(id: NotificationId, row: &Row, failed: Option<&DeadLetter>) -> Self {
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
            about: row.content.about(),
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

    /// Builds the message for the claimed attempt.
    pub fn notification(
        &self,
        id: NotificationId,
    ) -> Option<Result<Notification, DecodeAlertError>> {
        let row = self.outbox.get(id)?;

        // Find the last message about the same finding or, for a reply in the thread of an
        // incident, about the root: the finding with which the thread began.
        let incident = self.thread_of(row);
        let root = incident
            .as_ref()
            .filter(|thread| thread.is_reply)
            .map(|thread| thread.root);
        let finding = root.or_else(|| Some(row.content.finding()?.alert.fingerprint));
        let earlier = finding.and_then(|fingerprint| self.last_message(fingerprint, &row.receiver));

        // The notification either edits that message or replies to it. A new status does both, so
        // that people notice it. The fields `reference` and `thread` name the message to edit and
        // the message to reply to.
        let edited =
            earlier.filter(|message| root.is_none() && self.is_update(&row.content, message));
        let replied_to =
            earlier.filter(|message| edited.is_none() || self.has_new_status(row, message));
        let reference = if let PendingContent::GroupUpdate(update) = &row.content {
            self.group_reference(&row.receiver, update)
        } else {
            edited.map(|message| message.reference.clone())
        };

        let mut content = match self.content(row) {
            Ok(content) => content,
            Err(error) => return Some(Err(error)),
        };

        // An edited message counts all its alerts: the one that it shows, and the duplicates.
        if let (Some(message), Content::Finding(finding)) = (edited, &mut content) {
            finding.duplicates = self.alerts_in(message).saturating_sub(1);
        }

        // A reply is at least as severe as its thread.
        self.raise_priority(row, &mut content);

        Some(Ok(Notification {
            id,
            key: notification_key(self.cluster_id.unwrap_or_default(), id),
            receiver: row.receiver.clone(),
            created_at: row.created_at,
            attempt: row.attempts,
            possible_duplicate: row.result_unknown,
            without_quorum: false,
            event: self.event(row),
            reference,
            thread: replied_to.map(|message| message.reference.clone()),
            link_key: self.link_key.clone(),
            incident,
            advice: None,
            content,
        }))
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
                    if *due != HELD && backlog.next_attempt_at.is_none_or(|next| *due < next) {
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
        self.outbox.loads().map(|(receiver, _)| receiver)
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

    /// Iterates over the findings in pending and failed notifications, each with the receiver.
    pub fn undelivered(&self) -> impl Iterator<Item = (Fingerprint, &Text)> {
        let rows = self
            .outbox
            .iter()
            .map(|(_, row)| row)
            .chain(self.dead_letters.iter().map(|(_, letter)| &letter.row));
        rows.flat_map(|row| {
            let (finding, group) = match &row.content {
                PendingContent::Finding(finding) => (Some(finding.alert.fingerprint), None),
                PendingContent::Group(group) => (None, Some(group)),
                PendingContent::RateLimitSummary(_)
                | PendingContent::Update(_)
                | PendingContent::GroupUpdate(_) => (None, None),
            };
            let fingerprints = finding
                .into_iter()
                .chain(group.into_iter().flat_map(GroupContent::fingerprints));
            fingerprints.map(|fingerprint| (fingerprint, &row.receiver))
        })
    }

    /// Returns the receiver of each dead letter, and when it failed.
    pub fn dead_letter_times(&self) -> impl Iterator<Item = (&Text, UnixMillis)> {
        self.dead_letters
            .iter()
            .map(|(_, letter)| (&letter.row.receiver, letter.at))
    }

    /// Number of dead letters.
    pub fn dead_letters_len(&self) -> usize {
        self.dead_letters.iter().count()
    }

    /// Number of undelivered notifications.
    pub fn outbox_len(&self) -> usize {
        self.outbox.len()
    }

    /// Cancels pending notifications that are silenced now. Claimed notifications are left alone,
    /// because they may already be on their way.
    pub(super) fn cancel_silenced(&mut self, effects: &mut Vec<Effect>) {
        // First the findings that groups are still collecting. Each cancelled finding is unmarked
        // as notified, so that its next alert after the silence is not taken for a duplicate.
        let (cancelled, cancelled_findings) = self
            .groups
            .cancel(|_, content| content.cancel(&self.silences, &self.tracked_findings, self.now));
        self.counters.routed_cancelled += cancelled;
        for (receiver, fingerprint) in &cancelled_findings {
            self.findings.unmark_notified(*fingerprint, receiver);
        }
        // Large groups and summaries omit some findings: they keep only their number. If omitted
        // findings are cancelled, they cannot be unmarked by fingerprint.
        let mut cancelled_omitted = cancelled > cancelled_findings.len() as u64;

        // Then the notifications in the outbox.
        let pending = self
            .outbox
            .iter()
            .filter(|(_, row)| !row.is_claimed() && self.is_partly_silenced(row));
        for id in pending.map(|(id, _)| *id).collect::<Vec<_>>() {
            cancelled_omitted |= self.apply_silences(id);
        }

        if cancelled_omitted {
            self.unmark_omitted_findings();
        }

        // The cancelled findings may have been the last ones that kept a thread open.
        self.close_threads(effects);
    }

    /// Marks every finding that an active silence may cover as not notified. This is needed after
    /// cancelling omitted findings: their notification kept only their number, so the state does
    /// not know which findings they were.
    fn unmark_omitted_findings(&mut self) {
        let Self {
            silences,
            tracked_findings,
            findings,
            groups,
            now,
            ..
        } = self;
        let is_selected = |fingerprint| {
            tracked_findings
                .get(fingerprint)
                .is_none_or(|finding| silences.may_cover_counted(finding, *now))
        };
        findings.unmark_all(is_selected);
        groups.unmark_all(is_selected);
    }

    /// Whether an active silence covers part of the content of a notification.
    fn is_partly_silenced(&self, row: &Row) -> bool {
        match &row.content {
            PendingContent::Finding(finding) => {
                self.silences
                    .covers(&finding.alert, &self.tracked_findings, self.now)
            }
            PendingContent::Group(group) => {
                group.is_touched(&self.silences, &self.tracked_findings, self.now)
            }
            PendingContent::RateLimitSummary(summary) => {
                self.silences
                    .covers_summary(summary, &self.tracked_findings, self.now)
            }
            PendingContent::Update(_) | PendingContent::GroupUpdate(_) => false,
        }
    }

    /// Removes silenced findings from a notification, and cancels the notification if none is left.
    /// The next alert of such a finding after the silence triggers a notification.
    ///
    /// The caller has checked that a silence covers at least part of the notification. Returns
    /// whether omitted findings were cancelled: those that the notification only counted.
    fn apply_silences(&mut self, id: NotificationId) -> bool {
        // If the notification would have begun a thread, replies have no message to belong to.
        if let Some(row) = self.outbox.get(id).cloned() {
            self.end_thread(&row);
        }

        let Self {
            silences,
            findings,
            tracked_findings,
            groups,
            counters,
            outbox,
            now,
            ..
        } = self;
        let mut cancelled_omitted = false;
        outbox.update(id, |row| {
            match &mut row.content {
                PendingContent::Finding(finding) => {
                    findings.unmark_notified(finding.alert.fingerprint, &row.receiver)
                }
                PendingContent::Group(group) => {
                    let omitted = group.omitted;
                    for fingerprint in group.cancel(silences, tracked_findings, *now) {
                        groups.unmark_notified(group.key, fingerprint);
                        findings.unmark_notified(fingerprint, &row.receiver);
                    }
                    if group.findings_len() > 0 {
                        return RowUpdate::Keep;
                    }
                    cancelled_omitted = omitted > 0;
                }
                PendingContent::RateLimitSummary(_) => cancelled_omitted = true,
                PendingContent::Update(_) | PendingContent::GroupUpdate(_) => {}
            }
            counters.cancelled += 1;
            RowUpdate::Remove
        });
        cancelled_omitted
    }

    /// Grants claims for notifications that are still pending. A silence may have started while an
    /// earlier attempt was in progress: silenced notifications are cancelled here instead. Returns
    /// each granted notification with the number of its new attempt.
    pub(super) fn claim(
        &mut self,
        owner: Owner,
        valid_ms: u64,
        ids: &[NotificationId],
    ) -> Vec<(NotificationId, u32)> {
        let mut granted = Vec::with_capacity(ids.len());
        let mut cancelled_omitted = false;
        for id in ids {
            let is_silenced = self
                .outbox
                .get(*id)
                .is_some_and(|row| !row.is_claimed() && self.is_partly_silenced(row));
            if is_silenced {
                cancelled_omitted |= self.apply_silences(*id);
                if self.outbox.get(*id).is_none() {
                    continue;
                }
            }

            // A notification must wait while another one about the same finding or group is being
            // sent to its receiver.
            match self.outbox.get(*id) {
                Some(row) if !row.is_claimed() && !self.outbox.must_wait(row) => {
                    granted.push((*id, row.attempts + 1))
                }
                Some(_) | None => {
                    self.counters.stale += 1;
                    continue;
                }
            }

            let at = self.now;
            self.outbox.update(*id, |row| {
                self.delivery_log.begin(*id, row, at);
                row.attempts += 1;
                row.delivery = DeliveryState::Claimed {
                    owner,
                    at,
                    valid_ms,
                };
                RowUpdate::Keep
            });
        }

        if cancelled_omitted {
            self.unmark_omitted_findings();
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
                AttemptResult::Failed { error, .. } | AttemptResult::Retry { error, .. } => {
                    Some(error.clone())
                }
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
                let row = self.outbox.take(id);

                // A receiver returns a reference to its message only if it can update the message.
                if let Some((row, reference)) = row.zip(reference) {
                    self.message_sent(id, row, reference, effects);
                }
            }
            AttemptResult::Failed { reason, error } => self.fail(id, reason, error),
            AttemptResult::Retry {
                due,
                may_have_arrived,
                error,
            } => {
                self.counters.retries += 1;
                self.outbox.update(id, |row| {
                    row.result_unknown |= may_have_arrived;
                    row.delivery = DeliveryState::Pending {
                        due,
                        error: Some(error),
                    };
                    RowUpdate::Keep
                });
            }
        }
    }

    /// Moves a notification to the dead letters.
    fn fail(&mut self, id: NotificationId, reason: FailureReason, error: Text) {
        let Some(mut row) = self.outbox.take(id) else {
            return;
        };
        self.end_thread(&row);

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
    pub(super) fn fail_claims(&mut self, attempts: &[(NotificationId, u32)]) {
        for (id, attempt) in attempts {
            if self
                .outbox
                .get(*id)
                .is_some_and(|row| row.is_claimed() && row.attempts == *attempt)
            {
                self.counters.result_unknown += 1;
                self.delivery_log.end(*id, Some(NO_RESULT.into()), self.now);
                self.fail(*id, FailureReason::ResultUnknown, NO_RESULT.into());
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
            let Some(row) = self.dead_letters.take(*id) else {
                continue;
            };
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
    /// Fails if there are none. Held notifications, which wait for an operator after a restore, are
    /// left alone.
    pub(super) fn retry_now(
        &mut self,
        receiver: &Text,
        effects: &mut Vec<Effect>,
    ) -> Result<usize, UserActionError> {
        let now = self.now;
        let is_pending =
            |row: &Row| row.receiver == *receiver && !row.is_claimed() && !row.is_held();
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
                RowUpdate::Keep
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
                        RowUpdate::Keep
                    });
                }
                Some(_) | None => self.counters.stale += 1,
            }
        }
    }

    /// Decodes the stored content of a notification for its receiver.
    fn content(&self, row: &Row) -> Result<Content, DecodeAlertError> {
        Ok(match &row.content {
            PendingContent::Finding(finding) | PendingContent::Update(finding) => {
                Content::Finding(self.finding(finding)?)
            }
            PendingContent::RateLimitSummary(summary) => {
                let samples = summary
                    .samples
                    .iter()
                    .filter_map(|id| self.samples.get(*id, self.now));
                let examples = samples
                    .map(|body| Ok(decode_alert(body)?.activity()))
                    .collect::<Result<_, DecodeAlertError>>()?;
                Content::RateLimitSummary(RateLimitSummary {
                    examples,
                    ..summary.clone()
                })
            }
            // A group with a single finding is sent like a finding without a group.
            PendingContent::Group(group) => match row.content.finding() {
                Some(finding) => Content::Finding(self.finding(finding)?),
                None => self.group(group, super::group_messages::message_key(group))?,
            },
            // An update already has the key of the message that it changes.
            PendingContent::GroupUpdate(group) => self.group(group, group.key)?,
        })
    }

    fn group(&self, group: &GroupContent, key: GroupKey) -> Result<Content, DecodeAlertError> {
        Ok(Content::Group(FindingGroup {
            key,
            labels: group.labels.clone(),
            priority: group.priority,
            since: group.since,
            until: group.until,
            spreads: self.spreads(group)?,
            fingerprints: group.fingerprints().collect(),
            omitted: group.omitted,
        }))
    }

    /// Combines findings that differ only in their resources into one spread each, the most severe
    /// first. A spread has the most severe priority of its findings, which is the lowest value.
    ///
    /// A spread is the same activity on several resources, such as hosts or pods. It counts the
    /// findings of each resource, and shows one alert as an example if the group has kept one.
    fn spreads(&self, group: &GroupContent) -> Result<Vec<FindingSpread>, DecodeAlertError> {
        // The findings without a stored alert, by their spread key.
        let mut others: BTreeMap<SpreadKey, FindingSpread> = BTreeMap::new();
        for other in group.others.values() {
            let spread = others
                .entry(other.spread_key)
                .or_insert_with(|| FindingSpread {
                    rule: other.rule.clone(),
                    priority: other.priority,
                    resources: BTreeMap::new(),
                    example: None,
                });
            spread.priority = spread.priority.min(other.priority);
            *spread.resources.entry(other.resource.clone()).or_default() += 1;
        }

        let mut spreads = Vec::with_capacity(group.findings.len() + others.len());
        // Each finding with an alert becomes the example of its spread.
        for finding in &group.findings {
            let StoredAlert {
                rule,
                priority,
                resource,
                spread_key,
                ..
            } = &finding.alert;
            let mut spread = others.remove(spread_key).unwrap_or_else(|| FindingSpread {
                rule: rule.clone(),
                priority: *priority,
                resources: BTreeMap::new(),
                example: None,
            });
            // The example is not always the most severe finding of its spread: it may have replaced
            // an alert that was silenced.
            spread.priority = spread.priority.min(*priority);
            *spread.resources.entry(resource.clone()).or_default() += 1;
            spread.example = Some(self.finding(finding)?);
            spreads.push(spread);
        }

        spreads.extend(others.into_values());
        spreads.sort_by_key(|spread| spread.priority);
        Ok(spreads)
    }

    fn finding(&self, content: &PendingFinding) -> Result<Finding, DecodeAlertError> {
        let PendingFinding {
            alert_id,
            received_at,
            suppressed,
            alert,
        } = content;
        Ok(Finding {
            alert_id: *alert_id,
            fingerprint: alert.fingerprint,
            resource: alert.resource.clone(),
            received_at: *received_at,
            last_at: self
                .tracked_findings
                .get(alert.fingerprint)
                .map_or(*received_at, |tracked| tracked.last_at),
            duplicates: self.findings.duplicates_since(alert.fingerprint, *alert_id),
            suppressed_before: *suppressed,
            sender: alert.sender.clone(),
            alert: Arc::new(alert.decode()?),
        })
    }
}

impl Row {
    pub(super) fn is_claimed(&self) -> bool {
        matches!(self.delivery, DeliveryState::Claimed { .. })
    }

    /// Whether the notification waits for the decision of an operator.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self.delivery, DeliveryState::Pending { due: HELD, .. })
    }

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

/// Globally unique ID of a notification: the same for all members and attempts, different in every
/// cluster.
fn notification_key(cluster_id: Uuid, id: NotificationId) -> Uuid {
    Uuid::new_v5(&cluster_id, &id.0.to_be_bytes())
}
