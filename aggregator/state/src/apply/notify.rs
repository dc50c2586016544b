//! Sends a finding to a receiver, batches it with others, or counts it in a rate-limit summary.

use std::sync::Arc;

use tiercel_alert::Text;

use crate::delivery::conversation::{Conversation, Subject, SubjectKey, Urgency};
use crate::delivery::conversations::{RECORD_BYTES, Timer};
use crate::delivery::digest::{Added, Digest, Entry};
use crate::policy::OTHER_RULES;
use crate::suppress::rate_limits::RateLimited;
use crate::{Effect, Policy, State, StoredAlert};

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
    pub(super) fn at_once() -> Self {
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
}
