//! Turns a [`Conversation`]'s findings into notifications in the outbox when they are due.
//!
//! A conversation's *lead* is the message that later findings follow up on.

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::Sequence;

use super::{State, direct_id};
use crate::alert::StoredAlert;
use crate::delivery::conversation::{
    Conversation, ConversationView, Message, Purpose, Subject, SubjectKey, Update,
};
use crate::delivery::conversations::{Sweep, Timer};
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::OutboxEntry;
use crate::effect::Effect;
use crate::keys::MessageKey;
use crate::notification::NotificationId;
use crate::triage::incident::Recipient;

/// The retry interval for findings that are blocked by a pending notification. They're normally
/// sent when that notification completes, but it may never complete, for example after a restore.
const BLOCKED_RETRY_MS: u64 = 300_000;

impl State {
    pub(super) fn sweep_conversations(&mut self, sweep: Sweep) {
        if self.conversations.is_sweep_due(self.now, sweep) {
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
            .filter(|(_, message)| self.is_delivered_or_pending(message));

        let pending_priority = lead.and_then(|(key, message)| {
            self.outbox
                .entries_for(receiver, key)
                .filter(|(_, entry)| entry.purpose == Purpose::Repeat && entry.is_blocking())
                .map(|(_, entry)| entry.digest.priority.most_severe(message.digest.priority))
                .min()
        });

        ConversationView {
            subject,
            lead,
            pending_priority,
            is_quiet,
            incidents: &self.incidents,
            now: self.now,
        }
    }

    fn is_delivered_or_pending(&self, message: &Message) -> bool {
        message.is_delivered
            || self
                .outbox
                .get(message.post)
                .is_some_and(OutboxEntry::is_blocking)
    }

    /// Returns the pending notification that blocks a conversation's later findings.
    pub(super) fn blocking_notification(
        &self,
        receiver: &Text,
        subject: &SubjectKey,
    ) -> Option<&OutboxEntry> {
        let last = self
            .conversations
            .get(receiver, subject)?
            .last_notification?;
        self.outbox
            .get(last)
            .filter(|outbox_entry| outbox_entry.is_blocking())
    }

    pub(super) fn fire_due_timers(&mut self, effects: &mut Vec<Effect>) {
        while let Some((receiver, timer)) = self.conversations.take_due(self.now) {
            match timer {
                Timer::Send(subject) => {
                    self.send_waiting(&receiver, &subject, effects);

                    let is_blocked =
                        self.conversations
                            .get(&receiver, &subject)
                            .is_some_and(|conversation| {
                                conversation.waiting.is_some() && conversation.due <= self.now
                            });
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

    /// Sends a conversation's waiting findings if they're due. A pending notification in the same
    /// conversation blocks them unless they have a higher priority.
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
        if pending
            .is_none_or(|outbox_entry| waiting.priority.is_above(outbox_entry.digest.priority))
        {
            self.flush(receiver, subject, effects);
        }
    }

    /// Immediately sends the waiting findings in every conversation.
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

    pub(super) fn flush(
        &mut self,
        receiver: &Text,
        subject: &SubjectKey,
        effects: &mut Vec<Effect>,
    ) {
        let now = self.now;
        let Some(conversation) = self.conversations.get_mut(receiver, subject) else {
            return;
        };
        let Some(digest) = conversation.waiting.take() else {
            return;
        };
        conversation.sent_at = Some(now);

        // Mark the conversation active so that it keeps its lead message, no matter how long the
        // findings have waited.
        let active_at = std::mem::replace(&mut conversation.active_at, now);
        self.counters.routed_sent_later += digest.len();
        let message = self.send(receiver, subject, digest, effects);

        // This message becomes the lead only for an incident group. Other conversations keep their
        // lead and their previous `active_at`.
        if let Some(conversation) = self.conversations.get_mut(receiver, subject) {
            match subject {
                SubjectKey::IncidentGroup(_) => conversation.lead = message,
                SubjectKey::Activity(_) | SubjectKey::Group(_) | SubjectKey::RateLimit(_) => {
                    conversation.active_at = active_at;
                }
            }
        }
    }

    /// Enqueues the findings as the conversation's next notification. Returns the key of the
    /// message that it posts or follows up on.
    pub(super) fn send(
        &mut self,
        receiver: &Text,
        key: &SubjectKey,
        digest: Digest,
        effects: &mut Vec<Effect>,
    ) -> Option<MessageKey> {
        let conversation = self.conversations.get(receiver, key)?;
        let subject = Arc::clone(&conversation.subject);
        let first_sender = digest.named().next().map(DigestEntry::quota_owner);
        let owner = first_sender.unwrap_or_else(|| conversation.owner.clone());

        let find_message = |key| {
            let message = self.conversations.message(receiver, key);
            message.filter(|message| self.is_delivered_or_pending(message))
        };
        let view = self.conversation_view(receiver, key);
        let (purpose, message) = view.choose_message(&subject, &digest, find_message);

        let recipient = Recipient {
            receiver: receiver.clone(),
            audience: subject.audience,
            wants_changes: subject.wants_changes,
            first_message: message,
        };
        for incident in digest.incidents.keys() {
            self.incidents.add_recipient(*incident, &recipient);
        }

        let digest = Arc::new(digest);
        let outbox_entry = OutboxEntry::new(
            receiver,
            subject,
            owner,
            (purpose, message),
            digest,
            self.now,
        );
        let id = self.enqueue(outbox_entry.clone(), effects);
        if outbox_entry.purpose == Purpose::Post {
            self.track_message(id, &outbox_entry);
        }

        self.conversations.get_mut(receiver, key)?.last_notification = Some(id);
        Some(message)
    }

    /// Turns a pending reply into a new message if its parent wasn't delivered. The parent may have
    /// been canceled or rejected while the reply was waiting.
    pub(super) fn post_orphaned_reply(&mut self, id: NotificationId) {
        let is_orphaned = |outbox_entry: &&OutboxEntry| {
            let message = self
                .conversations
                .message(&outbox_entry.receiver, outbox_entry.message);
            outbox_entry.purpose == Purpose::Reply
                && message.is_none_or(|message| !message.is_delivered)
        };
        let Some(reply) = self.outbox.get(id).filter(is_orphaned) else {
            return;
        };

        // Use a new key, because a rejected message may still be delivered later.
        let missing_message = reply.message;
        let post = OutboxEntry {
            purpose: Purpose::Post,
            message: reply.subject.message_key(&reply.digest),
            ..reply.clone()
        };
        self.track_message(id, &post);

        let conversation = self
            .conversations
            .get_mut(&post.receiver, &post.subject.key);
        if let Some(conversation) =
            conversation.filter(|conversation| conversation.lead == Some(missing_message))
        {
            conversation.lead = Some(post.message);
        }
        self.outbox.update(id, |outbox_entry| *outbox_entry = post);
    }

    pub(super) fn enqueue(
        &mut self,
        outbox_entry: OutboxEntry,
        effects: &mut Vec<Effect>,
    ) -> NotificationId {
        self.counters.notifications += 1;
        effects.push(Effect::NotificationPending {
            receiver: outbox_entry.receiver.clone(),
        });
        self.outbox.enqueue(outbox_entry)
    }

    /// Releases everything that `outbox_entry` was blocking: later notifications for its message,
    /// its conversation's waiting findings, and status updates.
    pub(crate) fn unblock_dependents(
        &mut self,
        outbox_entry: &OutboxEntry,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .outbox
            .has_entries_for(&outbox_entry.receiver, outbox_entry.message)
        {
            effects.push(Effect::NotificationPending {
                receiver: outbox_entry.receiver.clone(),
            });
        }

        self.send_waiting(&outbox_entry.receiver, &outbox_entry.subject.key, effects);
        self.update_message(
            &outbox_entry.receiver,
            outbox_entry.message,
            Update::Status,
            effects,
        );
    }

    /// Enqueues a notification that belongs to no incident, such as the watchdog, or refreshes one
    /// that's still pending. Doesn't update the alert counters.
    pub(super) fn send_directly(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let entry = DigestEntry::new(direct_id(alert, Sequence(0)), alert, self.now);
        let subject = Arc::new(Subject::activity(&entry, 0));
        let message = MessageKey(entry.fingerprint.0);
        let digest = Arc::new(Digest::from_entry(entry));

        for target in alert.targets.iter() {
            // If a notification may have been delivered, its content can't change, because
            // receivers deduplicate by ID.
            let replaceable = self
                .outbox
                .entries_for(&target.receiver, message)
                .find(|(_, outbox_entry)| {
                    !outbox_entry.is_claimed() && !outbox_entry.result_unknown
                })
                .map(|(id, _)| id);

            if let Some(id) = replaceable {
                self.outbox
                    .update(id, |outbox_entry| outbox_entry.digest = Arc::clone(&digest));
            } else {
                let outbox_entry = OutboxEntry::new(
                    &target.receiver,
                    Arc::clone(&subject),
                    alert.quota_owner(),
                    (Purpose::Post, message),
                    Arc::clone(&digest),
                    self.now,
                );
                self.enqueue(outbox_entry, effects);
            }
        }
    }
}
