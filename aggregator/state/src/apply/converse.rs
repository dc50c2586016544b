//! Carries out what conversations decide: findings wait, and notifications are enqueued.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Sequence};

use crate::delivery::conversation::{
    Conversation, Message, Situation, Step, Subject, SubjectKey, Update, Urgency,
};
use crate::delivery::conversations::{RECORD_BYTES, Timer};
use crate::delivery::digest::{Added, Digest, Entry, INCIDENTS_MAX};
use crate::delivery::outbox::{Purpose, Row};
use crate::policy::OTHER_RULES;
use crate::suppress::rate_limits::RateLimited;
use crate::triage::incident::RULES_MAX;
use crate::{
    Effect, IncidentEvent, IncidentStatus, MessageKey, NotificationEvent, NotificationId, Policy,
    State, StoredAlert, direct_id,
};

/// Findings that are due but wait for a pending notification are sent when that one has ended. In
/// case it ends without a result, as after a restore, they are also tried at this interval.
const BLOCKED_RETRY_MS: u64 = 300_000;

/// A finding for a receiver that does not know it.
#[derive(Debug)]
pub(super) struct Offer<'a> {
    pub(super) receiver: &'a Text,
    pub(super) subject: Arc<Subject>,
    pub(super) alert: &'a StoredAlert,
    pub(super) entry: Entry,
    /// Whether the finding goes into a summary, whatever the rate limit says.
    pub(super) must_summarise: bool,
}

/// What has become of an [`Offer`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Passed {
    /// Time until the finding may be sent again, if that is longer than the deduplication window.
    pub(super) repeat_ms: u64,
    /// Whether its notification does not name the finding.
    pub(super) is_only_counted: bool,
    pub(super) is_rate_limited: bool,
}

impl Passed {
    fn at_once() -> Self {
        Self {
            repeat_ms: 0,
            is_only_counted: false,
            is_rate_limited: false,
        }
    }
}

