//! Turns a conversation's findings into notifications in the outbox when they are due.

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::Sequence;

use crate::delivery::conversation::{
    Conversation, ConversationView, Message, Subject, SubjectKey, Update,
};
use crate::delivery::conversations::Timer;
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::{OutboxEntry, Purpose};
use crate::{Effect, MessageKey, NotificationId, State, StoredAlert, direct_id};

/// Findings that are due but wait for a pending notification are sent when that one has ended. In
/// case it ends without a result, as after a restore, they are also tried at this interval.
const BLOCKED_RETRY_MS: u64 = 300_000;

impl State {
    pub(super) fn sweep_conversations(&mut self, is_urgent: bool) {
        if self.conversations.is_sweep_due(self.now, is_urgent) {
            self.counters.messages_evicted +=
                self.conversations
                    .sweep(&self.outbox, &self.incidents, self.now);
        }
    }

    pub(super) fn conversation_view<'a>(
        &'a self,
        receiver: &Text,
        subject: &'a SubjectKey,
    ) -> ConversationView<'a> {
        let conversation = self.conversations.get(receiver, subject);
        let is_quiet = conversation.is_none_or(|conversation| conversation.is_quiet(self.now));

        let lead = conversation
            .filter(|_| !is_quiet || self.blocking_notification(receiver, subject).is_some())
            .and_then(|conversation| conversation.lead)
            .and_then(|key| Some((key, self.conversations.message(receiver, key)?)))
            .filter(|(_, message)| self.has_arrived_or_will(message));

        ConversationView {
            subject,
            lead,
            is_quiet,
            incidents: &self.incidents,
            now: self.now,
        }
    }

    fn has_arrived_or_will(&self, message: &Message) -> bool {
        message.is_delivered
            || self
                .outbox
                .get(message.post)
                .is_some_and(OutboxEntry::is_awaited)
    }

    /// Returns the notification for which the further findings of a conversation wait.
    pub(super) fn blocking_notification(
        &self,
        receiver: &Text,
        subject: &SubjectKey,
    ) -> Option<&OutboxEntry> {
        let last = self.conversations.get(receiver, subject)?.last?;
        self.outbox.get(last).filter(|row| row.is_awaited())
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
    pub(super) fn send_waiting(
        &mut self,
        receiver: &Text,
        subject: &SubjectKey,
        effects: &mut Vec<Effect>,
    ) {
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

        let pending = self.blocking_notification(receiver, subject);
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

        // The lead is the message that further findings continue. Only in a conversation about an
        // incident group does this message become the lead. Other conversations keep their lead, and get their
        // previous `active_at` back.
        if let Some(conversation) = self.conversations.get_mut(receiver, subject) {
            match subject {
                SubjectKey::IncidentGroup(_) => conversation.lead = message,
                SubjectKey::Activity(_) | SubjectKey::Group(_) | SubjectKey::Limit(_) => {
                    conversation.active_at = active_at;
                }
            }
        }
    }

    /// Enqueues the findings as the next notification of a conversation. Returns the key of the
    /// message that the notification posts or continues.
    pub(super) fn send(
        &mut self,
        receiver: &Text,
        key: &SubjectKey,
        digest: Digest,
        effects: &mut Vec<Effect>,
    ) -> Option<MessageKey> {
        let conversation = self.conversations.get(receiver, key)?;
        let subject = Arc::clone(&conversation.subject);
        let first_sender = digest.named().next().map(DigestEntry::originator);
        let owner = first_sender.unwrap_or_else(|| conversation.owner.clone());

        let find_message = |key| {
            let message = self.conversations.message(receiver, key);
            message.filter(|message| self.has_arrived_or_will(message))
        };
        let view = self.conversation_view(receiver, key);
        let (purpose, message) = view.choose_message(&subject, &digest, find_message);

        let digest = Arc::new(digest);
        let row = OutboxEntry::new(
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
        let is_orphaned = |row: &&OutboxEntry| {
            let message = self.conversations.message(&row.receiver, row.message);
            row.purpose == Purpose::Reply && message.is_none_or(|message| !message.is_delivered)
        };
        let Some(reply) = self.outbox.get(id).filter(is_orphaned) else {
            return;
        };

        // The post needs a key of its own, because a rejected message may still arrive later.
        let missing_message = reply.message;
        let post = OutboxEntry {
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

    pub(super) fn enqueue(
        &mut self,
        row: OutboxEntry,
        effects: &mut Vec<Effect>,
    ) -> NotificationId {
        self.counters.notifications += 1;
        effects.push(Effect::NotificationPending {
            receiver: row.receiver.clone(),
        });
        self.outbox.enqueue(row)
    }

    /// Sends what has waited for the notification `row`, which holds up nothing any more: later
    /// notifications about its message, the waiting findings of its conversation, and an update of
    /// the status.
    pub(crate) fn continue_after(&mut self, row: &OutboxEntry, effects: &mut Vec<Effect>) {
        if self.outbox.has_rows_about(&row.receiver, row.message) {
            effects.push(Effect::NotificationPending {
                receiver: row.receiver.clone(),
            });
        }

        self.send_waiting(&row.receiver, &row.subject.key, effects);
        self.update_message(&row.receiver, row.message, Update::Status, effects);
    }

    /// Enqueues a watchdog notification. It is no alert, so it is not counted as one. A watchdog that
    /// is still pending is replaced by the new one.
    pub(super) fn send_watchdog(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let entry = DigestEntry::new(direct_id(alert, Sequence(0)), alert, self.now);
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
                let row = OutboxEntry::new(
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