impl State {
    /// Sends a finding at once, lets it wait in its conversation, or counts it in a summary.
    /// `rate_limit` is the result of the rate limit, once it has been charged for the alert.
    pub(super) fn pass(
        &mut self,
        offer: Offer<'_>,
        rate_limit: &mut Option<Result<(), RateLimited>>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> Passed {
        let receiver = offer.receiver;
        if offer.must_summarise {
            self.counters.routed_rate_limited += 1;
            let limited = RateLimited::of_rule(&offer.entry.rule, true);
            return self.summarise(receiver, offer.entry, &limited, policy);
        }

        if !self.has_room_for(&offer) {
            self.counters.routed_overflowed += 1;
            let limited = RateLimited::of_rule(&offer.entry.rule, false);
            return Passed {
                is_rate_limited: false,
                ..self.summarise(receiver, offer.entry, &limited, policy)
            };
        }

        let key = &offer.subject.key;
        let urgency = self.situation(receiver, key).urgency(&offer.entry);
        let must_wait = match urgency {
            Urgency::Urgent => false,
            Urgency::Repetition => self.pending_before(receiver, key).is_some(),
            Urgency::Waits => true,
        };
        if must_wait {
            return self.let_wait(offer, urgency, effects);
        }

        let rate_limit =
            rate_limit.get_or_insert_with(|| self.rate_limits.take(offer.alert, self.now, policy));
        if let Err(limited) = rate_limit {
            self.counters.routed_rate_limited += 1;
            return self.summarise(receiver, offer.entry, limited, policy);
        }

        self.counters.routed_notified += 1;
        self.send_at_once(offer, effects);
        Passed::at_once()
    }

    fn has_room_for(&mut self, offer: &Offer<'_>) -> bool {
        let sender = offer.entry.originator();
        if self.conversations.has_room(offer.receiver, &sender) {
            return true;
        }

        // The share of the sender still includes the notifications that were delivered since the
        // last sweep, so a sweep may free some room.
        let is_urgent = true;
        self.sweep_conversations(is_urgent);
        self.conversations.has_room(offer.receiver, &sender)
    }

    pub(super) fn sweep_conversations(&mut self, is_urgent: bool) {
        if self.conversations.is_sweep_due(self.now, is_urgent) {
            self.counters.messages_evicted +=
                self.conversations
                    .sweep(&self.outbox, &self.incidents, self.now);
        }
    }

    fn situation<'a>(&'a self, receiver: &Text, subject: &'a SubjectKey) -> Situation<'a> {
        let conversation = self.conversations.get(receiver, subject);
        let is_quiet = conversation.is_none_or(|conversation| conversation.is_quiet(self.now));

        let lead = conversation
            .filter(|_| !is_quiet || self.pending_before(receiver, subject).is_some())
            .and_then(|conversation| conversation.lead)
            .and_then(|key| Some((key, self.conversations.message(receiver, key)?)))
            .filter(|(_, message)| self.has_arrived_or_will(message));

        Situation {
            subject,
            lead,
            is_quiet,
            incidents: &self.incidents,
            now: self.now,
        }
    }

    fn has_arrived_or_will(&self, message: &Message) -> bool {
        message.is_delivered || self.outbox.get(message.post).is_some_and(Row::is_awaited)
    }

    /// Returns the notification for which the further findings of a conversation wait.
    fn pending_before(&self, receiver: &Text, subject: &SubjectKey) -> Option<&Row> {
        let last = self.conversations.get(receiver, subject)?.last?;
        self.outbox.get(last).filter(|row| row.is_awaited())
    }

    /// Returns the conversation to which a finding is added, and begins it if necessary.
    fn conversation_for(
        &mut self,
        receiver: &Text,
        subject: Arc<Subject>,
        entry: &Entry,
    ) -> &mut Conversation {
        let now = self.now;
        let receiver = self.conversations.receiver_mut(receiver);

        let conversation = receiver
            .conversations
            .entry(subject.key.clone())
            .or_insert_with(|| {
                let owner = entry.originator();
                receiver.shares.charge(&owner, RECORD_BYTES);
                receiver.limit_subjects += usize::from(matches!(subject.key, SubjectKey::Limit(_)));
                Conversation::new(Arc::clone(&subject), owner, now)
            });

        // The timers of the route may have changed.
        conversation.subject = subject;
        conversation
    }

    fn charge(&mut self, receiver: &Text, entry: &Entry, further_bytes: usize) {
        let shares = &mut self.conversations.receiver_mut(receiver).shares;
        shares.charge(&entry.originator(), entry.bytes() + further_bytes);
    }

    fn send_at_once(&mut self, offer: Offer<'_>, effects: &mut Vec<Effect>) {
        let (receiver, key) = (offer.receiver, offer.subject.key.clone());

        // The finding takes a notification and a message.
        self.charge(receiver, &offer.entry, 2 * RECORD_BYTES);
        self.conversation_for(receiver, offer.subject, &offer.entry);
        let message = self.send(receiver, &key, Digest::of(offer.entry), effects);

        let now = self.now;
        if let Some(conversation) = self.conversations.get_mut(receiver, &key) {
            conversation.lead = message;
            conversation.active_at = now;
        }
    }

    fn let_wait(
        &mut self,
        offer: Offer<'_>,
        urgency: Urgency,
        effects: &mut Vec<Effect>,
    ) -> Passed {
        let Offer {
            receiver,
            subject,
            entry,
            ..
        } = offer;
        let key = subject.key.clone();

        // A repetition waits only for the pending notification. Its finding may be sent again as
        // soon as the deduplication window has ended, so it has no repeat interval.
        let is_repetition = urgency == Urgency::Repetition;
        let repeat_ms = if is_repetition { 0 } else { subject.repeat_ms };

        let waiting = self.waiting_digest(receiver, subject, &entry, urgency);
        let added = waiting.add(entry.clone());
        if added == Added::Named {
            self.charge(receiver, &entry, 0);
        }
        match added {
            Added::Named | Added::Counted => self.counters.routed_grouped += 1,
            Added::Renewed => self.counters.routed_known += 1,
        }

        // A group without `group_wait` is due at once.
        self.send_waiting(receiver, &key, effects);
        Passed {
            repeat_ms,
            is_only_counted: added == Added::Counted,
            is_rate_limited: false,
        }
    }

    fn summarise(
        &mut self,
        receiver: &Text,
        entry: Entry,
        limited: &RateLimited,
        policy: &Policy,
    ) -> Passed {
        let mut subject = Subject::limit(limited.summary_rule.clone(), policy);
        if !self
            .conversations
            .has_room_for_limit(receiver, &subject.key)
        {
            subject = Subject::limit(OTHER_RULES.into(), policy);
        }

        self.waiting_digest(receiver, Arc::new(subject), &entry, Urgency::Waits)
            .summarise(entry, limited.is_notified);
        Passed {
            repeat_ms: 0,
            is_only_counted: true,
            is_rate_limited: true,
        }
    }

    /// Returns the digest in which a finding waits. The first finding sets the timer.
    fn waiting_digest(
        &mut self,
        receiver: &Text,
        subject: Arc<Subject>,
        entry: &Entry,
        urgency: Urgency,
    ) -> &mut Digest {
        let now = self.now;
        let key = subject.key.clone();

        let conversation = self.conversation_for(receiver, subject, entry);
        conversation.active_at = now;
        if conversation.waiting.is_none() {
            let due = match urgency {
                Urgency::Urgent | Urgency::Repetition => now,
                Urgency::Waits => conversation.due_after(now),
            };
            conversation.due = due;
            conversation.waiting = Some(Digest::begin(entry));
            self.conversations
                .set_timer(due, receiver, Timer::Send(key.clone()));
        }

        self.conversations
            .get_mut(receiver, &key)
            .and_then(|conversation| conversation.waiting.as_mut())
            .expect("the digest was begun above")
    }

    /// Carries out the timers that are due.
    pub(super) fn fire_timers(&mut self, effects: &mut Vec<Effect>) {
        while let Some((receiver, timer)) = self.conversations.take_due(self.now) {
            match timer {
                Timer::Send(subject) => {
                    self.send_waiting(&receiver, &subject, effects);

                    let is_blocked = self
                        .conversations
                        .get(&receiver, &subject)
                        .is_some_and(|it| it.waiting.is_some() && it.due <= self.now);
                    if is_blocked {
                        let retry_at = self.now.plus_ms(BLOCKED_RETRY_MS);
                        self.conversations
                            .set_timer(retry_at, &receiver, Timer::Send(subject));
                    }
                }
                Timer::Recount(message) => {
                    self.update_message(&receiver, message, Update::Count, effects);
                }
            }
        }
    }

    /// Sends the waiting findings of a conversation if they are due. They wait for a pending
    /// notification of the conversation, unless they are more severe than that one.
    fn send_waiting(&mut self, receiver: &Text, subject: &SubjectKey, effects: &mut Vec<Effect>) {
        let Some(Conversation {
            waiting: Some(waiting),
            due,
            ..
        }) = self.conversations.get(receiver, subject)
        else {
            return;
        };
        if self.now < *due {
            return;
        }

        let pending = self.pending_before(receiver, subject);
        if pending.is_none_or(|row| waiting.priority.is_above(row.digest.priority)) {
            self.flush(receiver, subject, effects);
        }
    }

    /// Sends the waiting findings of all conversations now.
    pub(super) fn flush_all(&mut self, effects: &mut Vec<Effect>) {
        let waiting: Vec<(Text, SubjectKey)> = self
            .conversations
            .iter()
            .filter(|(_, conversation)| conversation.waiting.is_some())
            .map(|(receiver, conversation)| (receiver.clone(), conversation.subject.key.clone()))
            .collect();
        for (receiver, subject) in waiting {
            self.flush(&receiver, &subject, effects);
        }
    }

    fn flush(&mut self, receiver: &Text, subject: &SubjectKey, effects: &mut Vec<Effect>) {
        let now = self.now;
        let Some(conversation) = self.conversations.get_mut(receiver, subject) else {
            return;
        };
        let Some(digest) = conversation.waiting.take() else {
            return;
        };
        conversation.sent_at = Some(now);

        // However long the findings have waited, they continue the conversation.
        let active_at = std::mem::replace(&mut conversation.active_at, now);
        self.counters.routed_sent_later += digest.len();
        let message = self.send(receiver, subject, digest, effects);

        // The lead is the message that further findings continue. Only in a conversation about a
        // row does this message become the lead. Other conversations keep their lead, and get their
        // previous `active_at` back.
        if let Some(conversation) = self.conversations.get_mut(receiver, subject) {
            match subject {
                SubjectKey::Row(_) => conversation.lead = message,
                SubjectKey::Activity(_) | SubjectKey::Group(_) | SubjectKey::Limit(_) => {
                    conversation.active_at = active_at;
                }
            }
        }
    }

    /// Enqueues the findings as the next notification of a conversation. Returns the key of the
    /// message that the notification posts or continues.
    fn send(
        &mut self,
        receiver: &Text,
        key: &SubjectKey,
        digest: Digest,
        effects: &mut Vec<Effect>,
    ) -> Option<MessageKey> {
        let conversation = self.conversations.get(receiver, key)?;
        let subject = Arc::clone(&conversation.subject);
        let first_sender = digest.named().next().map(Entry::originator);
        let owner = first_sender.unwrap_or_else(|| conversation.owner.clone());

        let known = |key| {
            let message = self.conversations.message(receiver, key);
            message.filter(|message| self.has_arrived_or_will(message))
        };
        let step = self.situation(receiver, key).step(&subject, &digest, known);
        let (purpose, message) = match step {
            Step::Post(message) => (Purpose::Post, message),
            Step::Repeat(message) => (Purpose::Repeat, message),
            Step::Reply(message) => (Purpose::Reply, message),
        };

        let digest = Arc::new(digest);
        let row = Row::new(
            receiver,
            subject,
            owner,
            (purpose, message),
            digest,
            self.now,
        );
        let id = self.enqueue(row.clone(), effects);
        if row.purpose == Purpose::Post {
            self.begin_message(id, &row);
        }

        self.conversations.get_mut(receiver, key)?.last = Some(id);
        Some(message)
    }

    /// Turns a pending reply into a new message if the message that it continues has not arrived.
    /// That message may have been cancelled or rejected while the reply waited for it.
    pub(super) fn post_orphaned_reply(&mut self, id: NotificationId) {
        let is_orphaned = |row: &&Row| {
            let message = self.conversations.message(&row.receiver, row.message);
            row.purpose == Purpose::Reply && message.is_none_or(|message| !message.is_delivered)
        };
        let Some(reply) = self.outbox.get(id).filter(is_orphaned) else {
            return;
        };

        // The post needs a key of its own, because a rejected message may still arrive later.
        let missing_message = reply.message;
        let post = Row {
            purpose: Purpose::Post,
            message: reply.subject.message_key(&reply.digest),
            ..reply.clone()
        };
        self.begin_message(id, &post);

        let conversation = self
            .conversations
            .get_mut(&post.receiver, &post.subject.key);
        if let Some(conversation) = conversation.filter(|it| it.lead == Some(missing_message)) {
            conversation.lead = Some(post.message);
        }
        self.outbox.update(id, |row| *row = post);
    }

    /// Records the message that a notification is going to post. Rate-limit summaries and the
    /// watchdog follow no incident, and need no record.
    fn begin_message(&mut self, id: NotificationId, row: &Row) {
        if row.digest.incidents.is_empty() {
            return;
        }
        let mut message = Message::new(
            Arc::clone(&row.subject),
            row.owner.clone(),
            Arc::clone(&row.digest),
            id,
            self.now,
        );

        // To a pager, an earlier message with the same key is the same message. What the receiver
        // knows stays true until the new notification has arrived.
        let messages = &mut self.conversations.receiver_mut(&row.receiver).messages;
        if let Some(earlier) = messages
            .remove(&row.message)
            .filter(|it| it.reference.is_some())
        {
            message.reference = earlier.reference;
            message.status = earlier.status;
            message.incidents = earlier.incidents;
            message.rules = earlier.rules;
        }
        messages.insert(row.message, message);
    }

    fn enqueue(&mut self, row: Row, effects: &mut Vec<Effect>) -> NotificationId {
        self.counters.notifications += 1;
        effects.push(Effect::NotificationPending {
            receiver: row.receiver.clone(),
        });
        self.outbox.enqueue(row)
    }

    /// Records what a delivered notification has told its receiver. `reference` is how the receiver
    /// identifies the message, if it can update it.
    pub(super) fn record_delivery(
        &mut self,
        id: NotificationId,
        row: &Row,
        reference: Option<Text>,
    ) {
        if let Purpose::Update { event, .. } = &row.purpose {
            if let Some(message) = self.conversations.message_mut(&row.receiver, row.message) {
                message.status = event.status();
            }
            return;
        }

        for incident in row.digest.incidents.keys() {
            self.log_notified(*incident, &row.receiver);
        }

        // The record is gone if the notification was a dead letter.
        if self
            .conversations
            .message(&row.receiver, row.message)
            .is_none()
        {
            self.begin_message(id, row);
        }
        let Some(message) = self.conversations.message_mut(&row.receiver, row.message) else {
            return;
        };

        // A silence may have taken findings out of the notification since it was enqueued.
        if !message.is_delivered && message.reference.is_none() {
            message.incidents.clear();
        }
        let room = INCIDENTS_MAX.saturating_sub(message.incidents.len());
        message
            .incidents
            .extend(row.digest.incidents.keys().take(room));
        for entry in row.digest.named() {
            if message.rules.len() < RULES_MAX {
                message.rules.insert(entry.rule.clone());
            }
        }

        // A delivered notification shows its message as open again. The exception is a reply to a
        // message with a text, which stays as it is. A pager has no such text, and a reply triggers
        // it again.
        let keeps_text =
            row.purpose == Purpose::Reply && message.has_text() && message.reference == reference;
        if !keeps_text {
            message.status = IncidentStatus::Open;
        }
        if row.purpose != Purpose::Reply {
            message.digest = Arc::clone(&row.digest);
            message.last_number = row.digest.single().map_or(0, |entry| entry.number);
        }
        message.is_delivered = true;
        message.reference = reference;

        if message.has_text() && row.purpose != Purpose::Reply {
            let recount_at = self.now.plus_ms(message.recount_after_ms());
            self.conversations
                .set_timer(recount_at, &row.receiver, Timer::Recount(row.message));
        }
    }

    fn log_notified(&mut self, id: AlertId, receiver: &Text) {
        let is_first = self
            .incidents
            .get(id)
            .is_some_and(|incident| !incident.was_notified(receiver));
        if is_first {
            let receiver = receiver.clone();
            let now = self.now;
            self.incidents.change(id, |incident| {
                incident.log(IncidentEvent::Notified { receiver }, now);
            });
        }
    }

    /// Sends what has waited for the notification `row`, which holds up nothing any more: later
    /// notifications about its message, the waiting findings of its conversation, and an update of
    /// the status.
    pub(crate) fn continue_after(&mut self, row: &Row, effects: &mut Vec<Effect>) {
        if self.outbox.has_rows_about(&row.receiver, row.message) {
            effects.push(Effect::NotificationPending {
                receiver: row.receiver.clone(),
            });
        }

        self.send_waiting(&row.receiver, &row.subject.key, effects);
        self.update_message(&row.receiver, row.message, Update::Status, effects);
    }

    /// Sends the current status to all messages about these incidents.
    pub(super) fn update_messages_about(
        &mut self,
        incidents: &BTreeSet<AlertId>,
        effects: &mut Vec<Effect>,
    ) {
        self.update_messages(|message| !message.incidents.is_disjoint(incidents), effects);
    }

    /// Sends the current status to the selected messages.
    pub(super) fn update_messages(
        &mut self,
        is_selected: impl Fn(&Message) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let mut selected = Vec::new();
        for (name, receiver) in self.conversations.receivers() {
            let messages = receiver.messages.iter().filter(|(_, it)| is_selected(it));
            selected.extend(messages.map(|(key, _)| (name.clone(), *key)));
        }
        for (receiver, key) in selected {
            self.update_message(&receiver, key, Update::Status, effects);
        }
    }

    /// Enqueues an update if the message has an outdated status. With `Update::Count`, an outdated
    /// number of alerts is a reason too.
    ///
    /// While another notification about the message is pending, nothing is enqueued: the message is
    /// compared again when that notification has ended.
    fn update_message(
        &mut self,
        receiver: &Text,
        key: MessageKey,
        reason: Update,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .outbox
            .about(receiver, key)
            .any(|(_, row)| row.is_awaited())
        {
            return;
        }
        let Some(message) = self.conversations.message_mut(receiver, key) else {
            return;
        };
        let update = message.update(&self.incidents);
        let Some(update) = update.filter(|update| *update == Update::Status || *update == reason)
        else {
            return;
        };
        let Some(incident) = message.deciding_incident(&self.incidents) else {
            return;
        };

        message.status = incident.status;
        message.last_number = message.alerts_now(&self.incidents);
        let purpose = Purpose::Update {
            event: NotificationEvent::of(incident),
            is_new_status: update == Update::Status,
        };
        let row = Row::new(
            receiver,
            Arc::clone(&message.subject),
            message.owner.clone(),
            (purpose, key),
            Arc::clone(&message.digest),
            self.now,
        );
        self.enqueue(row, effects);
    }

    /// Enqueues a watchdog notification. It is no alert, so it is not counted as one. A watchdog that
    /// is still pending is replaced by the new one.
    pub(super) fn send_watchdog(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let entry = Entry::new(direct_id(alert, Sequence(0)), alert, self.now);
        let subject = Arc::new(Subject::activity(&entry, 0));
        let message = MessageKey(entry.fingerprint.0);
        let digest = Arc::new(Digest::of(entry));

        for target in alert.targets.iter() {
            // A notification that may have arrived keeps its content, because receivers detect
            // duplicates by its ID.
            let replaceable = self
                .outbox
                .about(&target.receiver, message)
                .find(|(_, row)| !row.is_claimed() && !row.result_unknown)
                .map(|(id, _)| id);

            if let Some(id) = replaceable {
                self.outbox
                    .update(id, |row| row.digest = Arc::clone(&digest));
            } else {
                let row = Row::new(
                    &target.receiver,
                    Arc::clone(&subject),
                    alert.originator(),
                    (Purpose::Post, message),
                    Arc::clone(&digest),
                    self.now,
                );
                self.enqueue(row, effects);
            }
        }
    }
}
